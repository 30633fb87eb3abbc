//! Metrics of repair: what anti-entropy and the scrub have found and repaired, and what it cost.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Metrics of anti-entropy and of purged tombstones.
#[derive(Debug)]
pub struct RepairMetrics {
    /// Records in the Merkle trees.
    pub tree_items: Gauge<u64, AtomicU64>,
    /// About how many bytes of memory the Merkle trees take.
    pub tree_bytes: Gauge<u64, AtomicU64>,
    /// Regions of Merkle trees that must be rebuilt.
    pub tree_rebuilds: Gauge<u64, AtomicU64>,
    /// Writes that were stored without a read of the old record (`src/node/store/blind.rs`).
    pub blind_writes: Counter,
    /// Merkle trees that were compared with those of another node.
    pub compared: Counter,
    /// Merkle trees that were compared with those of another node, and were equal.
    pub equal: Counter,
    /// Anti-entropy exchanges that failed or were not complete.
    pub broken: Counter,
    /// Bytes of all messages, in both directions, in the anti-entropy exchanges that this node began.
    pub bytes: Counter,
    /// Pages of records that this node received after its disk was lost.
    pub pages_received: Counter,
    /// Records that this node received in anti-entropy exchanges and in pages.
    pub received: Counter,
    /// Records that this node received in anti-entropy exchanges or in pages although it had them already.
    pub received_in_vain: Counter,
    /// Records that this node sent in anti-entropy exchanges.
    pub sent: Counter,
    /// Tombstones and expired records that were purged with this node as the leader.
    pub tombstones_purged: Counter,
    /// Tombstones and expired records that are old enough to be purged, but wait for a replica.
    pub tombstones_waiting: Gauge<u64, AtomicU64>,
    /// If the node has lost its disk: how many Merkle trees still lack records.
    pub refill_left: Gauge<u64, AtomicU64>,
    /// For each tree and peer there is a last time at which both were equal. This is the age of the oldest of
    /// these times, in seconds.
    pub age: Gauge<u64, AtomicU64>,
}

impl RepairMetrics {
    /// Registers the metrics of anti-entropy. All of them begin at 0.
    pub fn new(registry: &mut Registry) -> RepairMetrics {
        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(name, help, counter.clone());
            counter
        };
        let compared = counter("trees_compared", "Merkle trees compared with those of other nodes");
        let equal = counter("trees_equal", "Compared Merkle trees that were equal");
        let broken = counter("broken", "Exchanges that failed or were not complete");
        let bytes = counter("bytes", "Bytes of all messages of the exchanges that this node began");
        let pages_received =
            counter("pages_received", "Pages of records that this node received after its disk was lost");
        let received =
            counter("records_received", "Records that this node received in exchanges and in pages");
        let received_in_vain =
            counter("records_received_in_vain", "Received records that this node had already");
        let sent = counter("records_sent", "Records that this node sent in exchanges");
        let tombstones_purged = counter(
            "tombstones_purged",
            "Deleted and expired records that were purged, counted on their first home replica",
        );
        let blind_writes = counter(
            "blind_writes",
            "Writes that were stored without reading the old record. The Merkle tree is corrected some seconds later",
        );
        let mut gauge = |name: &str, help: &str| {
            let gauge = Gauge::default();
            registry.register(name, help, gauge.clone());
            gauge
        };
        RepairMetrics {
            compared,
            equal,
            broken,
            bytes,
            pages_received,
            received,
            received_in_vain,
            sent,
            tombstones_purged,
            blind_writes,
            tombstones_waiting: gauge(
                "tombstones_waiting",
                "Deleted and expired records that could be purged and wait for a replica, counted on their \
                 first home replica",
            ),
            refill_left: gauge(
                "refill_trees_left",
                "Merkle trees whose records a node with a lost disk has not got back yet",
            ),
            age: gauge(
                "age_seconds",
                "Seconds since a tree and a peer's were last found equal, for the pair where that is longest \
                 ago. Only peers with a higher id count. About repair.interval_ms when all is well",
            ),
            tree_items: gauge("tree_items", "Records in the Merkle trees"),
            tree_bytes: gauge("tree_bytes", "Bytes of memory that the Merkle trees take"),
            tree_rebuilds: gauge(
                "tree_rebuilds",
                "Regions of Merkle trees that must be rebuilt, as after a crash. Their trees are not \
                 compared until then",
            ),
        }
    }

    /// Counts a record that this node received in an anti-entropy exchange. `is_new` says whether it changed
    /// the stored one.
    pub fn count_received(&self, is_new: bool) {
        self.received.inc();
        if !is_new {
            self.received_in_vain.inc();
        }
    }
}

