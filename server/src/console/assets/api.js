// Calls to the JSON gateway of the member that served the page.

/** @import {Header, Replies, WatchReply} from "./messages.js" */

export const DENIED = 7;
export const EXHAUSTED = 8;
export const UNAVAILABLE = 14;
const UNAUTHENTICATED = 16;
const TIMEOUT_MS = 30_000;

/** A failed call, with its gRPC code, and the stable name of one of Quoin's own refusals. */
export class ApiError extends Error {
  /** @param {number} code @param {string} message @param {string} [reason] */
  constructor(code, message, reason = "") {
    // A message may quote a key.
    const visible = message.replace(/[\p{Cc}\p{Cf}]/gu, encodeURIComponent);
    super(visible.replace(/^(etcdserver|quoin): (mvcc: )?/, ""));
    this.code = code;
    this.reason = reason;
  }
}

/** @param {unknown} error @param {number} code */
export const hasCode = (error, code) => error instanceof ApiError && error.code === code;

/** Whether a standby, or a cluster that its standby has deposed, refused. @param {unknown} error */
export const isReadOnly = (error) =>
  error instanceof ApiError && ["standby", "deposed"].includes(error.reason);

/** `signIn` resolves when sessionStorage has a new token. The refused call is then repeated. */
export const hooks = { signIn: async () => {} };

/**
 * @template {keyof Replies} R
 * @param {R} route @param {object} [request] @param {AbortSignal} [signal]
 * @returns {Promise<Replies[R] & {header: Header}>}
 */
export async function call(route, request = {}, signal = undefined) {
  const response = await post(route, request, signal).catch((error) => {
    if (route !== "kv/range" || !isReadOnly(error)) throw error;
    return post(route, { ...request, serializable: true }, signal);
  });
  return response.json().catch(unreachable);
}

/**
 * Yields the replies of one watch. It ends only by throwing.
 * @param {object} create_request @param {AbortSignal} signal
 * @returns {AsyncGenerator<WatchReply>}
 */
export async function* watch(create_request, signal) {
  const response = await post("watch", { create_request }, signal);
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let partial = "";
  for (;;) {
    const chunk = await reader?.read().catch(unreachable);
    const lines = (chunk?.value ?? unreachable()).split("\n");
    lines[0] = partial + lines[0];
    partial = lines.pop() ?? "";
    for (const line of lines) {
      const { result, error } = JSON.parse(line);
      if (error) throw new ApiError(error.code, error.message, error.reason);
      yield result;
    }
  }
}

/** @param {string} route @param {object} request @param {AbortSignal} [signal] */
async function post(route, request, signal) {
  for (;;) {
    const token = route === "auth/authenticate" ? null : sessionStorage.getItem("token");
    const signals = route === "watch" ? [] : [AbortSignal.timeout(TIMEOUT_MS)];
    const response = await fetch(`api/${route}`, {
      method: "POST",
      headers: { "X-Quoin-Console": "1", ...(token && { Authorization: token }) },
      body: JSON.stringify(request),
      signal: AbortSignal.any(signal ? [signal, ...signals] : signals),
    }).catch(unreachable);
    if (response.ok) return response;
    const body = await response.json().catch(() => ({}));
    const error = body.error ?? body;
    const { code = UNAVAILABLE, message = `HTTP status ${response.status}`, reason } = error;
    const stale = token ? /auth store is old$/ : /user name is empty$/;
    const needsToken = code === UNAUTHENTICATED || stale.test(message);
    if (!needsToken || route === "auth/authenticate") throw new ApiError(code, message, reason);
    if (token === sessionStorage.getItem("token")) await hooks.signIn();
  }
}

/** @returns {never} */
function unreachable() {
  throw new ApiError(UNAVAILABLE, "the member that serves this page does not answer");
}
