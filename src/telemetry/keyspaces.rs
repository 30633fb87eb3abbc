//! The metrics that have the label `keyspace`.
//!
//! Invariants:
//! 1. Labels come from the cluster map, and never from a request. So they need no escaping, and no client can add one.
//! 2. Requests and rows are counted by name only for the oldest `KEYSPACES_IN_METRICS` keyspaces. All nodes choose the same ones, so
//!    that sums over the cluster are right.
//! 3. Each update is atomic, so a scrape never misses a series that stays.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;

use super::finished::{RequestOutcome, Verb};
use crate::types::limits::KEYSPACES_IN_METRICS;
use crate::types::sizes::KeyspaceSize;

/// The label of all further keyspaces. No keyspace can have this name.
const OTHER: &str = "(other)";

#[derive(Debug, Default)]
struct VerbCounts {
    requests: AtomicU64,
    micros: AtomicU64,
}

#[derive(Debug, Default)]
struct Counts {
    puts: VerbCounts,
    gets: VerbCounts,
    deletes: VerbCounts,
    scans: VerbCounts,
    failures: AtomicU64,
}

/// The replication lag between this site and another one, in one keyspace.
#[derive(Debug)]
pub struct SiteLag {
    pub keyspace: String,
    pub site: String,
    /// The other site may lack the writes of this time.
    pub outgoing: Duration,
    /// This site may lack the other one's writes of this time.
    pub incoming: Duration,
}

/// How much of its quota a keyspace uses in the whole cluster, in bytes.
#[derive(Debug)]
pub struct QuotaUse {
    pub keyspace: String,
    pub quota: u64,
    pub used: u64,
    pub dead: u64,
}

impl SiteLag {
    fn labels(&self) -> [(&str, &str); 2] {
        [("keyspace", &self.keyspace), ("site", &self.site)]
    }
}

#[derive(Debug, Default)]
struct Series {
    named: BTreeMap<String, Counts>,
    other: Counts,
    backup_ages: Vec<(String, Duration)>,
    site_lags: Vec<SiteLag>,
    sizes: Vec<(String, KeyspaceSize)>,
    quotas: Vec<QuotaUse>,
}

impl Series {
    fn by_keyspace(&self) -> impl Iterator<Item = (&str, &Counts)> {
        self.named.iter().map(|(name, counts)| (name.as_str(), counts)).chain([(OTHER, &self.other)])
    }

    fn by_verb(&self) -> impl Iterator<Item = ([(&str, &str); 2], &VerbCounts)> {
        self.by_keyspace().flat_map(|(name, Counts { puts, gets, deletes, scans, .. })| {
            [("Put", puts), ("Get", gets), ("Delete", deletes), ("Scan", scans)]
                .map(|(verb, counts)| ([("keyspace", name), ("verb", verb)], counts))
        })
    }

    fn encode_quotas(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let mut encode = |name: &str, help: &str, pick: fn(&QuotaUse) -> u64| -> fmt::Result {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for quota in &self.quotas {
                metric.encode_family(&[("keyspace", quota.keyspace.as_str())])?.encode_gauge(&pick(quota))?;
            }
            Ok(())
        };
        encode("keyspace_quota_bytes", "The quota of a keyspace; absent if it has none.", |of| of.quota)?;
        let help = "What counts against the quota in the whole cluster, without replicas. Use the maximum of all nodes.";
        encode("keyspace_quota_used_bytes", help, |of| of.used)?;
        let help = "The dead rows of a keyspace with a quota, without replicas. At twice the quota, new keys are refused.";
        encode("keyspace_quota_dead_bytes", help, |of| of.dead)
    }

    fn encode_sizes(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let mut sizes: BTreeMap<&str, KeyspaceSize> = BTreeMap::new();
        for (name, size) in &self.sizes {
            let label = if self.named.contains_key(name) { name.as_str() } else { OTHER };
            let sum = sizes.entry(label).or_default();
            *sum = sum.plus(*size);
        }
        let mut encode = |name: &str, what: &str, pick: fn(&KeyspaceSize) -> u64| -> fmt::Result {
            let help =
                format!("An estimate of the {what} on this node. A sum over the nodes counts each replica.");
            let mut metric = encoder.encode_descriptor(name, &help, None, MetricType::Gauge)?;
            for (keyspace, size) in &sizes {
                metric.encode_family(&[("keyspace", *keyspace)])?.encode_gauge(&pick(size))?;
            }
            Ok(())
        };
        encode("keyspace_live_rows", "rows that have a value", |size| size.live_rows)?;
        encode("keyspace_dead_rows", "deleted and expired rows that are not purged yet", |size| {
            size.dead_rows
        })?;
        encode("keyspace_live_bytes", "uncompressed bytes of live rows", |size| size.live_bytes)?;
        encode("keyspace_dead_bytes", "uncompressed bytes of dead rows", |size| size.dead_bytes)
    }
}

/// Clones share their series.
#[derive(Debug, Clone, Default)]
pub struct KeyspaceMetrics(Arc<RwLock<Series>>);

