//! How the limits must relate to each other. The compiler checks it.

use super::*;

const _: () = assert!(VALUE_BYTES_DEFAULT <= VALUE_BYTES_MAX);
// Beside a nearly full outbox, a `cas` record has two values: its own, and one in its hold or in the last entry.
const _: () = assert!(VALUE_BYTES_MAX * 2 + OUTBOX_BYTES + (1 << 20) < RECORD_BYTES_MAX);
const _: () = assert!(RECORD_BYTES_MAX * N_MAX as usize + (1 << 20) < MESSAGE_BYTES_MAX);
const _: () = assert!(RECORD_BYTES_MAX + (1 << 20) < LINK_BYTES);
const _: () = assert!(RECORD_BYTES_MAX <= HISTORY_MEMORY_BYTES && RECORD_BYTES_MAX <= RESTORE_MEMORY_BYTES);
const _: () = assert!(VALUE_BYTES_MAX / 3 * 4 * 2 < ROW_LINE_BYTES && VALUE_BYTES_MAX < LOAD_BYTES_IN_FLIGHT);
const _: () = assert!(VALUE_BYTES_MAX < BYTES_IN_FLIGHT && BYTES_IN_FLIGHT < LINK_BYTES);
const _: () =
    assert!(VALUE_BYTES_MAX + CONTEXT_BYTES + (1 << 20) < BATCH_BYTES && BATCH_BYTES < 2 * VALUE_BYTES_MAX);
const _: () = assert!(BATCH_BYTES + BATCH_ANSWER_BYTES + BATCH_ITEMS * 4_096 < MESSAGE_BYTES_MAX);
const _: () = assert!(BATCH_ITEMS < REQUESTS_IN_FLIGHT && BATCH_BYTES < BYTES_IN_FLIGHT);
const _: () =
    assert!(SESSION_REQUESTS * 2 <= REQUESTS_IN_FLIGHT && SESSION_REQUEST_BYTES * 2 <= BYTES_IN_FLIGHT);
const _: () = assert!(SESSION_WIDTH <= SESSION_REQUESTS);
const _: () = assert!(SESSION_GET_BYTES <= SESSION_ANSWER_BYTES && SESSION_ANSWER_BYTES < u32::MAX as usize);
const _: () = assert!(SIBLINGS_WARN < SIBLINGS_MAX);
const _: () = assert!(PARTITIONS_MIN.is_power_of_two() && PARTITIONS_MAX.is_power_of_two());
const _: () = assert!(PARTITIONS_MAX - 1 <= u16::MAX as u32);
const _: () = assert!(CLOCK_LEASE.as_millis() * 2 < CLOCK_SKEW_DEFAULT.as_millis());
const _: () =
    assert!(RECALL_VALID.as_millis() < SILENT_AFTER.as_millis(), "another node waits until it is invalid");
const _: () = assert!(HEDGE_AFTER.as_millis() * 10 < TIMEOUT_DEFAULT.as_millis());
const _: () = assert!(ENVELOPE_BYTES < MESSAGE_BYTES_MAX && SCAN_PAGE_BYTES < MESSAGE_BYTES_MAX);
const _: () = assert!(HINT_WINDOW_BYTES.0 < HINT_WINDOW_BYTES.1 && HINT_WINDOW_BYTES.1 < LINK_BYTES as u64);
const _: () = assert!(HINT_WINDOWS_MAX * HINT_WINDOW_BYTES.1 / HINT_COST_BYTES <= LINK_OPS as u64 / 2);
const _: () = assert!(SWEEP_RECORDS <= COMMIT_GROUP && SWEEP_REST.idle < SWEEP_REST.loaded);
const _: () = assert!(BUILD_REST.idle < BUILD_REST.loaded);
const _: () = assert!(ENABLING_REST.idle < ENABLING_REST.loaded && HISTORY_REST.idle < HISTORY_REST.loaded);
const _: () = assert!(TRANSFERS_OF_SOURCE <= TRANSFERS);
const _: () = assert!(SMALL_TRANSFERS * SMALL_TREE_BYTES <= TRANSFERS * TRANSFER_BYTES);
const _: () = assert!(TRANSFER_LARGE * TRANSFER_BYTES < MESSAGE_BYTES_MAX);
const _: () = assert!(TIMEOUT_MAX.as_millis() < MESSAGE_AGE_MAX.as_millis());
const _: () = assert!(NODES_MAX < u16::MAX as usize);
const _: () = assert!(GOSSIP_ADDRESS_BYTES + NAME_BYTES + 128 <= GOSSIP_STATE_BYTES);
const _: () = assert!(2 * GOSSIP_STATE_BYTES + 256 <= GOSSIP_PACKET_BYTES);
const _: () = assert!(REQUESTS_IN_FLIGHT <= REQUESTS_IN_FLIGHT_MAX);
const _: () = assert!(TIMEOUT_MAX.as_secs() * 2 < REQUEST_MEMORY.as_secs(), "a repeated write is recognized");
const _: () = assert!(STAND_IN_AFTER.as_millis() * 10 < TIMEOUT_DEFAULT.as_millis());
const _: () = assert!(QUARANTINE_RECORD_BYTES as u64 <= QUARANTINE_BYTES && ENVELOPE_OPS <= LINK_OPS);
const _: () = assert!(CACHE_BYTES_MIN <= CACHE_BYTES_DEFAULT && CACHE_BYTES_DEFAULT <= CACHE_BYTES_MAX);
const _: () = assert!(ANNEX_BYTES + BATCH_ANSWER_BYTES + (1 << 20) < ANNEX_MEMORY_BYTES);
const _: () = assert!(RECORD_BYTES_MAX + ANNEX_MEMORY_BYTES < LINK_BYTES);
const _: () = assert!(TIMEOUT_DEFAULT.as_secs() < ANNEX_LIFE.as_secs());
const _: () = assert!(TRANSACTION_KEYS <= TRANSACTION_WIDTH, "a refusal can name all failed conditions");
const _: () =
    assert!(TRANSACTION_WIDTH <= REQUESTS_AT_LEAST, "an overloaded node has room for a transaction");
const _: () =
    assert!(TRANSACTION_KEYS * (PARTITION_KEY_BYTES + SORT_KEY_BYTES) <= LARGE_TRANSACTION_KEY_BYTES);
const _: () = assert!(LARGE_TRANSACTION_TIMEOUT.as_secs() <= ANNEX_LIFE.as_secs());
const _: () = assert!(HOLD_PATIENCE.as_millis() * 3 < TIMEOUT_DEFAULT.as_millis() * 2);
