// Saves a range at one revision to a file, as `quoinctl get -w json` prints it.

import { call, EXHAUSTED, hasCode } from "./api.js";
import { decode, encodeRange } from "./bytes.js";
import { ask, toast } from "./dialog.js";
import { download, fill, h, note } from "./dom.js";
import { count, plural, size } from "./format.js";
import { showRange } from "./show.js";

/** @import {KeyRange} from "./bytes.js" */

/** The browser holds the whole file before it saves it. */
const FILE_BYTES_MAX = 256_000_000;
const PAGE_BYTES = 2_000_000;
const PAGE_KEYS_FIRST = 16;
const PAGE_KEYS_MAX = 2000;
const COMMAND = "quoinctl get --prefix -w json";

/** @param {KeyRange} range */
export function exportRange(range) {
  const progress = h("div", { role: "status" });
  const body = [
    h("p", {}, showRange(range)),
    note("Saves all keys and values at one revision, as ", h("code", {}, COMMAND), " prints them."),
    note(`Secrets are included. The file may have up to ${size(FILE_BYTES_MAX)}.`),
    progress,
  ];
  const submit = async (/** @type {AbortSignal} */ signal) => {
    const request = { ...encodeRange(range), count_only: true };
    const { header, count: total } = await call("kv/range", request, signal);
    const parts = [];
    let [keys, bytes] = [0, 0];
    for await (const kvs of pages(range, header.revision, signal)) {
      const part = new Blob([keys ? "," : "", kvs.map(toJson).join(",")]);
      parts.push(part);
      keys += kvs.length;
      bytes += part.size;
      if (bytes > FILE_BYTES_MAX) {
        throw new Error(`the file would be too large. Export a longer prefix, or run ${COMMAND}`);
      }
      const bar = h("progress", { value: keys, max: total });
      fill(progress, bar, `${count(keys)} of ${plural(total, "key")}, ${size(bytes)}`);
    }
    const stem = range.key.slice(0, 100).match(/\w+/g)?.join("-") ?? "keys";
    const file = [`{"header":${toJson(header)},"kvs":[`, ...parts, `],"count":${keys}}\n`];
    download(`${stem}-rev${header.revision}.json`, file);
    toast(`Exported ${plural(keys, "key")} at revision ${header.revision}.`);
  };
  ask({ title: "Export keys", action: "Export", body, submit });
}

/**
 * A Range limits keys, not bytes, so each page's limit follows from the size of the one before.
 * @param {KeyRange} range @param {string} revision @param {AbortSignal} signal
 */
async function* pages({ key, end }, revision, signal) {
  for (let limit = PAGE_KEYS_FIRST; ;) {
    try {
      const request = { ...encodeRange({ key, end }), revision, limit };
      const { kvs = [], more } = await call("kv/range", request, signal);
      yield kvs;
      if (!more) return;
      key = `${decode(kvs.at(-1)?.key)}\0`;
      const bytes = kvs.reduce((sum, kv) => sum + kv.key.length + (kv.value?.length ?? 0), 0);
      limit = Math.min(Math.ceil((limit * PAGE_BYTES) / bytes), limit * 4, PAGE_KEYS_MAX);
    } catch (error) {
      if (limit === 1 || !hasCode(error, EXHAUSTED)) throw error;
      limit = Math.ceil(limit / 4);
    }
  }
}

/**
 * The gateway quotes 64-bit integers, and quoinctl does not. `Number` would round them.
 * @param {Record<string, string>} message
 */
function toJson(message) {
  const fields = Object.entries(message).map(([name, text]) =>
    name === "key" || name === "value" ? `"${name}":"${text}"` : `"${name}":${text}`,
  );
  return `{${fields.join(",")}}`;
}
