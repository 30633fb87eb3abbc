//! Metrics of the DynamoDB port. Its reads and writes also count in the metrics of all requests.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct DynamodbLabels {
    /// Such as `PutItem`, or `unknown`.
    pub operation: &'static str,
    /// `ok`, or the type of the error.
    pub outcome: &'static str,
}

/// [`DynamodbMetrics::new`] has their help texts.
#[derive(Debug, Default)]
pub struct DynamodbMetrics {
    pub requests: Family<DynamodbLabels, Counter>,
    pub expired_items: Counter,
}

impl DynamodbMetrics {
    pub fn new(registry: &mut Registry) -> DynamodbMetrics {
        let metrics = DynamodbMetrics::default();
        registry.register("requests", "Requests of DynamoDB clients", metrics.requests.clone());
        let help = "Items that this node has deleted because their TTL had ended";
        registry.register("expired_items", help, metrics.expired_items.clone());
        metrics
    }
}
