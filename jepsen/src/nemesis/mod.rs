//! Nemeses cause faults in a running cluster while clients use it, and repair them again.
//!
//! Each kind of fault implements [`Fault`], and a [`Nemesis`] causes one kind. It draws the nodes and the
//! strength anew at each start, and the history gets an event that says what it did, in Jepsen's words.
//!
//! Several nemeses can be active at once, with two exceptions. `fsync-error` and `slow-fsync` both trace the
//! node, and a process can have one tracer only. If several nemeses move clocks, the last one decides.
//!
//! 1. `stop` repairs what its own nemesis did, and nothing else. It may be called without a start, and
//!    several times.
//! 2. A nemesis that could not act returns an error with the reason. That is no fault of the database.
//! 3. [`Nemesis::acted`] counts the starts that caused a fault. A run in which it stays 0 proves nothing.
//!
//! The fault lasts from `start` to `stop`. Only `restart`, `addresses` and `outlive` do all of
//! their work within `start`. A change of `members` or of the `key` may go on after its `stop`, during the next faults.

pub mod addresses;
mod ballast;
pub mod clock;
pub mod clock_hours;
pub mod damage;
pub mod disk;
pub mod environment;
mod fault;
pub mod flip;
pub mod key;
pub mod members;
pub mod network;
pub mod outlive;
pub mod partition;
pub mod procedures;
pub mod process;
pub mod region;
mod victims;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use crate::cluster::{Cluster, Engine, Regions};
use crate::edn::Edn;
use crate::system::Error;
use crate::workload::Settings;

pub use fault::{Act, Fault, Needs};

/// Causes and repairs one kind of fault, and counts how often.
pub struct Nemesis {
    fault: Box<dyn Fault>,
    acted: u64,
}

impl Nemesis {
    fn new(fault: impl Fault + 'static) -> Nemesis {
        Nemesis { fault: Box::new(fault), acted: 0 }
    }

    /// The name that the user types. The events in the history are `start-NAME` and `stop-NAME`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.fault.name()
    }

    /// What the cluster must have.
    #[must_use]
    pub fn needs(&self) -> Needs {
        self.fault.needs()
    }

    /// Checks whether this nemesis can act on this cluster.
    ///
    /// # Errors
    ///
    /// The reason why it can't.
    pub fn probe(&self, cluster: &Cluster) -> Result<(), String> {
        self.fault.probe(cluster)
    }

    /// Checks whether a workload keeps its promises under this nemesis.
    ///
    /// # Errors
    ///
    /// The reason why it does not.
    pub fn suits(&self, workload: &Settings) -> Result<(), String> {
        let suits = if workload.needs_request_memory && FORGETFUL.contains(&self.name()) {
            Err("a replica that is new or has lost data may take a repeat without age_ms for a new write")
        } else {
            self.fault.suits(workload)
        };
        suits.map_err(|why| format!("{} does not suit {}: {why}", self.name(), workload.name))
    }

    /// Checks whether a storage engine promises to survive this nemesis.
    ///
    /// # Errors
    ///
    /// The reason why it does not.
    pub fn suits_engine(&self, engine: Engine) -> Result<(), String> {
        if self.fault.damages_tables() && engine == Engine::Sled {
            return Err(format!("{} does not suit sled: only lsm repairs its own files", self.name()));
        }
        Ok(())
    }

    /// Checks whether a run has the regions that this nemesis needs.
    ///
    /// # Errors
    ///
    /// It needs regions, and there are none.
    pub fn suits_regions(&self, regions: Option<Regions>) -> Result<(), String> {
        if self.needs().regions && regions.is_none() {
            return Err(format!("{} needs --regions, such as --regions 12,70,60", self.name()));
        }
        Ok(())
    }

    /// Whether `status` can be compared with requests while this nemesis is active.
    #[must_use]
    pub fn is_steady(&self) -> bool {
        self.fault.is_steady()
    }

    /// Whether gets and puts in all partitions must succeed just after the start.
    #[must_use]
    pub fn requests_go_on(&self) -> bool {
        self.fault.requests_go_on()
    }

    /// Whether every running node must still answer reads while only this nemesis is active.
    #[must_use]
    pub fn reads_go_on(&self) -> bool {
        self.fault.reads_go_on()
    }

    /// Whether this nemesis starts before the others of a turn, and stops after them.
    #[must_use]
    pub fn starts_first(&self) -> bool {
        self.fault.starts_first()
    }

    /// How many starts have caused a fault.
    #[must_use]
    pub fn acted(&self) -> u64 {
        self.acted
    }

    /// Causes the fault, and gives the value of the event: which nodes were hit, and how.
    ///
    /// # Errors
    ///
    /// The fault could not be caused, or only in part. `stop` repairs that part.
    pub async fn start(&mut self, cluster: &mut Cluster, rng: &mut StdRng) -> Result<Edn, Error> {
        let value = self.fault.start(cluster, rng).await?;
        self.acted += 1;
        Ok(value)
    }

    /// Repairs what `start` did, and gives the value of the event.
    ///
    /// # Errors
    ///
    /// Something could not be repaired.
    pub async fn stop(&mut self, cluster: &mut Cluster, rng: &mut StdRng) -> Result<Edn, Error> {
        self.fault.stop(cluster, rng).await
    }

    /// See [`Fault::finish`].
    pub async fn finish(&self, cluster: &Cluster) -> Option<Result<Edn, Error>> {
        Some(self.fault.finish(cluster)?.await)
    }
}

