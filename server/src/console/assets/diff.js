// The difference between two states of a key, line by line.

import { decode, toText } from "./bytes.js";
import { h, note } from "./dom.js";
import { id } from "./format.js";
import { hexDump, indentJson, showText } from "./show.js";

/** @import {KeyValue} from "./messages.js" */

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
  const texts = values.map(toText);
  const binary = texts.includes(null);
  const plain = binary ? values.map(hexDump) : texts;
  const json = plain.map((text) => text && indentJson(text));
  const sides = json.includes(null) || json[0] === json[1] ? plain : json;
  const [old = [], now = []] = sides.map((text) => (text ? text.split("\n") : []));
  const lines = condense(compare(old, now));
  const nodes = lines.slice(0, LINES_MAX).map(([sign, text]) => {
    const line = showText(text, LINE_CHARACTERS_MAX, true);
    return h(`div.${CLASSES[sign] ?? "gap"}`, { "data-sign": sign }, line);
  });
  const leases = [before, after].map((kv) => (kv?.lease ? id(kv.lease) : "none"));
  const same = before && after ? "The value is the same." : "The value is empty.";
  return [
    binary && note("Binary, shown as hex."),
    values[0] === values[1] ? note(same) : h("pre.diff", { tabindex: 0 }, nodes),
    lines.length > LINES_MAX && note(`Only the first ${LINES_MAX} lines are shown.`),
    before && after && leases[0] !== leases[1] && note(`Lease: ${leases.join(" \u2192 ")}`),
  ];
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
  for (let i = 0, j = 0; i < a.length || j < b.length; ) {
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
  return lines.flatMap((line, i) => (near[i] ? [line] : i && !near[i - 1] ? [] : [["", "\u22ef"]]));
}
