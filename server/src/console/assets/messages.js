// Types of the replies that the console reads. Only the type checker loads this file.
// Bytes are base64, 64-bit integers are strings, and default values are left out.

/**
 * @typedef {{key: string, value?: string, lease?: string, version?: string,
 *   create_revision?: string, mod_revision: string}} KeyValue
 * @typedef {{kvs?: KeyValue[], more?: boolean, count?: string}} RangeReply
 * @typedef {{kv: KeyValue, deleted?: boolean, time?: string, unmarked?: boolean}} Version
 * @typedef {{before?: KeyValue, after?: KeyValue, lease_gone?: boolean}} Change
 * @typedef {{rank: number, left?: string, value?: string, warning?: string,
 *   lost_uid?: string}} Review
 * @typedef {{type?: string, kv: KeyValue}} KeyEvent
 * @typedef {{permType?: string, key?: string, range_end?: string}} Permission
 * @typedef {{revision: string, member_id: string, raft_term?: string}} Header
 * @typedef {{header: Header, events?: KeyEvent[], created?: boolean, canceled?: boolean,
 *   fragment?: boolean, compact_revision?: string, cancel_reason?: string}} WatchReply
 * @typedef {{calls_per_second?: number, bytes_per_second?: number}} Rates
 * @typedef {Rates & {name?: string}} Load
 * @typedef {Rates & {id: string, name?: string, client_urls?: string[], error?: string,
 *   is_leader?: boolean, is_learner?: boolean, applied_index?: string, revision?: string,
 *   db_size?: string, watchers?: string, p50_seconds?: number, p99_seconds?: number,
 *   encryption_key?: string, alarms?: string[]}} Member
 * @typedef {{member_id: string, time: string, method: string, request?: string, client?: string,
 *   user?: string, seconds: number, stages?: {name: string, seconds?: number}[]}} SlowCall
 * @typedef {{members?: Member[], keys?: Load[], prefixes?: Load[], clients?: Load[],
 *   users?: Load[], stored?: {prefix?: string, bytes?: string, revisions?: string}[],
 *   watchers?: {member_id: string, client?: string, key?: string, is_range?: boolean,
 *   revisions_behind?: string}[], slow_calls?: SlowCall[]}} Top
 * @typedef {{phase?: string, source_kind?: string, source_endpoints?: string[],
 *   lag_revisions?: string, lag_millis?: string, cut_revision?: string, way_back_until?: string,
 *   stray_revisions?: string, activity?: string, problem?: string, next?: string}} Move
 *
 * @typedef {{
 *   "auth/authenticate": {token: string},
 *   "auth/role/get": {perm?: Permission[]},
 *   "auth/role/list": {roles?: string[]},
 *   "auth/user/get": {roles?: string[]},
 *   "auth/user/list": {users?: string[]},
 *   "cluster/member/list": {members: {ID: string, name?: string, client_urls?: string[],
 *     isLearner?: boolean}[]},
 *   "kv/range": RangeReply,
 *   "kv/txn": {succeeded?: boolean, responses: {response_range?: RangeReply,
 *     response_delete_range?: {deleted?: string}}[]},
 *   "lease/leases": {leases?: {ID: string}[]},
 *   "lease/timetolive": {TTL?: string, grantedTTL?: string, keys?: string[]},
 *   "maintenance/status": {leader?: string, dbSize?: string,
 *     errors?: string[]},
 *   "quoin/diff": {changes?: Change[], next_key?: string, to_revision: string},
 *   "quoin/history": {versions?: Version[], more?: boolean, compact_revision?: string},
 *   "quoin/list": {entries?: {key: string, is_prefix?: boolean, count: string}[],
 *     next_key?: string},
 *   "quoin/move/status": Move,
 *   "quoin/revert": {put?: string, deleted?: string},
 *   "quoin/revision-at": {revision: string},
 *   "quoin/top": Top,
 *   "value/review-revert": {reviews: Review[]},
 *   "value/check-yaml": {error: string | null},
 *   "value/decode": {error?: string, object?: {api_version: string, kind: string,
 *     encoding: string, yaml: string, redacted: boolean}},
 *   "value/diff": {diff?: {kind: string, hunks: string, changed_by: string[], redacted: boolean}},
 * } & Record<`auth/${"user" | "role"}/${"add" | "delete" | "grant" | "revoke"}`
 *   | "auth/user/changepw" | "lease/revoke", object>} Replies
 */
export {};
