//! How long background jobs rest between their steps.

use std::time::Duration;

/// How long a background job rests, as multiples of the time that its last step took (`src/types/client_load.rs`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestFactors {
    /// On a node without clients.
    pub idle: u32,
    /// Under the full load of clients.
    pub loaded: u32,
}

/// The rest of most jobs. They use half of the time of an idle node, and a tenth of the time of a loaded one.
pub const SWEEP_REST: RestFactors = RestFactors { idle: 1, loaded: 9 };
/// The rest while an index is built. Queries wait for that, and its steps are too short to raise the p99 latency of clients at this pace.
pub const BUILD_REST: RestFactors = RestFactors { loaded: 4, ..SWEEP_REST };
/// The rest while a history is switched on. An operator waits for that, so it does not rest without clients.
pub const ENABLING_REST: RestFactors = RestFactors { idle: 0, ..SWEEP_REST };
/// The rest while a history is restored or erased. Each step mostly waits for other nodes, so a short rest is enough.
pub const HISTORY_REST: RestFactors = RestFactors { idle: 0, loaded: 1 };
/// The longest rest of a background job. A job also waits this long after an error of the storage.
pub const SWEEP_REST_MAX: Duration = Duration::from_secs(1);
