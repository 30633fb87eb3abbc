//! Metrics of the histories of keyspaces (`src/history/mod.rs`).

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::types::ids::LogId;

/// [`HistoryMetrics::new`] has their help texts.
#[derive(Debug, Default)]
pub struct HistoryMetrics {
    pub filed_changes: Counter,
    pub throttled_writes: Counter,
    pub bytes: Gauge<u64, AtomicU64>,
    lag_seconds: Gauge<f64, AtomicU64>,
    lags: Mutex<BTreeMap<LogId, Duration>>,
}

impl HistoryMetrics {
    /// All of them begin at 0.
    pub fn new(registry: &mut Registry) -> HistoryMetrics {
        let metrics = HistoryMetrics::default();
        let help = "Changes that this node has filed into the pages of a history";
        registry.register("filed_changes", help, metrics.filed_changes.clone());
        let help = "Writes that were refused because too many changes of their key were not filed yet";
        registry.register("throttled_writes", help, metrics.throttled_writes.clone());
        let help = "Estimated bytes of the pages of all histories on this node";
        registry.register("bytes", help, metrics.bytes.clone());
        let help = "Age of the oldest change on this node that is not filed yet, or 0 below two seconds";
        registry.register("lag_seconds", help, metrics.lag_seconds.clone());
        metrics
    }

    /// The logs that lag, each with the age of its oldest change on this node that is not filed.
    pub fn lags(&self) -> BTreeMap<LogId, Duration> {
        self.lags.lock().clone()
    }

    pub fn set_lags(&self, lags: BTreeMap<LogId, Duration>) {
        self.lag_seconds.set(lags.values().max().map_or(0.0, Duration::as_secs_f64));
        *self.lags.lock() = lags;
    }
}