/// The nemeses after which a replica does not know the request ids of its keys.
const FORGETFUL: [&str; 7] = ["members", "wipe", "outlive", "damage", "flip", "replicas", "kill-when-ready"];

/// The names of all nemeses.
pub const NAMES: [&str; 34] = [
    "kill",
    "pause",
    "restart",
    "partition",
    "partition-halves",
    "partition-isolate",
    "partition-one-way",
    "partition-bridge",
    "partition-ring",
    "partition-random",
    "loss",
    "delay",
    "jitter",
    "duplicate",
    "clock",
    "clock-day",
    "clock-start",
    "power",
    "fsync-error",
    "slow-fsync",
    "full-disk",
    "full-disk-restart",
    "open-files",
    "log-pipe",
    "members",
    "addresses",
    "wipe",
    "outlive",
    "damage",
    "flip",
    "replicas",
    "kill-when-ready",
    "key",
    "region",
];

/// All names. Only neighbours in the list act together, so each seed gives other pairs.
#[must_use]
pub fn shuffled(seed: u64) -> Vec<String> {
    let mut names = NAMES.map(String::from).to_vec();
    names.shuffle(&mut StdRng::seed_from_u64(seed));
    names
}

/// The nemesis with this name.
#[must_use]
pub fn by_name(name: &str) -> Option<Nemesis> {
    use disk::{FullDisk, Power, Sync};
    use environment::{LogPipe, OpenFiles};
    use network::{Loss, Shaper};
    use process::{Kill, Pause, Restart};
    if let Some(partition) = partition::Partition::by_name(name) {
        return Some(Nemesis::new(partition));
    }
    Some(match name {
        "kill" => Nemesis::new(Kill::default()),
        "pause" => Nemesis::new(Pause::default()),
        "restart" => Nemesis::new(Restart),
        "loss" => Nemesis::new(Loss),
        "delay" => Nemesis::new(Shaper::delay()),
        "jitter" => Nemesis::new(Shaper::jitter()),
        "duplicate" => Nemesis::new(Shaper::duplicate()),
        "clock" => Nemesis::new(clock::Clocks),
        "clock-day" => Nemesis::new(clock_hours::ClockDay),
        "clock-start" => Nemesis::new(clock_hours::ClockStart::default()),
        "power" => Nemesis::new(Power::default()),
        "fsync-error" => Nemesis::new(Sync::error()),
        "slow-fsync" => Nemesis::new(Sync::slow()),
        "full-disk" => Nemesis::new(FullDisk::running()),
        "full-disk-restart" => Nemesis::new(FullDisk::restarted()),
        "open-files" => Nemesis::new(OpenFiles::default()),
        "log-pipe" => Nemesis::new(LogPipe::default()),
        "addresses" => Nemesis::new(addresses::Addresses),
        "members" => Nemesis::new(members::Members::default()),
        "wipe" => Nemesis::new(procedures::Wipe),
        "outlive" => Nemesis::new(outlive::Outlive::default()),
        "damage" => Nemesis::new(damage::Damage::default()),
        "flip" => Nemesis::new(flip::Flip::default()),
        "replicas" => Nemesis::new(procedures::Replicas::default()),
        "kill-when-ready" => Nemesis::new(procedures::KillWhenReady::default()),
        "key" => Nemesis::new(key::Key),
        "region" => Nemesis::new(region::Region::default()),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_has_its_nemesis() {
        for name in NAMES {
            assert_eq!(by_name(name).map(|nemesis| nemesis.name()), Some(name));
        }
        assert!(by_name("partition-nothing").is_none());
    }

    #[test]
    fn a_nemesis_is_kept_from_a_workload_whose_promises_it_must_break() {
        let suits = |nemesis, workload| {
            let settings = crate::workload::by_name(workload).expect("it exists").settings();
            by_name(nemesis).expect("it exists").suits(&settings).is_ok()
        };
        assert!(NAMES.into_iter().all(|nemesis| suits(nemesis, "register") && suits(nemesis, "cas")));
        assert!(NAMES.into_iter().all(|nemesis| suits(nemesis, "repeats")));
        assert!(FORGETFUL.into_iter().all(|nemesis| !suits(nemesis, "repeats-no-age")));
        assert!(suits("partition", "repeats-no-age"));
        assert!(!suits("wipe", "sessions"));
        assert!(!suits("kill-when-ready", "register-regular"));
        assert!(!suits("replicas", "recreate"));
    }

    #[test]
    fn only_flipped_bits_are_kept_from_an_engine() {
        let refused = |engine| {
            let is_refused = |name: &&str| by_name(name).expect("it exists").suits_engine(engine).is_err();
            NAMES.into_iter().filter(is_refused).collect::<Vec<_>>()
        };
        assert!(refused(Engine::Lsm).is_empty());
        assert_eq!(refused(Engine::Sled), ["flip"]);
    }
}
