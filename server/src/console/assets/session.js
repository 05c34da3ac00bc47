// The signed-in user. The server enforces permissions; the pages read these only to offer what
// can work.

import { call, hooks } from "./api.js";
import { decodeRange, rangeOf } from "./bytes.js";
import { ask } from "./dialog.js";
import { card, empty, field, input, note } from "./dom.js";

/** @import {KeyRange} from "./bytes.js" */

export const session = {
  /** Null while authentication is off. */
  user: sessionStorage.getItem("user"),
  isRoot: true,
  /** @type {string[]} */
  roles: [],
  /** The ranges that the user may read, in key order. */
  ranges: [rangeOf("", true)],
};

/** @type {Promise<unknown> | null} */
let signingIn = null;

/** Signs in if the cluster requires it, and reads the user's permissions. */
export async function startSession() {
  hooks.signIn = async () => {
    signingIn ??= signIn();
    await signingIn;
    signingIn = null;
  };
  // Unlike auth/status, this call is answered without a quorum.
  await call("maintenance/status");
  // If this fails the console still opens, and offers more than the server may allow.
  if (session.user !== null) await readPermissions(session.user).catch(() => {});
}

export function signOut() {
  sessionStorage.clear();
  location.reload();
}

/** @param {string} title */
export const needsRoot = (title) =>
  card(title, [], empty(`This needs the role root, which the user ${session.user} does not have.`));

function signIn() {
  const { user } = session;
  const name = input({ required: true, autocomplete: "username", value: user ?? "" });
  const password = input({ type: "password", autocomplete: "current-password", autofocus: !!user });
  const reason = user ? "Your token is no longer valid." : "This cluster requires a user.";
  return ask({
    title: "Sign in to Quoin",
    action: "Sign in",
    kind: "required",
    body: [note(reason), field("User", name), field("Password", password)],
    async submit() {
      const reply = await call("auth/authenticate", { name: name.value, password: password.value });
      sessionStorage.setItem("token", reply.token);
      sessionStorage.setItem("user", name.value);
      // The same user continues where the token expired. Another one starts afresh.
      if (name.value !== user) await new Promise(() => location.reload());
    },
  });
}

/** @param {string} name */
async function readPermissions(name) {
  const { roles = [] } = await call("auth/user/get", { name });
  session.roles = roles;
  session.isRoot = roles.includes("root");
  if (session.isRoot) return;
  const replies = await Promise.all(roles.map((role) => call("auth/role/get", { role })));
  const readable = replies.flatMap(({ perm = [] }) => perm).filter((p) => p.permType !== "WRITE");
  const ranges = readable.map(decodeRange);
  session.ranges = ranges
    .filter((inner, i) =>
      ranges.every((outer, j) => !covers(outer, inner) || (j >= i && covers(inner, outer))),
    )
    .sort((a, b) => (a.key < b.key ? -1 : 1));
}

/** @param {KeyRange} outer @param {KeyRange} inner */
function covers(outer, inner) {
  // No byte sorts above U+0100.
  const limit = (/** @type {KeyRange} */ { key, end }) =>
    end === "\0" ? "\u0100" : end || `${key}\0`;
  return outer.key <= inner.key && limit(inner) <= limit(outer);
}
