// The answers of the node, as `snapshot.rs` makes them. Only the type checker reads this file.

/** @typedef {"good" | "note" | "busy" | "warn" | "bad"} Level */

/**
 * @typedef {object} Snapshot
 * @property {string} verdict
 * @property {Record<string, string[] | undefined>} notes The lines of `quoral status`, by topic.
 * @property {Status} status
 * @property {number} now_ms The clock of the cluster. That of the browser may be wrong.
 * @property {number} refresh_ms
 * @property {Record<string, Details | undefined>} details By node id.
 * @property {Record<string, Policy | undefined>} policies By keyspace.
 * @property {{name: string, change: string, detail: string}[]} staged
 * @property {{counts: number[], segments: [grade: number, owners: number[]][]}} ring
 * @property {{proved: number, unproved: number, oldest_ms: number | null}} proofs
 * @property {number} slot_ms
 * @property {[end_ms: number, point: Point][]} hour
 */

/**
 * What the page uses of `quoral status -o json`.
 * @typedef {object} Status
 * @property {string} cluster_id
 * @property {string} answered_by
 * @property {number} partitions
 * @property {boolean} refusing
 * @property {Member[]} nodes
 * @property {{name: string, unreadable: number, unwritable: number, damaged?: number, size?: Size | null}[]} keyspaces
 * @property {{keyspace: string, age_ms: number}[]} backups
 * @property {{keyspace: string, name: string, lag_ms: number, incoming_lag_ms: number}[]} sites
 * @property {{window_ms: number, bytes: number, histories: History[]} | null} [history]
 * @property {string[]} restoring
 * @property {{name: string, node: string, problem: string | null}[]} unbuilt_indexes
 * @property {Change | null} change
 */

/**
 * @typedef {object} Member
 * @property {string} node_id
 * @property {string} name
 * @property {string} zone
 * @property {string} address
 * @property {string} client_address
 * @property {string} state
 * @property {number} state_for_ms
 * @property {string | null} problem
 * @property {number} ownership
 * @property {number} hints
 * @property {number} hints_delivered
 * @property {number} hints_per_second
 * @property {number} disk_bytes
 * @property {boolean} disk_full
 * @property {number} incomplete_partitions
 * @property {string} release
 * @property {string} durability
 * @property {string | null} engine
 * @property {number | null} proved_ms
 * @property {{trees: number, done: number} | null} refill
 * @property {{waiting: number, unreadable: boolean, lost_ranges: number, ranges_without_copy: number} | null} damage
 * @property {{mode: string} | null} security
 * @property {{disk_forecast: {full_in_ms: number} | null} | null} [trends]
 */

/**
 * @typedef {object} Change
 * @property {number} partitions Those that still move.
 * @property {number} moved
 * @property {boolean} aborted
 * @property {string | null} problem
 * @property {{node_id: string, name: string, gets: number, gives: number}[]} moves
 * @property {{name: string}[]} waits_for
 */

/** @typedef {{keyspace: string, state: string, earliest_ms: number | null, dropped_ms: number | null, lag_ms: number, waits_for: string[]}} History */
/** @typedef {{disk: {size: number, free: number} | null, requests: Point | null, jobs: Job[]}} Details */
/** @typedef {{work: string, state: string, done: number, left: number, unit: string, reason: string, backlog_ms?: number | null}} Job */
/** @typedef {Record<"live_rows" | "dead_rows" | "live_bytes" | "dead_bytes", number>} Size */
/**
 * @typedef {{conflicts: string, n: number, r: number, w: number, sloppy: boolean, ttl_ms: number | null, feed: boolean,
 *   internal: boolean, table: {ttl_attribute: string | null, indexes: string[]} | null}} Policy
 */

/**
 * Rates are per second. Latencies are in microseconds, and null without requests.
 * @typedef {Record<"reads" | "writes" | "failed" | "hints" | "away", number>
 *   & Record<"read_p50" | "read_p99" | "write_p50" | "write_p99", number | null>} Point
 */

export {};