/// Metrics of the scrub, and of damaged records, whether the scrub or a read has found them.
#[derive(Debug)]
pub struct ScrubMetrics {
    /// Completed passes of the scrub: how often it has read everything that is stored.
    pub passes: Counter,
    /// Entries that the scrub has read.
    pub entries: Counter,
    /// Bytes that the scrub has read.
    pub bytes: Counter,
    /// How often the storage engine could not read its own files.
    pub unreadable: Counter,
    /// Damaged files that the storage engine has salvaged.
    pub files_damaged: Counter,
    /// Lost ranges of records that wait to be healed.
    pub ranges_lost: Gauge<u64, AtomicU64>,
    /// Those of them that no replica can heal. The readiness of the node depends on this.
    pub ranges_without_copy: Gauge<u64, AtomicU64>,
    /// 1 until an operator deletes the folder of a damaged storage. `status` depends on this.
    pub storage_set_aside: Gauge<u64, AtomicU64>,
    /// Damaged values that are not records.
    pub others_damaged: Counter,
    /// Damaged records that wait to be healed.
    pub damaged: Gauge<u64, AtomicU64>,
    /// Damaged records of which no bytes were kept for inspection, because the quarantine was full.
    pub not_kept: Gauge<u64, AtomicU64>,
    /// Damaged records that were set aside.
    pub quarantined: Counter,
    /// Damaged records that were healed from the other replicas.
    pub healed: Counter,
}

impl ScrubMetrics {
    /// Registers the metrics of the scrub. All of them begin at 0.
    pub fn new(registry: &mut Registry) -> ScrubMetrics {
        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(name, help, counter.clone());
            counter
        };
        let passes = counter("passes", "Completed passes of the scrub over all data");
        let entries = counter("entries", "Entries that the scrub has read");
        let bytes = counter("bytes", "Bytes that the scrub has read");
        let unreadable = counter(
            "unreadable",
            "How often the storage engine could not read its own files. The disk must be replaced",
        );
        let others_damaged = counter("others_damaged", "Damaged values that are not records, such as hints");
        let quarantined = counter("records_quarantined", "Damaged records that were set aside");
        let healed = counter("records_healed", "Damaged records healed from the other replicas");
        let files_damaged =
            counter("files_damaged", "Damaged files that were replaced by their readable parts");
        let storage_set_aside = Gauge::default();
        registry.register(
            "storage_set_aside",
            "1 while the data directory has the folder storage.damaged",
            storage_set_aside.clone(),
        );
        let ranges_lost = Gauge::default();
        registry.register(
            "ranges_lost",
            "Ranges of keys that were lost with damaged files, and wait to be healed",
            ranges_lost.clone(),
        );
        let ranges_without_copy = Gauge::default();
        registry.register(
            "ranges_without_copy",
            "Lost ranges of which no other replica has a complete copy",
            ranges_without_copy.clone(),
        );
        let damaged = Gauge::default();
        registry.register("records_damaged", "Damaged records that wait to be healed", damaged.clone());
        let not_kept = Gauge::default();
        registry.register(
            "records_not_kept",
            "Damaged records of which no bytes were kept for inspection, because there was no room",
            not_kept.clone(),
        );
        ScrubMetrics {
            passes,
            entries,
            bytes,
            unreadable,
            files_damaged,
            storage_set_aside,
            ranges_lost,
            ranges_without_copy,
            others_damaged,
            damaged,
            not_kept,
            quarantined,
            healed,
        }
    }
}
