// The dialog that previews a revert and makes it, by the same rules as `quoinctl revert`.

import { call } from "./api.js";
import { decode, encodeRange } from "./bytes.js";
import { ask, toast } from "./dialog.js";
import { address, field, go, h, input, note } from "./dom.js";
import { count, plural } from "./format.js";
import { bypassNote } from "./kubernetes.js";
import { showKey, showRange } from "./show.js";

/**
 * @import {Diff} from "./changes.js"
 * @import {Change, Review} from "./messages.js"
 * @typedef {Change & Review} Step
 */

const SHOWN = 10;
/** The server's limit of 32 MiB, in base64. */
const TEXT_MAX = (32 << 20) * (4 / 3);
const IN_PARTS = "this revert is too large for the console; run quoinctl revert --in-parts";
const ROLLBACK =
  "Warning: the way back to etcd is open, and a revert is one revision. If it exceeds etcd's " +
  "--max-request-bytes, you must raise that before a rollback.";

/** @param {Step} step */
const keyOf = ({ before, after }) => (before ?? after)?.key;

/**
 * Reads the values, and asks the server what becomes of each key.
 * @param {Diff} diff @param {string[]} lost_uids
 */
async function review({ range, from, to }, lost_uids) {
  /** @type {Step[]} */
  const steps = [];
  const request = { ...encodeRange(range), from_revision: from, to_revision: to };
  let length = 0;
  while (request.key) {
    const { changes = [], next_key = "" } = await call("quoin/diff", request);
    const question = { changes, lost_uids, is_named: !range.end };
    const { reviews } = await call("value/review-revert", question);
    changes.forEach(({ before, after, lease_gone }, at) => {
      steps.push({ before, after: after && { ...after, value: "" }, lease_gone, ...reviews[at] });
      length += before?.value?.length ?? 0;
    });
    if (length > TEXT_MAX) throw new Error(IN_PARTS);
    request.key = next_key;
  }
  return steps;
}

/** @param {Step[]} made @param {Step[]} all */
function effects(made, all) {
  const restorable = made.filter((step) => step.before && !step.lease_gone);
  const recreated = restorable.filter((step) => !step.after).length;
  /** @type {[number, string][]} */
  const counts = [
    [made.filter((step) => !step.before).length, "Deletes # created since."],
    [recreated, "Brings back # deleted since."],
    [restorable.length - recreated, "Restores the earlier value of #."],
    [
      made.filter((step) => step.lease_gone).length,
      "Skips # whose lease is gone, unless you tick the box.",
    ],
  ];
  for (const reason of new Set(all.flatMap((step) => step.left ?? []))) {
    counts.push([all.filter((step) => step.left === reason).length, `${reason}: #.`]);
  }
  return counts.map(([n, text]) => n > 0 && h("li", {}, text.replace("#", plural(n, "key"))));
}

/** @param {Step} step */
function line(step) {
  const action = step.before ? (step.after ? "change " : "restore ") : "delete ";
  return h("div", {}, step.lease_gone ? "leave " : action, showKey(decode(keyOf(step))));
}

/** @param {Step[]} made */
const listing = (made) => ({
  pairs: made.flatMap(({ before, value }) =>
    before ? { key: before.key, lease: before.lease, value: value ?? before.value } : [],
  ),
  deletions: made.filter((step) => !step.before).map(keyOf),
});

/** @param {Diff} diff */
export async function revert(diff) {
  const { range, from, to } = diff;
  const alone = await review(diff, []);
  const lost = alone.flatMap((step) => step.lost_uid ?? []);
  const all = lost.length ? await review(diff, lost) : alone;
  const made = all.filter((step) => !step.left);
  const move = await call("quoin/move/status", {}).catch(() => null);
  const detach = input({ type: "checkbox" });
  const first = [...made].sort((one, other) => one.rank - other.rank).slice(0, SHOWN);
  const body = [
    h("p", {}, showRange(range)),
    h("ul", {}, effects(made, all)),
    h("div", {}, first.map(line), made.length > SHOWN && `and ${count(made.length - SHOWN)} more`),
    made.some((step) => step.lease_gone) && field("Restore them without a lease", detach),
    ...made.flatMap(({ warning }) => (warning ? note(warning) : [])),
    move?.way_back_until && note(ROLLBACK),
    note(
      `This is one new revision. It is refused if one of the keys changed after revision ${to}.`,
    ),
    bypassNote(range.key),
  ];
  const submit = async () => {
    if (!made.length) return toast("Nothing was changed.");
    const isExact = all.every((step) => !step.left && !step.value);
    const { header, put, deleted } = await call("quoin/revert", {
      ...encodeRange(range),
      ...(isExact ? { to_revision: from } : listing(made)),
      seen_revision: to,
      without_lost_leases: detach.checked,
    });
    toast(`Reverted at revision ${header.revision}: ${count(put)} put, ${count(deleted)} deleted.`);
    go(address("keys", range));
  };
  ask({ title: `Revert to revision ${from}?`, action: "Revert", kind: "danger", body, submit });
}
