// Polls the members once a second on every page, for the health badge and the plots.

import { call, DENIED, hasCode } from "./api.js";
import { poll } from "./dom.js";
import { id } from "./format.js";
import { session } from "./session.js";

/** @import {Header, Member, Move} from "./messages.js" */

export const WINDOW_MS = 60_000;

/** Dispatches "change" after each poll. */
export const monitor = Object.assign(new EventTarget(), {
  /** From the last poll that succeeded. @type {Member[]} */
  members: [],
  /** @type {Header | undefined} */
  header: undefined,
  /** @type {Move} */
  move: {},
  /** Why the last poll failed, or null. @type {unknown} */
  error: null,
  /** The polls within the window, oldest first. @type {{time: number, members: Member[]}[]} */
  samples: [],
});

/** Whether quoin/top answers, which a seeding cluster refuses. */
export const hasLoad = () => session.isRoot && monitor.move.phase !== "MOVE_PHASE_SEEDING";

export function startMonitor() {
  // Apart from the members, because without a leader the answer takes seconds.
  poll(2000, null, readMove);
  poll(1000, null, async () => {
    try {
      const { header, members = [] } = await readMembers();
      members.sort((a, b) => nameOf(a).localeCompare(nameOf(b), "en", { numeric: true }));
      const time = Date.now();
      const kept = monitor.samples.filter((sample) => sample.time >= time - WINDOW_MS);
      const samples = [...kept, { time, members }];
      Object.assign(monitor, { header, members, samples, error: null });
    } catch (error) {
      if (hasCode(error, DENIED)) session.isRoot = false;
      monitor.error = error;
    }
    monitor.dispatchEvent(new Event("change"));
  });
}

/** @param {Member} member */
export const nameOf = (member) => member.name ?? id(member.id);

/** @param {string} memberId */
export const memberName = (memberId) =>
  nameOf(monitor.members.find((member) => member.id === memberId) ?? { id: memberId });

export const alarms = () => [...new Set(monitor.members.flatMap((member) => member.alarms ?? []))];

/** The worst condition of the cluster. @returns {[string, "" | "good" | "warn" | "bad"]} */
export function health() {
  const { members, error } = monitor;
  const down = members.filter((member) => member.error).length;
  if (error) return ["No connection", "bad"];
  if (!members.length) return ["Connecting", ""];
  if (!members.some((member) => member.is_leader)) return ["No leader", "bad"];
  if (alarms().length) return ["Alarm", "bad"];
  if (down) return [`${down} of ${members.length} down`, "warn"];
  if (monitor.move.phase && monitor.move.problem) return ["Move has a problem", "warn"];
  return [hasLoad() ? "Healthy" : "Has a leader", "good"];
}

/** A failure keeps the last status; the poll of the members reports it. */
async function readMove() {
  const reply = call("quoin/move/status", {}, AbortSignal.timeout(5000));
  monitor.move = await reply.catch(() => monitor.move);
}

function readMembers() {
  if (!hasLoad()) return readStatus();
  return readTop().catch(async (error) => {
    if (error.reason !== "seeding") throw error;
    await readMove();
    return readStatus();
  });
}

const readTop = () => call("quoin/top", { members_only: true }, AbortSignal.timeout(5000));

/** What any user may know: the member list, and the status and alarms of the serving member. */
async function readStatus() {
  const signal = AbortSignal.timeout(5000);
  const status = await call("maintenance/status", {}, signal);
  const list = await call("cluster/member/list", {}, signal);
  const { header, errors = [] } = status;
  const own = { revision: header.revision, db_size: status.dbSize, alarms: errors };
  const members = list.members.map(({ ID, name, client_urls, isLearner }) => ({
    id: ID,
    name,
    client_urls,
    is_learner: isLearner,
    is_leader: ID === status.leader,
    ...(ID === header.member_id && own),
  }));
  return { header, members };
}
