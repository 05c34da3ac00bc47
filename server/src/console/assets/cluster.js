// The page Cluster: members, leader, lag, alarms, a move, the archive and plots.

import { archiveCard } from "./archive.js";
import { badge, card, facts, h, note, poll, problem, refresh, table } from "./dom.js";
import { count, duration, id, rate, size } from "./format.js";
import { readMetrics } from "./metrics.js";
import { alarms, hasLoad, monitor, nameOf } from "./monitor.js";
import { moveCard } from "./move.js";
import { plot, swatch } from "./plot.js";
import { session } from "./session.js";
import { showText } from "./show.js";

/** @import {Member} from "./messages.js" */

/** @type {import("./main.js").Page} */
export function clusterPage(main, signal) {
  /** @type {import("./metrics.js").Metrics | null | undefined} */
  let metrics;
  const draw = () => {
    if (!monitor.members.length) return;
    const warnings = alarms().map((alarm) => problem(`Alarm: ${alarm}`));
    const backup = metrics !== undefined && archiveCard(metrics);
    // Status of 0.7.0 and earlier reports the default for a member without a quota.
    const quota = metrics?.etcd_server_quota_backend_bytes;
    const move = moveCard(monitor.move);
    const figures = summary(quota, metrics?.quoin_quota_used_bytes);
    refresh(main, warnings, figures, move, members(), backup, hasLoad() && plots());
  };
  monitor.addEventListener("change", draw, { signal });
  draw();
  poll(2000, signal, async () => {
    metrics = await readMetrics();
    if (!signal.aborted) draw();
  });
}

/** @param {keyof Member} name */
const column = (name) => monitor.members.map((member) => Number(member[name] ?? 0));

/** @param {number} [quota] @param {number} [used] Earlier releases count their files. */
function summary(quota, used) {
  const leader = monitor.members.find((member) => member.is_leader);
  const total = (/** @type {keyof Member} */ name) => column(name).reduce((a, b) => a + b);
  const entries = facts({
    Leader: leader ? showText(nameOf(leader)) : "None",
    Term: count(monitor.header?.raft_term),
    Revision: `${Math.max(...column("revision"))}`,
    Database: usage(used ?? Math.max(...column("db_size")), quota),
    "Calls per second": hasLoad() && rate(total("calls_per_second")),
    Watchers: hasLoad() && count(total("watchers")),
    Alarms: `${alarms().length || "None"}`,
  });
  return h("section.card.summary", {}, entries);
}

/** @param {number} bytes @param {number} [quota] Negative if there is none. */
function usage(bytes, quota) {
  if (!quota) return size(bytes);
  if (quota < 0) return h("div", {}, size(bytes), h("small", {}, " and no quota"));
  const percent = Math.floor((100 * bytes) / quota);
  const tone = percent >= 95 ? "bad" : percent >= 80 ? "warn" : "";
  const bar = h(`progress.${tone}`, { value: bytes, max: quota, "aria-label": "Quota used" });
  return h("div", {}, size(bytes), h("small", {}, ` of ${size(quota)} quota (${percent}%)`), bar);
}

function members() {
  const newest = Math.max(...column("applied_index"));
  const rows = monitor.members.map((member, index) => {
    const serves = member.id === monitor.header?.member_id;
    const cells = [
      [swatch(index), h("b", {}, showText(nameOf(member))), serves && badge("serves this page")],
      [role(member), member.encryption_key && badge("encrypted")],
      h("code", {}, id(member.id)),
      member.error ? showText(member.error) : h("code", {}, member.client_urls?.join(", ")),
    ];
    const lag = count(newest - Number(member.applied_index ?? 0));
    const load = [lag, size(member.db_size), count(member.watchers), rate(member.calls_per_second)];
    const known = load.map((text) => (member.error ? "\u2013" : text));
    return hasLoad() ? [...cells, ...known] : cells;
  });
  const load = hasLoad() ? [">Entries behind", ">Database", ">Watchers", ">Calls/s"] : [];
  return card(
    "Members",
    [!!monitor.error && badge("last known state", "warn")],
    table(["Name", "Role", "ID", "Address", ...load], rows),
    !session.isRoot && note("Lag, plots and the health of other members need the role root."),
  );
}

/** @param {Member} member */
function role(member) {
  if (member.error) return badge("down", "bad");
  if (member.is_leader) return badge("leader", "info");
  return badge(member.is_learner ? "learner" : "follower");
}

const plots = () =>
  h(
    "div.columns",
    {},
    plot("Calls per second", (member) => member.calls_per_second, rate),
    plot("Bytes per second", (member) => member.bytes_per_second, size),
    plot("Latency, median", (member) => member.p50_seconds, duration),
    plot("Latency, 99th percentile", (member) => member.p99_seconds, duration),
  );
