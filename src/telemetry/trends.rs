//! Whether a node keeps up with its writes: how far its jobs are behind, whether it slows writes for that, and when its disk will be
//! full. `status` and the metrics show the same values.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::disk_forecast::DiskForecast;
use super::workers::Work;
use crate::types::backlog::Backlog;

/// Jobs are given by their names, because a node of a newer release may have more of them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Trends {
    /// Only the jobs that have due work.
    pub backlogs: BTreeMap<String, Backlog>,
    pub write_pause: Option<WritePause>,
    pub disk: Option<DiskForecast>,
}

/// The node holds the writes of its clients for a part of the time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WritePause {
    pub percent: u32,
    /// The job that can't keep up.
    pub work: String,
}

/// Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct TrendMetrics(Arc<RwLock<Trends>>);

impl TrendMetrics {
    pub(super) fn new(registry: &mut Registry) -> TrendMetrics {
        let metrics = TrendMetrics::default();
        registry.register_collector(Box::new(metrics.clone()));
        metrics
    }

    pub fn set(&self, trends: Trends) {
        *self.0.write() = trends;
    }

    pub fn get(&self) -> Trends {
        self.0.read().clone()
    }
}

impl Collector for TrendMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Trends { backlogs, write_pause, disk } = self.get();
        let jobs =
            Work::ALL.map(|work| (work.name(), backlogs.get(work.name()).copied().unwrap_or_default()));

        let help = "For how long the oldest work of a background job has been due.";
        let mut metric = encoder.encode_descriptor("backlog_seconds", help, None, MetricType::Gauge)?;
        for (work, backlog) in jobs {
            metric.encode_family(&[("work", work)])?.encode_gauge(&backlog.oldest.as_secs_f64())?;
        }

        let help = "quoral_backlog_seconds without the work that waits for another node or site, or that has failed.";
        let mut metric =
            encoder.encode_descriptor("backlog_workable_seconds", help, None, MetricType::Gauge)?;
        for (work, backlog) in jobs {
            metric.encode_family(&[("work", work)])?.encode_gauge(&backlog.workable.as_secs_f64())?;
        }

        let help = "The share of the time for which the node holds the writes of clients, because removal can't keep up.";
        let ratio = write_pause.map_or(0.0, |pause| f64::from(pause.percent) / 100.0);
        encoder
            .encode_descriptor("write_pause_ratio", help, None, MetricType::Gauge)?
            .encode_gauge(&ratio)?;

        let help =
            "Seconds until the disk is full at its present growth. Absent while the disk does not fill.";
        let mut metric = encoder.encode_descriptor("disk_full_in_seconds", help, None, MetricType::Gauge)?;
        disk.map_or(Ok(()), |disk| metric.encode_gauge(&disk.full_in.as_secs()))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use prometheus_client::encoding::text;

    use super::*;

    #[test]
    fn the_forecast_is_a_metric_only_while_the_disk_fills() {
        let mut registry = Registry::default();
        let metrics = TrendMetrics::new(&mut registry);
        let render = || {
            let mut out = String::new();
            text::encode(&mut out, &registry).expect("encoded");
            out
        };
        assert!(!render().contains("\ndisk_full_in_seconds"), "{}", render());
        let disk = Some(DiskForecast { bytes_per_day: 1, full_in: Duration::from_secs(60) });
        metrics.set(Trends { disk, ..Trends::default() });
        assert!(render().contains("\ndisk_full_in_seconds 60\n"), "{}", render());
    }
}
