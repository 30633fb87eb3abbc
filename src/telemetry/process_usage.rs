//! The metrics `process_*`, which all programs for Prometheus have under the same names. They are read from Linux's `/proc` at
//! each scrape. What can't be read is left out.

use std::{fmt, fs};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use rustix::process::{Resource, getrlimit};

/// The unit of times in `/proc`, whatever the frequency of the kernel's timer is.
const TICKS_PER_SECOND: u64 = 100;
// The numbers of fields in `/proc/self/stat`, as proc(5) counts them.
const USER_TICKS: usize = 14;
const SYSTEM_TICKS: usize = 15;
const START_TICKS: usize = 22;

#[derive(Debug)]
pub(super) struct ProcessUsage {
    /// In seconds since 1970. It is read once, because the time of the boot moves when the clock is set.
    started: Option<u64>,
}

impl ProcessUsage {
    pub fn new() -> ProcessUsage {
        let boot = number_after(&read("/proc/stat"), "btime");
        let ticks = stat_field(&read("/proc/self/stat"), START_TICKS);
        ProcessUsage { started: boot.zip(ticks).map(|(boot, ticks)| boot + ticks / TICKS_PER_SECOND) }
    }
}

impl Collector for ProcessUsage {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let stat = read("/proc/self/stat");
        if let Some((user, system)) = stat_field(&stat, USER_TICKS).zip(stat_field(&stat, SYSTEM_TICKS)) {
            let help = "CPU time of the process, in user and in system mode.";
            let metric = encoder.encode_descriptor("cpu_seconds", help, None, MetricType::Counter)?;
            ConstCounter::new((user + system) as f64 / TICKS_PER_SECOND as f64).encode(metric)?;
        }
        let status = read("/proc/self/status");
        let bytes = |name| number_after(&status, name).map(|kibibytes| kibibytes * 1_024);
        // A gauge has a sign, and a greater number would end the whole answer.
        let max_fds = getrlimit(Resource::Nofile).current.filter(|limit| i64::try_from(*limit).is_ok());
        for (name, help, value) in [
            ("resident_memory_bytes", "Memory of the process that is in RAM.", bytes("VmRSS:")),
            ("virtual_memory_bytes", "Address space of the process, most of it unused.", bytes("VmSize:")),
            ("threads", "Threads of the process.", number_after(&status, "Threads:")),
            ("open_fds", "Open files and connections.", open_files()),
            ("max_fds", "Limit of open files and connections.", max_fds),
            ("start_time_seconds", "When the process started, in seconds since 1970.", self.started),
        ] {
            if let Some(value) = value {
                encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
            }
        }
        Ok(())
    }
}

fn read(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// The second field is the program's name in parentheses, and may have spaces and parentheses itself.
fn stat_field(stat: &str, number: usize) -> Option<u64> {
    stat.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse().ok()
}

fn number_after(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// Since Linux 6.2 the size of the folder is the count, which saves listing thousands of connections.
fn open_files() -> Option<u64> {
    match fs::metadata("/proc/self/fd").ok()?.len() {
        0 => Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64),
        count => Some(count),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_behind_any_name_of_the_program() {
        let stat = "1 (a) 7 (b) S 4 5 6 7 8 9 10 11 12 13 14 15 16\n";
        let found = [USER_TICKS, SYSTEM_TICKS, START_TICKS].map(|number| stat_field(stat, number));
        assert_eq!(found, [Some(14), Some(15), None]);
        assert_eq!(stat_field("", USER_TICKS), None);
    }
}
