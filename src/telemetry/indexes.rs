//! Metrics of indexes and queries.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::types::index::{Build, IndexId};

/// [`IndexMetrics::new`] has their help texts.
#[derive(Debug)]
pub struct IndexMetrics {
    pub candidates: Counter,
    pub rows: Counter,
    pub broken_values: Counter,
    pub cut_arrays: Counter,
    pub unbuilt: Gauge,
    /// By the id of the index, as the last turn of the build has left them. So operators can ask without a read of the disk.
    pub builds: Mutex<BTreeMap<IndexId, Build>>,
}

impl IndexMetrics {
    /// All of them begin at 0.
    pub fn new(registry: &mut Registry) -> IndexMetrics {
        let unbuilt = Gauge::default();
        registry.register("unbuilt", "Indexes that this node has not built yet", unbuilt.clone());
        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(name, help, counter.clone());
            counter
        };
        IndexMetrics {
            candidates: counter("candidates", "Gets that queries have made for the entries of indexes"),
            rows: counter("rows", "Rows that queries have returned"),
            broken_values: counter("broken_values", "How often an index has met a value that is not JSON"),
            cut_arrays: counter("cut_arrays", "How often an index has left out the end of a long array"),
            unbuilt,
            builds: Mutex::default(),
        }
    }
}
