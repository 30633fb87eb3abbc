//! The surroundings of a node, which are passed in: clocks, random numbers and the network.
//!
//! The simulator gives its nodes another [`Env`], in which the clock can jump, random numbers come from a
//! seed, the network can fail, and tasks take the place of threads.
//!
//! [`ClusterClock`] is the clock that a running node uses. `src/version/median.rs` describes how it follows
//! the clocks of the other nodes.

use std::any::Any;
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle};

use super::datadir::{DataDirError, LevelMark};
use super::files::raise_limit;
use super::progress::Progress;
pub use crate::clock::{Clock, SystemClock};
use crate::net::delay::{DelayedNetwork, PeerDelay};
use crate::net::tls::Tls;
use crate::net::tls::network::SecureNetwork;
use crate::net::transport::{Network, TcpNetwork};
use crate::quorum::distance;
use crate::ring::release::ReleaseLevel;
use crate::storage::disk::EngineKind;
use crate::telemetry::audit::Audit;
use crate::types::ids::{NodeId, Nonce};
use crate::types::time::{Mono, WallMs, WallRange};
use crate::version::median::{Clocks, Median};

/// A clock whose wall time stays near the median of this node's clock and those of the other nodes.
pub struct ClusterClock {
    own: Arc<dyn Clock>,
    others: Mutex<Median>,
}

impl ClusterClock {
    /// A clock that shows the time of `own`, as far as `median` believes it.
    pub fn new(own: Arc<dyn Clock>, median: Median) -> ClusterClock {
        ClusterClock { own, others: Mutex::new(median) }
    }

    /// What this node reports to the others about its clocks.
    pub fn told(&self) -> Clocks {
        let wall = self.own.wall();
        let up = self.own.mono();
        let mut others = self.others.lock();
        let believed = others.read(wall, up).believed;
        Clocks { wall, believed, up, knows_time: others.knows_time() }
    }

    /// Notes whether the cluster has no other node.
    pub fn set_only_node(&self, is_only_node: bool) {
        self.others.lock().set_only_node(is_only_node);
    }

    /// Notes what another node reports about its clocks. Returns what that node's monotonic clock shows now.
    pub fn heard(&self, from: NodeId, clocks: Clocks) -> Mono {
        let at = self.own.mono();
        let mut others = self.others.lock();
        others.heard(from, clocks, at);
        others.up(from, at).unwrap_or(clocks.up).max(clocks.up)
    }

    /// Notes that another node has a new connection. It may be a new process, which has a new monotonic
    /// clock.
    pub fn renew(&self, from: NodeId) {
        self.others.lock().renew(from);
    }

    /// Notes the clocks with which a process of another node has answered a greeting.
    pub fn welcomed(&self, from: NodeId, process: Nonce, clocks: Clocks) {
        let at = self.own.mono();
        let mut others = self.others.lock();
        others.meet(from, process);
        others.heard(from, clocks, at);
    }

    /// Notes that the link to another node has broken. Its clock counts again with its next message.
    pub fn lose(&self, from: NodeId) {
        self.others.lock().lose(from);
    }

    /// How far this node's own wall clock is ahead of the time that the node uses, in milliseconds. It is
    /// negative if the clock is behind.
    pub fn error_ms(&self) -> i64 {
        let signed = |wall: WallMs| i64::try_from(wall.0).unwrap_or(i64::MAX);
        let Clocks { wall, believed, .. } = self.told();
        signed(wall).saturating_sub(signed(believed))
    }
}

impl Clock for ClusterClock {
    fn mono(&self) -> Mono {
        self.own.mono()
    }

    fn wall(&self) -> WallMs {
        self.wall_range().believed
    }

    fn wall_range(&self) -> WallRange {
        let wall = self.own.wall();
        let up = self.own.mono();
        self.others.lock().read(wall, up)
    }
}

/// Where slow work is done, such as that of the commit thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitMode {
    /// On a thread of its own, so that a sync never blocks the async runtime.
    Thread,
    /// In a task. This is deterministic, and made for the simulator, whose storage never blocks.
    Inline,
}

impl CommitMode {
    /// Runs work that may take long, without blocking the async runtime: on another thread, or directly in a
    /// simulation. Returns `None` if the work panicked.
    pub async fn run_apart<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        match self {
            CommitMode::Thread => in_background(work).await.ok(),
            CommitMode::Inline => Some(work()),
        }
    }
}

/// Runs work of a background job on another thread, which has a lower priority. So when the processors are busy, the
/// requests of clients come first.
pub async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let result = spawn_lowered(Box::new(|| Box::new(work()))).await?;
    Ok(*result.downcast().expect("the box has what `work` has returned"))
}