impl KeyspaceMetrics {
    pub(super) fn new(registry: &mut Registry) -> KeyspaceMetrics {
        let metrics = KeyspaceMetrics::default();
        registry.register_collector(Box::new(metrics.clone()));
        metrics
    }

    /// Takes the names of all keyspaces, the oldest first. The series of other names go away.
    pub fn set_names<'a>(&self, names: impl IntoIterator<Item = &'a str>) {
        let mut series = self.0.write();
        let mut before = std::mem::take(&mut series.named);
        let entry =
            |name: &str| before.remove_entry(name).unwrap_or_else(|| (name.into(), Counts::default()));
        series.named = names.into_iter().take(KEYSPACES_IN_METRICS).map(entry).collect();
    }

    /// Replaces all sizes.
    pub fn set_sizes(&self, sizes: Vec<(String, KeyspaceSize)>) {
        self.0.write().sizes = sizes;
    }

    /// Replaces all quotas. Each has its own series, so that an alert can name the keyspace.
    pub fn set_quotas(&self, quotas: Vec<QuotaUse>) {
        self.0.write().quotas = quotas;
    }

    /// Replaces all lags.
    pub fn set_site_lags(&self, lags: Vec<SiteLag>) {
        self.0.write().site_lags = lags;
    }

    /// Replaces all ages. Each keyspace with a backup has its own series, so that an alert can name it.
    pub fn set_backup_ages(&self, ages: Vec<(String, Duration)>) {
        self.0.write().backup_ages = ages;
    }

    /// Counts a finished request. A batch is left out, because each of its items is counted.
    pub fn count(&self, keyspace: &str, verb: Verb, outcome: RequestOutcome, micros: u64) {
        let series = self.0.read();
        let counts = series.named.get(keyspace).unwrap_or(&series.other);
        let of_verb = match verb {
            Verb::Put => &counts.puts,
            Verb::Get => &counts.gets,
            Verb::Delete => &counts.deletes,
            Verb::Scan => &counts.scans,
            Verb::Batch => return,
        };
        of_verb.requests.fetch_add(1, Ordering::Relaxed);
        of_verb.micros.fetch_add(micros, Ordering::Relaxed);
        if !matches!(outcome, RequestOutcome::Ok | RequestOutcome::Invalid) {
            counts.failures.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Collector for KeyspaceMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let series = self.0.read();
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);

        let help = format!(
            "Finished requests of clients. The oldest {KEYSPACES_IN_METRICS} keyspaces have their names; further and \
             unknown ones count as {OTHER}."
        );
        let mut metric = encoder.encode_descriptor("keyspace_requests", &help, None, MetricType::Counter)?;
        for (labels, counts) in series.by_verb() {
            ConstCounter::new(read(&counts.requests)).encode(metric.encode_family(&labels)?)?;
        }

        let help = "Time that requests took. Divide by quoral_keyspace_requests_total for the mean.";
        let mut metric =
            encoder.encode_descriptor("keyspace_request_seconds", help, None, MetricType::Counter)?;
        for (labels, counts) in series.by_verb() {
            let time = Duration::from_micros(read(&counts.micros));
            ConstCounter::new(time.as_secs_f64()).encode(metric.encode_family(&labels)?)?;
        }

        let help = "Requests that failed, except those in which the client asked for something invalid.";
        let mut metric = encoder.encode_descriptor("keyspace_failures", help, None, MetricType::Counter)?;
        for (name, counts) in series.by_keyspace() {
            ConstCounter::new(read(&counts.failures)).encode(metric.encode_family(&[("keyspace", name)])?)?;
        }

        let help = "Seconds since the mark of a keyspace's last backup; absent before the first one. A node that was \
                    away learns the mark late, so use the minimum of all nodes.";
        let mut metric = encoder.encode_descriptor("backup_age_seconds", help, None, MetricType::Gauge)?;
        for (name, age) in &series.backup_ages {
            metric.encode_family(&[("keyspace", name.as_str())])?.encode_gauge(&age.as_secs())?;
        }

        let help = "Seconds of writes that another site may lack. A node that has heard no mark since its start counts from the \
                    time when the site was added, so use the minimum of all nodes.";
        let mut metric = encoder.encode_descriptor("site_lag_seconds", help, None, MetricType::Gauge)?;
        for lag in &series.site_lags {
            metric.encode_family(&lag.labels())?.encode_gauge(&lag.outgoing.as_secs_f64())?;
        }

        let help = "Seconds of another site's writes that this one may lack, if the clocks of the sites agree. Use the minimum of \
                    all nodes.";
        let mut metric =
            encoder.encode_descriptor("site_incoming_lag_seconds", help, None, MetricType::Gauge)?;
        for lag in &series.site_lags {
            metric.encode_family(&lag.labels())?.encode_gauge(&lag.incoming.as_secs_f64())?;
        }
        series.encode_quotas(&mut encoder)?;
        series.encode_sizes(&mut encoder)
    }
}
