// The page Watch: the newest events of a range. After a pause or a lost connection it continues
// at the next revision, so it misses none.

import { call, hasCode, UNAVAILABLE, watch } from "./api.js";
import { decode, encodeRange } from "./bytes.js";
import { badge, button, card, empty, field, fill, h, input, poll, problem, sleep } from "./dom.js";
import { plural, time } from "./format.js";
import { changeBadge } from "./history.js";
import { rangeForm, rangeIn } from "./range.js";
import { keyLink, preview } from "./show.js";

/** @import {KeyEvent} from "./messages.js" */

const ROWS_MAX = 200;
const DRAW_MS = 250;
const RETRY_MS = 1000;

/** @type {import("./main.js").Page} */
export function watchPage(main, signal, query) {
  const range = rangeIn(query);
  const since = query.get("since") ?? "";
  const [state, failure, total] = [h("span"), h("div"), h("small")];
  const rows = h("div.events", { role: "log", "aria-live": "off" });
  /** Received and not drawn yet, oldest first. @type {KeyEvent[]} */
  let pending = [];
  let [next, received] = [Number(since) || 0, 0];
  let running = new AbortController();

  /** @param {AbortSignal} stop */
  async function receive(stop) {
    // A watch reports a stale token only as a reason for cancelling. The read renews it.
    const request = { ...encodeRange(range), start_revision: next, fragment: true };
    await call("kv/range", { key: request.key, count_only: true, serializable: true }, stop);
    for await (const reply of watch(request, stop)) {
      const { events = [], compact_revision: compacted } = reply;
      if (compacted) throw new Error(`the history before revision ${compacted} is compacted`);
      if (reply.canceled) throw new Error(reply.cancel_reason?.replace(/^.*etcdserver: /, ""));
      if (reply.created) fill(state, badge("live", "good"));
      next ||= +reply.header.revision + 1;
      const last = events.at(-1);
      if (last) next = +last.kv.mod_revision + (reply.fragment ? 0 : 1);
      received += events.length;
      pending = pending.concat(events).slice(-ROWS_MAX);
    }
  }

  async function run() {
    const stop = AbortSignal.any([signal, running.signal]);
    fill(failure);
    while (!stop.aborted) {
      const error = await receive(stop).catch((cause) => cause);
      if (stop.aborted) return;
      if (!hasCode(error, UNAVAILABLE)) {
        fill(failure, problem(error));
        return pause("stopped");
      }
      fill(state, badge("reconnecting", "warn"));
      await sleep(RETRY_MS);
    }
  }

  function pause(label = "paused") {
    running.abort();
    fill(state, badge(label));
    toggle.textContent = "Resume";
  }

  const toggle = button("Pause", () => {
    if (!running.signal.aborted) return pause();
    running = new AbortController();
    toggle.textContent = "Pause";
    run();
  });
  const clear = button("Clear", () => {
    [pending, received] = [[], 0];
    fill(rows);
    fill(total);
  });
  const start = input({ value: since, pattern: "[0-9]*", placeholder: "Now" });
  const waiting = empty("No events yet. Writes to these keys appear here.");
  fill(
    main,
    rangeForm("watch", range, field("From revision", start), "Watch"),
    card(["Events", state], [total, toggle, clear], failure, rows, waiting),
  );
  run();
  poll(DRAW_MS, signal, () => {
    if (!pending.length) return;
    const now = time(Date.now()).slice(-8);
    rows.prepend(...pending.reverse().map((event) => line(event, now)));
    pending = [];
    while (rows.children.length > ROWS_MAX) rows.lastChild?.remove();
    fill(total, plural(received, "event"), received > ROWS_MAX && `, the last ${ROWS_MAX} shown`);
  });
}

/** @param {KeyEvent} event @param {string} now */
function line({ type, kv }, now) {
  const exists = type !== "DELETE";
  const cells = [h("b", {}, kv.mod_revision), changeBadge(kv.version !== "1", exists)];
  const arrival = h("time", { title: "Received" }, now);
  return h("div", {}, cells, arrival, keyLink(decode(kv.key)), exists && preview(kv.value));
}
