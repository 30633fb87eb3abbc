//! Everything that can be done to the nodes of a running cluster.

use std::path::PathBuf;
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::tracer::Tracer;
use super::{Cluster, Node, Output, READY_WITHIN, ports};
use crate::system::Error;
use crate::system::command::blocking;

/// How often this code checks whether a node has ended or is ready.
const POLL: Duration = Duration::from_millis(20);
/// How often the offset of a wrong clock is set anew.
const CLOCK_TICK: Duration = Duration::from_millis(20);
/// The system calls that write data through to the disk.
pub const SYNCS: &str = "fsync,fdatasync,sync_file_range,msync";

impl Cluster {
    /// The members that are running and not paused.
    #[must_use]
    pub fn active(&self) -> Vec<usize> {
        let is_active = |at: &usize| self.nodes[*at].is_running() && !self.nodes[*at].paused;
        self.members().into_iter().filter(is_active).collect()
    }

    /// The names of these nodes.
    #[must_use]
    pub fn names_of(&self, nodes: &[usize]) -> Vec<String> {
        nodes.iter().filter_map(|at| Some(self.nodes.get(*at)?.name.clone())).collect()
    }

    /// Sends SIGKILL to a node, and returns when its process has ended.
    pub async fn kill(&mut self, node: usize) {
        self.kill_many(&[node]).await;
    }

