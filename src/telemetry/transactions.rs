//! Metrics of transactions. Each also counts as one put or one get in the metrics of all requests.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// [`TransactionMetrics::new`] has their help texts.
#[derive(Debug, Default)]
pub struct TransactionMetrics {
    pub committed: Counter,
    pub refused: Counter,
    pub failed: Counter,
    pub unfinished: Gauge,
    pub oldest_seconds: Gauge,
    pub bans: Gauge,
    pub paused: Counter,
    pub pause_longest_seconds: Gauge<f64, AtomicU64>,
}

impl TransactionMetrics {
    pub fn new(registry: &mut Registry) -> TransactionMetrics {
        let metrics = TransactionMetrics::default();
        registry.register("committed", "Transactions that were applied", metrics.committed.clone());
        registry.register(
            "refused",
            "Transactions with a condition that did not hold",
            metrics.refused.clone(),
        );
        registry.register(
            "failed",
            "Transactions that began, and ended with an error",
            metrics.failed.clone(),
        );
        let help = "Transactions that may still hold keys, among those of which this node stores a hold or an open record";
        registry.register("unfinished", help, metrics.unfinished.clone());
        let help = "For how long this node has seen the oldest unfinished transaction";
        registry.register("oldest_seconds", help, metrics.oldest_seconds.clone());
        let help = "Small records that this node keeps so that an aborted transaction can't commit later";
        registry.register("bans", help, metrics.bans.clone());
        registry.register("paused", "Transactions that have waited for a backup", metrics.paused.clone());
        let help = "The longest of these waits since the node started";
        registry.register("pause_longest_seconds", help, metrics.pause_longest_seconds.clone());
        metrics
    }
}
