// A live move or a standby: its card on the page Cluster, and a notice above every page.

import { badge, card, facts, h, note, problem } from "./dom.js";
import { count, duration, plural, time } from "./format.js";

/** @import {Move} from "./messages.js" */

/** @type {Record<string, "good" | "bad">} */
const TONES = { following: "good", open: "good", fenced: "bad", deposed: "bad" };
/** The leader probes its source each second. */
const LAG_MILLIS_MAX = 2000;
const READ_ONLY = "Keys are listed flat; history, changes, leases and edits are refused.";

/** @param {Move} move */
const phaseOf = ({ phase = "" }) => phase.replace("MOVE_PHASE_", "").toLowerCase();

/** @param {Move} move */
export function moveCard(move) {
  const phase = phaseOf(move);
  const { lag_millis, way_back_until, source_endpoints, stray_revisions, next = "" } = move;
  // Once --follow is removed, a finished move leaves only its phase behind.
  if (!phase || (phase === "open" && !source_endpoints && !way_back_until)) return null;
  const receives = phase === "following" || !!way_back_until || !!move.lag_revisions;
  // A source that is unreachable, or has another history, takes writes that nobody here counts.
  const isCurrent = !!lag_millis && +lag_millis <= LAG_MILLIS_MAX;
  const bound = phase === "following" && move.problem && !isCurrent ? " or more" : "";
  const known = plural(move.lag_revisions, "revision") + bound;
  const lag = lag_millis || move.lag_revisions ? known : "Unknown";
  return card(
    "Move",
    [badge(phase, move.problem ? "bad" : (TONES[phase] ?? "warn"))],
    facts({
      Source: source_endpoints && h("code", {}, source_endpoints.join(", ")),
      [way_back_until ? "Lag of etcd" : "Lag"]: receives && lag,
      "Seen current": lag_millis && `${duration(+lag_millis / 1000)} ago`,
      "Last cut at revision": move.cut_revision,
      "Way back until": way_back_until && time(way_back_until),
      "Stray revisions": stray_revisions && count(stray_revisions),
      Activity: move.activity,
    }),
    move.problem && problem(`Problem: ${move.problem}`),
    note("Next: ", ...next.split("`").map((part, i) => (i % 2 ? h("code", {}, part) : part))),
  );
}

/** What the phase keeps the console from doing; empty if nothing. @param {Move} move */
export function restriction(move) {
  const phase = phaseOf(move);
  if (phase === "seeding")
    return "This cluster is copying its source. Only the page Cluster works.";
  if (phase === "fenced") return "This cluster holds reads and writes while its standby cuts.";
  if (phase === "deposed") return `This cluster's standby has taken over. ${READ_ONLY}`;
  return isStandby(move) ? `This is a standby, which may lag. ${READ_ONLY}` : "";
}

/** The calls that the phase serves, at once or after a wait. @param {Move} move */
export function allowedIn(move) {
  const phase = phaseOf(move);
  const reads = phase !== "seeding";
  const writes = reads && phase !== "deposed" && !isStandby(move);
  const reverts = writes && phase !== "following";
  return { reads, writes, reverts, users: reverts && !move.way_back_until };
}

/** @param {Move} move */
const isStandby = (move) =>
  phaseOf(move) === "following" && move.source_kind === "SOURCE_KIND_QUOIN";
