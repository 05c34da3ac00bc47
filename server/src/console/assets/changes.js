// The page Changes: what differs in a range between the past and now, and the revert of it.

import { mayRevert } from "./access.js";
import { call } from "./api.js";
import { decode, encodeRange } from "./bytes.js";
import { showDiff } from "./diff.js";
import {
  address,
  badge,
  button,
  card,
  disclosure,
  empty,
  field,
  fill,
  h,
  input,
  load,
  note,
  pager,
  problem,
} from "./dom.js";
import { count, plural } from "./format.js";
import { changeBadge } from "./history.js";
import { rangeForm, rangeIn } from "./range.js";
import { revert } from "./revert.js";
import { showKey } from "./show.js";

/**
 * @import {KeyRange} from "./bytes.js"
 * @import {Change} from "./messages.js"
 * @typedef {{range: KeyRange, from: string, to: string, changes: Change[]}} Diff
 */

/** The server's limit for one revert. */
export const REVERT_KEYS_MAX = 100_000;
const PAGE = 50;
/** @type {Record<string, number>} */
const UNIT_MS = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const HELP = "a revision, an age such as 90s, 5m or 2h, or a local time such as 2025-01-31 14:30";

/** @type {import("./main.js").Page} */
export function changesPage(main, signal, query) {
  const range = rangeIn(query);
  const since = query.get("since") ?? "";
  const past = input({ value: since, required: true, placeholder: "Revision, 5m or time" });
  const result = h("div.card", {}, empty(since ? "Comparing\u2026" : intro()));
  fill(main, rangeForm("changes", range, field("Since", past), "Compare"), result);
  if (!since) return;
  load(result, async () => view(await readDiff(range, await revisionOf(since), signal)));
}

const intro = () => [
  h("b", {}, "See what changed in a key or prefix, and undo it."),
  `Since is ${HELP}.`,
];

/** @param {string} since */
async function revisionOf(since) {
  if (/^[1-9]\d*$/.test(since)) return since;
  const age = /^(\d+) ?([smhd])$/.exec(since);
  const date = /^\d{4}-\d\d-\d\d/.test(since) ? since.replace(" ", "T") : "";
  const moment = date.length === 10 ? `${date}T00:00` : date;
  const time = age ? Date.now() - +age[1] * UNIT_MS[age[2]] : Date.parse(moment);
  if (Number.isNaN(time)) throw new Error(`since must be ${HELP}`);
  return (await call("quoin/revision-at", { time })).revision;
}

/**
 * Reads the changed keys without their values, and stops past `REVERT_KEYS_MAX`.
 * @param {KeyRange} range @param {string} from @param {AbortSignal} signal
 */
async function readDiff(range, from, signal) {
  /** @type {Diff} */
  const diff = { range, from, to: "0", changes: [] };
  const request = { ...encodeRange(range), from_revision: from, keys_only: true };
  while (request.key && diff.changes.length <= REVERT_KEYS_MAX) {
    const reply = await call("quoin/diff", { ...request, to_revision: diff.to }, signal);
    diff.changes.push(...(reply.changes ?? []));
    diff.to = reply.to_revision;
    request.key = reply.next_key ?? "";
  }
  return diff;
}

/** @param {Diff} diff */
function view(diff) {
  const { from, to, changes } = diff;
  const span = `from revision ${from} to ${to}`;
  if (!changes.length) return empty(`Nothing differs ${span}.`);
  const list = h("div");
  const show = (/** @type {number} */ start) => {
    const rows = changes.slice(start, start + PAGE).map((change) => entry(diff, change));
    fill(list, rows, pager(start, PAGE, changes.length, show));
  };
  show(0);
  if (changes.length > REVERT_KEYS_MAX) {
    const advice = note("That is more than one revert can change. Use quoinctl revert --in-parts.");
    return card(`More than ${count(REVERT_KEYS_MAX)} keys differ ${span}`, [], advice, list);
  }
  const progress = h("div");
  const begin = () => {
    fill(progress, note("Reading the values\u2026"));
    revert(diff).then(
      () => fill(progress),
      (error) => fill(progress, problem(error)),
    );
  };
  const action = button(`Revert to revision ${from}\u2026`, begin, "primary");
  return card(
    `${plural(changes.length, "key")} changed ${span}`,
    [mayRevert(diff.range) && action],
    progress,
    list,
  );
}

/** @param {Diff} diff @param {Change} change */
function entry({ from, to, changes }, { before, after, lease_gone }) {
  const key = (before ?? after)?.key;
  const lost = lease_gone && badge("lease gone", "warn");
  const summary = [changeBadge(!!before, !!after), showKey(decode(key)), lost];
  const body = async () => {
    const reply = await call("quoin/diff", { key, from_revision: from, to_revision: to });
    const [whole] = reply.changes ?? [];
    const href = address("keys", { key: decode(key) });
    return [...showDiff(whole?.before, whole?.after), h("a.button", { href }, "Open key")];
  };
  return disclosure(summary, body, changes.length <= 3);
}
