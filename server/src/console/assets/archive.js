// The card Archive, from the metrics of the member that serves the page.

import { badge, card, facts, h, note } from "./dom.js";
import { count, duration, time } from "./format.js";

/** The threshold of the alert quoinArchiveLags. */
const LAG_SECONDS_MAX = 60;

/** @import {Metrics} from "./metrics.js" */

/** @param {Metrics | null} metrics */
export function archiveCard(metrics) {
  if (!metrics)
    return card("Archive", [badge("unknown", "warn")], note("/metrics does not answer."));
  const archive = Object.fromEntries(
    Object.entries(metrics).map(([name, value]) => [name.replace("quoin_archive_", ""), value]),
  );
  if (archive.revision === undefined) {
    return card(
      "Archive",
      [badge("off")],
      note("This member runs without ", h("code", {}, "--archive"), "."),
    );
  }
  return card(
    "Archive",
    [state(archive)],
    facts({
      "Archived revision": `${archive.revision || "None"}`,
      "Oldest unarchived change": archive.lag_seconds
        ? `${duration(archive.lag_seconds)} ago`
        : "None",
      "Last read back": lastCheck(archive),
      "Gaps so far": count(archive.gaps_total),
    }),
    !!archive.gap_open &&
      note("New changes cannot be restored until the leader has uploaded a base. See its log."),
    !!archive.check_failing &&
      note(
        archive.owner ? "" : "This cluster does not own the archive. ",
        "An unattended restore would not bring this cluster back. See the members' logs.",
      ),
  );
}

/** @param {Metrics} archive */
function lastCheck({ check_interval_seconds, check_last_success_timestamp_seconds: seconds }) {
  if (!check_interval_seconds) return "Turned off";
  return seconds ? time(1000 * seconds) : "Never";
}

/** @param {Metrics} archive */
function state({ gap_open, check_failing, revision, lag_seconds }) {
  if (gap_open) return badge("open gap", "bad");
  if (check_failing) return badge("does not restore", "bad");
  if (!revision) return badge("no base yet", "warn");
  return lag_seconds > LAG_SECONDS_MAX ? badge("behind", "bad") : badge("keeping up", "good");
}