/// The types are erased, so that the runtime's code for a task is compiled once and not for each job.
fn spawn_lowered(work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>) -> JoinHandle<Box<dyn Any + Send>> {
    /// Such a thread gets a third of the time that another one gets. It must not starve, because it holds locks at times.
    const NICENESS: i32 = 5;
    thread_local! {
        static IS_LOWERED: Cell<bool> = const { Cell::new(false) };
    }
    tokio::task::spawn_blocking(move || {
        // Only on Linux does each thread have a priority of its own. If it can't be changed, the work is done all the same.
        if cfg!(target_os = "linux") && !IS_LOWERED.replace(true) {
            let _ = rustix::process::nice(NICENESS);
            // The runtime gives all its threads one name, so a profile could not tell them apart.
            #[cfg(target_os = "linux")]
            let _ = rustix::thread::set_name(c"background");
        }
        work()
    })
}

/// The surroundings of a node.
#[derive(Clone)]
pub struct Env {
    /// The clocks.
    pub clock: Arc<dyn Clock>,
    /// The network.
    pub network: Arc<dyn Network>,
    /// Where slow work is done.
    pub commit: CommitMode,
    /// How many files the process may have open.
    pub files: u64,
    /// A node with a shorter round trip has no distance (`src/quorum/distance.rs`).
    pub near: Duration,
    /// The keys and certificates of the node, if it has a cluster key. `network` uses them too.
    pub tls: Option<Arc<Tls>>,
    /// The audit log. That of a simulated node writes nothing.
    pub audit: Arc<Audit>,
    /// Publishes the progress of the node's start, which `serve` passes on to systemd. Simulations have no receiver.
    pub progress: watch::Sender<Progress>,
    /// That of the data directory, once it is open. Simulated nodes have none.
    pub engine: Option<EngineKind>,
    /// Says which releases can read the data directory. Simulated nodes have none.
    mark: Option<LevelMark>,
    rng: Arc<Mutex<StdRng>>,
}

impl Env {
    /// Surroundings with these parts, without a limit of open files, and with random numbers from `seed`.
    pub fn new(clock: Arc<dyn Clock>, network: Arc<dyn Network>, commit: CommitMode, seed: u64) -> Env {
        let rng = Arc::new(Mutex::new(StdRng::seed_from_u64(seed)));
        Env {
            clock,
            network,
            commit,
            files: u64::MAX,
            near: distance::NEAR,
            tls: None,
            audit: Arc::default(),
            progress: watch::Sender::default(),
            engine: None,
            mark: None,
            rng,
        }
    }

    /// The same surroundings with another clock.
    pub fn with_clock(self, clock: Arc<dyn Clock>) -> Env {
        Env { clock, ..self }
    }

    /// The same surroundings, in which these peers seem far away.
    pub fn with_delays(self, delays: &[PeerDelay]) -> Env {
        Env { network: Arc::new(DelayedNetwork { direct: self.network, delays: delays.into() }), ..self }
    }

    /// The same surroundings, in which all that goes to other nodes is encrypted.
    pub fn with_tls(self, tls: Arc<Tls>) -> Env {
        let network = Arc::new(SecureNetwork { plain: self.network, tls: tls.clone() });
        Env { network, tls: Some(tls), ..self }
    }

    /// The same surroundings for a node with this data directory.
    pub fn with_mark(self, mark: LevelMark) -> Env {
        Env { mark: Some(mark), ..self }
    }

    /// Must be called before something is stored that only releases of this level can read. Then older releases refuse
    /// the data directory.
    pub async fn raise_level(&self, level: ReleaseLevel) -> Result<(), DataDirError> {
        let Some(mark) = self.mark.clone() else { return Ok(()) };
        let path = mark.path();
        let raised = self.commit.run_apart(move || mark.raise(level)).await;
        let lost =
            || DataDirError::Io { path, error: std::io::Error::other("the thread that writes has panicked") };
        raised.ok_or_else(lost)?
    }

    /// The clocks, random numbers and network of the operating system. This also raises the process's limit
    /// of open files as far as the system allows.
    pub fn system() -> Env {
        let seed = rand::random();
        let env = Env::new(Arc::new(SystemClock::default()), Arc::new(TcpNetwork), CommitMode::Thread, seed);
        Env { files: raise_limit(), ..env }
    }

    /// Publishes the progress of the node's start. Receivers are woken only if it has changed.
    pub fn tell(&self, now: Progress) {
        self.progress.send_if_modified(|before| std::mem::replace(before, now) != *before);
    }

    /// A random number.
    pub fn random(&self) -> u64 {
        self.rng.lock().random()
    }
}