    /// Sends SIGKILL to several nodes at the same time, and returns when their processes have ended.
    pub async fn kill_many(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|at| self.note_death(*at));
        nodes.iter().for_each(|at| self.nodes[*at].signal(Signal::KILL));
        for at in nodes {
            // This waits for the process to end, which takes a millisecond or two.
            self.nodes[*at].kill();
            tokio::task::yield_now().await;
        }
    }

    /// Sends SIGTERM to a node, and SIGKILL if it has not ended after `within`.
    pub async fn terminate(&mut self, node: usize, within: Duration) {
        self.note_death(node);
        self.nodes[node].signal(Signal::TERM);
        let end = Instant::now() + within;
        while self.nodes[node].is_running() && Instant::now() < end {
            sleep(POLL).await;
        }
        self.nodes[node].kill();
    }

    /// Starts a node, unless it is running or no longer belongs to the cluster. If the node's disk is not mounted, it is mounted first. This does
    /// not wait until the node is ready.
    ///
    /// # Errors
    ///
    /// The node can't be started, or its disk can't be mounted.
    pub async fn start_node(&mut self, node: usize) -> Result<(), Error> {
        if self.nodes[node].is_running() || !self.is_member(node) {
            return Ok(());
        }
        self.note_death(node);
        self.membership.come_back(node);
        self.nodes[node].kill();
        let old_binary = self.options.old_binary.as_ref().filter(|_| !self.nodes[node].has_run);
        let binary = old_binary.unwrap_or(&self.options.binary).clone();
        if let Some(disk) = self.nodes[node].disk.clone() {
            blocking(move || disk.mount()).await?;
        }
        self.nodes[node].start(&binary, self.secrets.is_none())
    }

    /// Kills a node and starts it again with another stderr. The next start gives it the log file again.
    ///
    /// # Errors
    ///
    /// The node can't be started.
    pub async fn restart_with(&mut self, node: usize, output: Output) -> Result<(), Error> {
        self.kill(node).await;
        self.nodes[node].output = output;
        self.start_node(node).await
    }

    /// Stops a node's process with SIGSTOP.
    pub fn pause(&mut self, node: usize) {
        self.nodes[node].signal(Signal::STOP);
        self.nodes[node].paused = self.nodes[node].is_running();
    }

    /// Lets a paused node continue, with SIGCONT.
    pub fn resume(&mut self, node: usize) {
        self.nodes[node].signal(Signal::CONT);
        self.nodes[node].paused = false;
    }

    /// Cuts the power of several machines at the same moment: all data that was not synced is lost. The
    /// machines stay off until their nodes are started.
    ///
    /// # Errors
    ///
    /// A node has no disk of its own, or the power can't be cut.
    pub async fn cut_power(&mut self, nodes: &[usize]) -> Result<(), Error> {
        nodes.iter().for_each(|at| self.note_death(*at));
        // The processes are stopped before their disks fail. In a real power cut the processes end too, so
        // they never see an I/O error.
        nodes.iter().for_each(|at| self.nodes[*at].signal(Signal::STOP));
        let disks: Option<Vec<_>> = nodes.iter().map(|at| self.nodes[*at].disk.clone()).collect();
        let disks = disks.ok_or_else(|| Error::Unable("a power cut needs a disk for each node".into()))?;
        let mounted = disks.clone();
        let cut =
            blocking(move || mounted.iter().filter(|disk| disk.is_mounted()).try_for_each(|d| d.cut())).await;
        nodes.iter().for_each(|at| self.nodes[*at].signal(Signal::KILL));
        nodes.iter().for_each(|at| self.nodes[*at].kill());
        cut?;
        blocking(move || disks.iter().try_for_each(|disk| disk.unmount())).await
    }

    /// Makes the syncs of a node fail or take long. `injection` is what `strace` is to do to the system
    /// calls.
    ///
    /// # Errors
    ///
    /// The node is not running, is traced already, or can't be traced.
    pub async fn tamper(&mut self, node: usize, injection: String) -> Result<(), Error> {
        let Node { name, dir, tracer, .. } = &self.nodes[node];
        let pid = self.nodes[node].pid().filter(|_| self.nodes[node].is_running());
        let Some(pid) = pid else { return Err(Error::Unable(format!("{name} is not running"))) };
        if tracer.is_some() {
            return Err(Error::Unable(format!("{name} is traced already")));
        }
        let output: PathBuf = dir.join("strace");
        let tracer = blocking(move || Tracer::attach(pid, SYNCS, &injection, output)).await?;
        self.nodes[node].tracer = Some(tracer);
        Ok(())
    }

    /// Ends what [`Cluster::tamper`] began. Returns how many system calls were changed.
    ///
    /// # Errors
    ///
    /// There are none today.
    pub async fn leave_alone(&mut self, node: usize) -> Result<u64, Error> {
        match self.nodes[node].tracer.take() {
            Some(tracer) => blocking(move || Ok(tracer.detach())).await,
            None => Ok(0),
        }
    }

    /// Notes that the node has a disk fault. Until it is started again it may end by itself without being
    /// reported as crashed.
    pub fn excuse(&mut self, node: usize, fault: &'static str) {
        self.nodes[node].disk_fault = Some(fault);
    }

    /// Sets a node's clock to `offset_ms` milliseconds ahead of the true time, or behind it if negative.
    ///
    /// # Errors
    ///
    /// The cluster was started without clocks that can be moved.
    pub fn set_clock(&self, node: usize, offset_ms: i64) -> Result<(), Error> {
        match &self.nodes[node].clock {
            Some(clock) => clock.set(offset_ms),
            None => Err(Error::Unable("the cluster was started without clocks that can be moved".into())),
        }
    }

    /// Makes the clocks of these nodes wrong until [`Cluster::true_clocks`] is called. `offset` is called
    /// every few milliseconds with the time that has passed, and returns how many milliseconds the clocks
    /// must be ahead.
    ///
    /// # Errors
    ///
    /// The cluster was started without clocks that can be moved.
    pub async fn wrong_clocks(
        &mut self,
        nodes: &[usize],
        offset: impl Fn(Duration) -> i64 + Send + 'static,
    ) -> Result<(), Error> {
        self.true_clocks().await?;
        for at in nodes {
            self.set_clock(*at, offset(Duration::ZERO))?;
        }
        let clocks: Vec<_> = nodes.iter().filter_map(|at| self.nodes[*at].clock.clone()).collect();
        let began = Instant::now();
        self.mover = Some(tokio::spawn(async move {
            loop {
                sleep(CLOCK_TICK).await;
                // If one change fails, the next one corrects it.
                clocks.iter().for_each(|clock| drop(clock.set(offset(began.elapsed()))));
            }
        }));
        Ok(())
    }

    /// Sets all clocks to the true time.
    ///
    /// # Errors
    ///
    /// A clock's file can't be written.
    pub async fn true_clocks(&mut self) -> Result<(), Error> {
        if let Some(mover) = self.mover.take() {
            mover.abort();
            // The task must have ended before the clocks are set. Otherwise it could make them wrong once
            // more.
            let _ = mover.await;
        }
        self.nodes.iter().filter_map(|node| node.clock.as_ref()).try_for_each(|clock| clock.set(0))
    }

    /// Fills a node's disk. Returns how many bytes that took.
    ///
    /// # Errors
    ///
    /// The node has no disk of its own, or its disk is not mounted.
    pub async fn fill_disk(&mut self, node: usize) -> Result<u64, Error> {
        let disk = self.nodes[node].disk.clone();
        let disk = disk.ok_or_else(|| Error::Unable("a full disk needs a disk for each node".into()))?;
        blocking(move || disk.fill()).await
    }

    /// Makes space on a node's disk again. If the disk is not mounted, it is mounted first.
    ///
    /// # Errors
    ///
    /// The disk can't be mounted, or the file that fills it can't be removed.
    pub async fn free_disk(&mut self, node: usize) -> Result<(), Error> {
        match self.nodes[node].disk.clone() {
            Some(disk) => blocking(move || disk.mount().and_then(|()| disk.free())).await,
            None => Ok(()),
        }
    }

    /// Asks `/readyz` of these nodes once. Returns an error for each one that is not ready.
    pub async fn unready(&self, nodes: &[usize]) -> Vec<Error> {
        let mut unready = Vec::new();
        for node in nodes.iter().map(|at| &self.nodes[*at]) {
            if let Err(why) = ports::ready(node.http).await {
                unready.push(Error::NotReady { node: node.name.clone(), why });
            }
        }
        unready
    }

    /// Waits until all members are ready.
    ///
    /// # Errors
    ///
    /// A node is not ready in time, or has ended.
    pub async fn wait_ready(&self, within: Duration) -> Result<(), Error> {
        let end = Instant::now() + within;
        for (at, node) in self.nodes.iter().enumerate() {
            // A node may leave the cluster meanwhile.
            while self.is_member(at)
                && let Err(why) = ports::ready(node.http).await
            {
                let late = Instant::now() > end;
                if late || !node.is_running() && !node.leaves {
                    let why = if late { why } else { format!("it has ended; see {}", node.log().display()) };
                    return Err(Error::NotReady { node: node.name.clone(), why });
                }
                sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// Waits until `status` of each member has an answer from all others.
    ///
    /// # Errors
    ///
    /// A member does not reach another one in time.
    pub async fn wait_linked(&self, within: Duration) -> Result<(), Error> {
        let end = Instant::now() + within;
        for at in self.members() {
            while !self
                .operator()
                .status(at)
                .await
                .is_ok_and(|status| status.nodes.iter().all(|node| node.finished.is_some()))
            {
                if Instant::now() > end {
                    return Err(Error::Unable(format!("{} does not reach all members", self.nodes[at].name)));
                }
                sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// Repairs the network, the clocks, the disks and the processes. Returns when all members are ready. Nodes
    /// whose disks failed are restarted, because a node may stop trusting such a disk.
    ///
    /// # Errors
    ///
    /// Something can't be repaired.
    pub async fn heal_all(&mut self) -> Result<(), Error> {
        if let Some(network) = &mut self.network {
            network.heal().await?;
        }
        self.true_clocks().await?;
        self.targets.set_only(None);
        for at in 0..self.len() {
            self.leave_alone(at).await?;
            self.free_disk(at).await?;
            self.resume(at);
            if self.nodes[at].disk_fault.is_some() {
                self.kill(at).await;
            }
            self.start_node(at).await?;
        }
        self.wait_ready(READY_WITHIN).await
    }

    /// If the node has ended by itself, this adds it to the list of such nodes. It must be called before the
    /// node is killed or started again, because afterwards the node's state no longer shows it.
    fn note_death(&mut self, at: usize) {
        if !self.has_crashed(at) {
            return;
        }
        let node = &self.nodes[at];
        match node.disk_fault {
            Some(fault) => self.excused.push(format!("{} ended by itself ({fault})", node.name)),
            None => self.deaths.push(format!("{} ended by itself", node.name)),
        }
    }
}
