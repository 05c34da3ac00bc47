// The page Keys: the tree with its search, and beside it the selected key or prefix.

import { call } from "./api.js";
import { decode, encodeRange, fromTyped, toArray, toText } from "./bytes.js";
import { address, badge, button, card, empty, facts, fill, h, input, load, table } from "./dom.js";
import { deleteKey, editKey } from "./edit.js";
import { count, id, plural, size } from "./format.js";
import { historyCard } from "./history.js";
import { rangeActions, rangeIn } from "./range.js";
import { session } from "./session.js";
import { indentJson, keyLink, preview, showKey, showRange, showValue } from "./show.js";
import { Tree } from "./tree.js";

/** @import {KeyRange} from "./bytes.js" */

const SAMPLE_KEYS = 20;
const SEARCH_DELAY_MS = 250;

/** @type {import("./main.js").Page} */
export function keysPage(main, _signal, query) {
  if (!session.ranges.length) {
    return fill(main, card("Keys", [], empty("None of your roles may read a key.")));
  }
  const tree = new Tree();
  const detail = h("div.detail");
  const label = "Search key names";
  const search = input({ type: "search", placeholder: label, "aria-label": label });
  search.dataset.find = "";
  let timer = 0;
  search.oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(() => tree.search(fromTyped(search.value)), SEARCH_DELAY_MS);
  };
  search.onkeydown = (event) => {
    if (event.key === "ArrowDown" || event.key === "Enter") tree.element.focus();
  };
  const create = button("New key", () => {
    const { key, end } = rangeIn(query);
    editKey(end ? key : key.slice(0, key.lastIndexOf("/") + 1));
  });
  const side = h("section.card", {}, h("header", {}, search, create), tree.element, tree.status);
  fill(main, h("div.split", {}, side, detail));
  const update = (/** @type {URLSearchParams} */ next) => {
    query = next;
    const range = rangeIn(query);
    tree.show(range);
    const view = () => (range.end ? rangeView(range) : keyView(range));
    fill(detail, load(h("div.stack"), view));
  };
  update(query);
  return update;
}

/** @param {KeyRange} range */
async function rangeView(range) {
  const reply = await call("kv/range", { ...encodeRange(range), limit: SAMPLE_KEYS });
  const rows = (reply.kvs ?? []).map((kv) => [
    keyLink(decode(kv.key)),
    preview(kv.value),
    kv.mod_revision,
  ]);
  return card(
    [showRange(range), badge(plural(reply.count, "key"))],
    rangeActions(range),
    table(["Key", "Value", ">Modified at"], rows, "No keys here. Changes lists deleted ones."),
    reply.more && h("footer", {}, `The first ${rows.length} keys. The tree has all of them.`),
  );
}

/** @param {KeyRange} range */
async function keyView(range) {
  const { key } = range;
  const [kv] = (await call("kv/range", encodeRange(range))).kvs ?? [];
  const [watch] = rangeActions(range);
  if (!kv) {
    const actions = [watch, button("Create", () => editKey(key), "primary")];
    return [card(showKey(key), actions, empty("This key does not exist.")), historyCard(key)];
  }
  const bytes = decode(kv.value);
  const text = toText(bytes);
  const json = text !== null && indentJson(text) !== null;
  const value = h("div.value", {}, showValue(bytes, json));
  const indent = input({ type: "checkbox", checked: true });
  indent.onchange = () => fill(value, showValue(bytes, indent.checked));
  const actions = [
    watch,
    button("Download", () => download(bytes)),
    button("Delete", () => deleteKey(kv)),
    button("Edit", () => editKey(key, kv), "primary"),
  ];
  const lease = kv.lease && id(kv.lease);
  const entries = facts({
    Version: count(kv.version),
    "Created at": `revision ${kv.create_revision}`,
    "Modified at": `revision ${kv.mod_revision}`,
    Lease: lease ? h("a", { href: address("leases", { id: lease }) }, lease) : "None",
    Size: size(bytes.length),
    Format: json ? h("label", {}, "JSON, indented", indent) : text === null ? "Binary" : "Text",
  });
  return [card(showKey(key), actions, entries, value), historyCard(key)];
}

/** @param {string} bytes */
function download(bytes) {
  const blob = new Blob([toArray(bytes)], { type: "application/octet-stream" });
  const href = URL.createObjectURL(blob);
  h("a", { href, download: "value.bin" }).click();
  URL.revokeObjectURL(href);
}
