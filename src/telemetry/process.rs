//! Metrics of the process itself: connections, lost log lines, panics.

use std::sync::LazyLock;

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Log lines that could not be written, since the process started.
pub static LOG_LINES_LOST: LazyLock<Counter> = LazyLock::new(Counter::default);
/// Panics since the process started.
pub static PANICS: LazyLock<Counter> = LazyLock::new(Counter::default);

/// The kind of port that a connection belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
pub enum Port {
    Client,
    Peer,
    Http,
    Redis,
    Dynamodb,
}

/// Labels of the metrics about connections.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PortLabels {
    pub port: Port,
}

/// The metrics about connections.
#[derive(Debug, Clone, Default)]
pub struct ProcessMetrics {
    /// Open connections.
    pub connections: Family<PortLabels, Gauge<i64>>,
    /// The highest allowed number of open connections.
    pub connections_limit: Family<PortLabels, Gauge<i64>>,
    /// Connections that were closed at once because the limit was reached.
    pub connections_refused: Family<PortLabels, Counter>,
}

impl ProcessMetrics {
    /// Registers the metrics of the process. All of them begin at 0.
    pub fn new(registry: &mut Registry) -> ProcessMetrics {
        let metrics = ProcessMetrics::default();
        registry.register("connections", "Open connections, by port", metrics.connections.clone());
        registry.register(
            "connections_limit",
            "Highest allowed number of connections, by port",
            metrics.connections_limit.clone(),
        );
        registry.register(
            "connections_refused",
            "Connections closed at once because the limit was reached, by port",
            metrics.connections_refused.clone(),
        );
        let lost = "Log lines that could not be written and are lost";
        registry.register("log_lines_lost", lost, LOG_LINES_LOST.clone());
        registry.register(
            "panics",
            "Panics of the process; each is a bug, and is in the log",
            PANICS.clone(),
        );
        super::security::register(registry);
        metrics
    }
}
