// A line per member over the monitor's window, as SVG.

import { card, h } from "./dom.js";
import { monitor, nameOf, WINDOW_MS } from "./monitor.js";

/** @import {Member} from "./messages.js" */

/** Samples further apart than this are not joined. */
const GAP_MS = 4000;

/** The mark in a member's colour. @param {number} index */
export const swatch = (index) => h(`i.swatch.series${index % 5}`);

/**
 * @param {string} title @param {(member: Member) => number | undefined} read
 * @param {(value?: number) => string} format
 */
export function plot(title, read, format) {
  const { members, samples } = monitor;
  const values = samples.flatMap((sample) => sample.members.map((member) => read(member) ?? 0));
  const top = roundUp(Math.max(...values) || 2);
  const chart = svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img" });
  chart.ariaLabel = `${title} in the last minute, at most ${format(top)}`;
  chart.append(svg("path", { class: "grid", d: "M0 0H100M0 50H100M0 100H100" }));
  const now = Date.now();
  const legend = members.map((member, index) => {
    let [d, previous] = ["", 0];
    for (const { time, members } of samples) {
      const then = members.find(({ id }) => id === member.id);
      const x = 100 - ((now - time) / WINDOW_MS) * 100;
      if (!then || then.error || x < 0) continue;
      d += `${time - previous > GAP_MS ? "M" : "L"}${x} ${100 - ((read(then) ?? 0) / top) * 100}`;
      previous = time;
    }
    chart.append(svg("path", { class: `series${index % 5}`, d }));
    const value = member.error || monitor.error ? "\u2013" : format(read(member));
    return h("span.legend", { title: nameOf(member) }, swatch(index), value);
  });
  const label = (/** @type {string} */ text) => h("span", {}, text);
  const yAxis = h("div.y", {}, [format(top), format(top / 2), "0"].map(label));
  const xAxis = h("div.x", {}, ["60 s ago", "30 s", "now"].map(label));
  return card(title, legend, h("div.plot", {}, yAxis, chart, xAxis));
}

/** The next round number, which has a round half. @param {number} value */
function roundUp(value) {
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * ([1, 2, 3, 4, 6, 8].find((step) => step * unit >= value) ?? 10);
}

/** @param {string} tag @param {Record<string, string>} attributes */
function svg(tag, attributes) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
}
