//! How a cluster is to be made, and what is possible on this machine.

use std::path::PathBuf;
use std::sync::OnceLock;

use super::disk::Fs;
use super::regions::Regions;
use crate::network;
use crate::network::rules::Rules;
use crate::system::command::run_blocking;
use crate::system::{Error, Machine};

/// The wanted properties of a cluster.
#[derive(Debug, Clone)]
pub struct Options {
    /// The path of the `quoral` binary.
    pub binary: PathBuf,
    /// The binary with which the founders start for the first time, if it is another one. So each restart is an upgrade.
    pub old_binary: Option<PathBuf>,
    /// The number of nodes with which the cluster begins.
    pub nodes: usize,
    /// How many of these are on the bootstrap list, if not all. The others join before anything else happens, which
    /// needs spare machines.
    pub founders: Option<usize>,
    /// Whether the last founder must stay a member.
    pub keeps_founder: bool,
    /// The number of spare machines, on which more nodes can be started later. There are at most 99 nodes and
    /// spare machines together.
    pub spares: usize,
    /// The run's directory. It will contain `nK/quoral.toml`, `nK/log`, and `nK/data` or `nK/disk/data`.
    pub dir: PathBuf,
    /// Whether the nodes have networks of their own.
    pub isolation: Isolation,
    /// What kind of disk the nodes have.
    pub disk: Disk,
    /// The storage engine of all nodes.
    pub engine: Engine,
    /// Whether the nodes' clocks can be moved.
    pub clocks: bool,
    /// How far the clock of every second node is always ahead, in milliseconds. This needs `clocks`.
    pub skew_ms: i64,
    /// Whether the nodes' network cables can delay and duplicate packets. That makes every packet a little
    /// slower.
    pub taps: bool,
    /// The round trips between the nodes' zones. `None` puts all nodes into one zone, without delays.
    pub regions: Option<Regions>,
    /// Whether the nodes have a cluster key, and require TLS and logins.
    pub secure: bool,
    /// The keyspace that the nodes serve to Redis clients, if any.
    pub redis: Option<&'static str>,
    /// Whether the nodes serve DynamoDB clients instead.
    pub dynamodb: bool,
    /// The number of partitions of the ring.
    pub partitions: u32,
    /// The seed for the random delays of packets.
    pub seed: u64,
    /// More sections for every node's configuration.
    pub config: String,
}

impl Options {
    /// Five nodes, in namespaces if this machine allows it, with plain disks, true clocks and plain cables.
    #[must_use]
    pub fn new(binary: PathBuf, dir: PathBuf) -> Options {
        let isolation = Isolation::probe().0;
        let disk = Disk::Plain;
        Options {
            binary,
            old_binary: None,
            nodes: 5,
            founders: None,
            keeps_founder: false,
            spares: 0,
            dir,
            isolation,
            disk,
            engine: Engine::Lsm,
            clocks: false,
            skew_ms: 0,
            taps: false,
            regions: None,
            secure: false,
            redis: None,
            dynamodb: false,
            partitions: 32,
            seed: 0,
            config: String::new(),
        }
    }
}

/// Whether the nodes have networks of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Each node has its own network and mount namespace. This needs root.
    Namespaces,
    /// All nodes share the loopback network, so only their processes can be disturbed.
    Loopback,
}

/// What kind of disk the nodes have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disk {
    /// A part of the run's directory.
    Plain,
    /// Each node has a file system in a file, which can lose power and become full. This needs root.
    Loop(Fs),
}

/// The setting `storage.engine` of the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Engine {
    /// The default of the server.
    Lsm,
    /// The alternative, which does not repair its own files.
    Sled,
}

impl Engine {
    /// The name in a configuration, and on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Engine::Lsm => "lsm",
            Engine::Sled => "sled",
        }
    }
}

impl Isolation {
    /// The best isolation that this machine allows, and a note for the reports if that is not
    /// [`Isolation::Namespaces`]. The machine is tested once per process.
    #[must_use]
    pub fn probe() -> (Isolation, Vec<String>) {
        static FOUND: OnceLock<Result<(), String>> = OnceLock::new();
        match FOUND.get_or_init(namespaces_work) {
            Ok(()) => (Isolation::Namespaces, Vec::new()),
            Err(why) => (
                Isolation::Loopback,
                vec![format!("network and disk faults: no namespaces, the nodes share loopback: {why}")],
            ),
        }
    }
}

/// Tries everything that a cluster in namespaces needs. Root in a container may be allowed only a part of it,
/// and a kernel may have been built without some features.
fn namespaces_work() -> Result<(), String> {
    if !rustix::process::geteuid().is_root() {
        return Err("not root".into());
    }
    let work = || -> Result<(), Error> {
        let hub = Machine::make()?;
        let machine = Machine::make()?;
        let other = machine.pid().to_string();
        let inside = |line: &[&str], input: &str| run_blocking(&hub.inside(line), input);
        inside(&["ip", "link", "add", "br0", "type", "bridge"], "")?;
        inside(&["ip", "link", "add", "port", "type", "veth", "peer", "name", "inner", "netns", &other], "")?;
        inside(&["ip", "link", "set", "port", "master", "br0"], "")?;
        let mut rules = Rules::default();
        rules.block("probe", vec![(0, 1)]);
        rules.lose("probe", 50, vec![(1, 0)]);
        inside(&["nft", "-f", "-"], &rules.script(0))?;
        network::try_to_enter(&hub)
    };
    work().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_is_said() {
        let (isolation, left_out) = Isolation::probe();
        assert_eq!(isolation == Isolation::Loopback, !left_out.is_empty());
    }
}
