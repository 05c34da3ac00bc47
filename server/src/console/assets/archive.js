// The card Archive, from the metrics of the member that serves the page.

import { badge, card, facts, h, note } from "./dom.js";
import { count, duration } from "./format.js";

/** The threshold of the alert quoinArchiveLags. */
const LAG_SECONDS_MAX = 60;

/** @typedef {Record<string, number>} Archive */

/**
 * The metrics `quoin_archive_*` by the rest of their names, or null if they cannot be read.
 * @returns {Promise<Archive | null>}
 */
export async function readArchive() {
  try {
    const response = await fetch("../metrics", { signal: AbortSignal.timeout(5000) });
    const text = await response.text();
    // A proxy's own page must not read as a member without an archive.
    if (!text.includes("# TYPE ")) return null;
    const samples = [...text.matchAll(/^quoin_archive_(\w+) (\S+)$/gm)];
    return Object.fromEntries(samples.map(([, name, value]) => [name, Number(value)]));
  } catch {
    return null;
  }
}

/** @param {Archive | null} archive */
export function archiveCard(archive) {
  if (!archive)
    return card("Archive", [badge("unknown", "warn")], note("/metrics does not answer."));
  if (!("revision" in archive)) {
    return card(
      "Archive",
      [badge("off")],
      note("This member runs without ", h("code", {}, "--archive"), "."),
    );
  }
  return card(
    "Archive",
    [state(archive)],
    facts({
      "Archived revision": `${archive.revision || "None"}`,
      "Oldest unarchived change": archive.lag_seconds
        ? `${duration(archive.lag_seconds)} ago`
        : "None",
      "Gaps so far": count(archive.gaps_total),
    }),
    !!archive.gap_open &&
      note("New changes cannot be restored until the leader has uploaded a base. See its log."),
  );
}

/** @param {Archive} archive */
function state({ gap_open, revision, lag_seconds }) {
  if (gap_open) return badge("open gap", "bad");
  if (!revision) return badge("no base yet", "warn");
  return lag_seconds > LAG_SECONDS_MAX ? badge("behind", "bad") : badge("keeping up", "good");
}
