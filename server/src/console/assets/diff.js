// The difference between two states of a key, line by line.

import { call } from "./api.js";
import { decode, toText } from "./bytes.js";
import { h, note } from "./dom.js";
import { id } from "./format.js";
import { recognise } from "./kubernetes.js";
import { hexDump, indentJson, showText } from "./show.js";
import { formatBar, revealable, valueView } from "./value.js";

/** @import {KeyValue} from "./messages.js" */

const GAP = "\u22ef";
const CONTEXT_LINES = 3;
const LINES_MAX = 400;
const LINE_CHARACTERS_MAX = 2000;
/** Above this many pairs of lines, the changed part is shown as replaced whole. */
const PAIRS_MAX = 1_000_000;
/** @type {Record<string, string>} */
const CLASSES = { "-": "removed", "+": "added", " ": "same" };

/**
 * An absent side is a key that does not exist.
 * @param {KeyValue} [before] @param {KeyValue} [after]
 */
export function showDiff(before, after) {
  const values = [decode(before?.value), decode(after?.value)];
  const leases = [before, after].map((kv) => (kv?.lease ? id(kv.lease) : "none"));
  const moved = before && after && leases[0] !== leases[1];
  const lease = moved && note(`Lease: ${leases.join(" \u2192 ")}`);
  if (values[0] === values[1]) {
    return [note(before && after ? "The value is the same." : "The value is empty."), lease];
  }
  return [...(values.some(recognise) ? [objectDiff(values)] : textDiff(values)), lease];
}

/** Shows both sides whole if one cannot be decoded. @param {string[]} values */
function objectDiff(values) {
  const [before, after] = values.map((value) => btoa(value));
  return revealable(async (reveal, toggle) => {
    const { diff } = await call("value/diff", { before, after, reveal });
    if (!diff) {
      const titles = ["Before", "After"].map((title) => note(h("b", {}, title)));
      return values.flatMap((value, i) => (value ? [titles[i], valueView(value)] : []));
    }
    const { kind, hunks, changed_by, redacted } = diff;
    const title = changed_by.length ? `${kind}, written by ${changed_by.join(", ")}` : kind;
    const bar = formatBar(showText(title), (redacted || reveal) && toggle("data"));
    if (!hunks)
      return [bar, note("The versions differ only in managedFields or in their encoding.")];
    const signed = (/** @type {string} */ line) =>
      line.startsWith("@@") ? ["", `${GAP}${line.slice(2)}`] : [line[0], line.slice(1)];
    return [bar, ...showLines(hunks.split("\n").filter(Boolean).map(signed))];
  });
}

/** @param {string[]} values */
function textDiff(values) {
  const texts = values.map(toText);
  const binary = texts.includes(null);
  const plain = binary ? values.map(hexDump) : texts;
  const json = plain.map((text) => text && indentJson(text));
  const sides = json.includes(null) || json[0] === json[1] ? plain : json;
  const [old = [], now = []] = sides.map((text) => (text ? text.split("\n") : []));
  return [binary && note("Binary, shown as hex."), ...showLines(condense(compare(old, now)))];
}

/** @param {string[][]} lines Each is a sign and a text. */
function showLines(lines) {
  const nodes = lines.slice(0, LINES_MAX).map(([sign, text]) => {
    const line = showText(text, LINE_CHARACTERS_MAX, true);
    return h(`div.${CLASSES[sign] ?? "gap"}`, { "data-sign": sign }, line);
  });
  const cut = lines.length > LINES_MAX && note(`Only the first ${LINES_MAX} lines are shown.`);
  return [h("pre.diff", { tabindex: 0 }, nodes), cut];
}

/** Signs each line, by a longest common subsequence. @param {string[]} old @param {string[]} now */
function compare(old, now) {
  let [start, oldEnd, nowEnd] = [0, old.length, now.length];
  while (start < oldEnd && old[start] === now[start]) start++;
  while (start < Math.min(oldEnd, nowEnd) && old[oldEnd - 1] === now[nowEnd - 1]) {
    oldEnd--;
    nowEnd--;
  }
  const [a, b] = [old.slice(start, oldEnd), now.slice(start, nowEnd)];
  const width = b.length + 1;
  const common = new Uint16Array(a.length * b.length > PAIRS_MAX ? 0 : (a.length + 1) * width);
  const at = (/** @type {number} */ i, /** @type {number} */ j) => common[i * width + j] ?? 0;
  for (let i = a.length - 1; i >= 0 && common.length; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      const skip = Math.max(at(i + 1, j), at(i, j + 1));
      common[i * width + j] = a[i] === b[j] ? at(i + 1, j + 1) + 1 : skip;
    }
  }
  const lines = old.slice(0, start).map((line) => [" ", line]);
  for (let i = 0, j = 0; i < a.length || j < b.length;) {
    if (a[i] === b[j]) {
      lines.push([" ", a[i++]]);
      j++;
    } else if (j === b.length || (i < a.length && at(i + 1, j) >= at(i, j + 1))) {
      lines.push(["-", a[i++]]);
    } else lines.push(["+", b[j++]]);
  }
  return lines.concat(old.slice(oldEnd).map((line) => [" ", line]));
}

/** Replaces each run of lines far from any change by one gap. @param {string[][]} lines */
function condense(lines) {
  const near = lines.map((_, i) => {
    const around = lines.slice(Math.max(0, i - CONTEXT_LINES), i + CONTEXT_LINES + 1);
    return around.some(([sign]) => sign !== " ");
  });
  return lines.flatMap((line, i) => (near[i] ? [line] : i && !near[i - 1] ? [] : [["", GAP]]));
}
