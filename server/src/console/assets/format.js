// Numbers, sizes and times as text. An absent number is zero, as in the replies.

/** @typedef {number | string | undefined} Numeric */

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** @param {Numeric} value */
export const count = (value = 0) => WHOLE.format(+value);

/** @param {Numeric} value */
export const rate = (value = 0) => (+value < 10 ? `${+(+value).toFixed(1)}` : count(value));

/** @param {Numeric} value @param {string} noun */
export const plural = (value, noun) => `${count(value)} ${noun}${Number(value) === 1 ? "" : "s"}`;

/** @param {Numeric} bytes */
export function size(bytes = 0) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, +bytes)) / 3));
  return `${SHORT.format(Math.round(+bytes) / 1000 ** power)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

export function duration(seconds = 0) {
  if (seconds < 1) return `${SHORT.format(seconds * 1000)} ms`;
  if (seconds < 60) return `${SHORT.format(seconds)} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 60) return `${minutes} min ${Math.floor(seconds % 60)} s`;
  return `${count(Math.floor(minutes / 60))} h ${minutes % 60} min`;
}

/** Local time as 2025-01-31 23:59:59. @param {Numeric} milliseconds */
export const time = (milliseconds = 0) => new Date(+milliseconds).toLocaleString("sv");

/** A member's or lease's id, as quoinctl prints it. @param {string} decimal */
export const id = (decimal) => BigInt.asUintN(64, BigInt(decimal)).toString(16).padStart(16, "0");
