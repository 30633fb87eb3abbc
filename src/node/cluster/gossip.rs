//! Runs the gossip protocol, in one task. The task passes datagrams and time to the membership machine, and
//! carries out its effects.
//!
//! All decisions are made in [`crate::gossip::membership`], which is pure. This file has only the socket, the
//! clock, the lookup of names, and the log. The other parts of the node read a snapshot of the members, so
//! they never wait for this task.
//!
//! Invariants:
//! 1. After each step that changed something, a new snapshot is published. Snapshots are published in order.
//! 2. The task waits only for its inputs and the socket. In particular, a slow lookup of a name never delays
//!    a probe.
//! 3. Invalid datagrams can't flood the log. They are counted, and the counts are logged with longer and
//!    longer pauses while this lasts.
//!
//! When the last [`GossipHandle`] is dropped, the task ends without telling the other nodes, as in a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};
use tracing::{debug, info, warn};

use super::speaker::{Command, Speaker, Told, can_send, look_up, own_address};
use crate::gossip::digest::NodeReport;
use crate::gossip::identity::Identity;
use crate::gossip::membership::{Effect, Event, Liveness, Membership, Peer};
use crate::gossip::packet::Drops;
use crate::machine::Machine;
use crate::net::transport::{BoxFuture, Datagrams, Network};
use crate::node::host::env::Clock;
use crate::node::host::log_pace::LogPace;
use crate::ring::disks::{Claim, Rank};
use crate::ring::layout::ClusterMap;
use crate::types::error::Invalid;
use crate::types::ids::{DiskId, NodeId};
use crate::types::limits;
use crate::types::time::Mono;

/// The most commands that wait for the task.
const COMMANDS: usize = 64;
/// The pause after an error of the socket, so that a broken socket does not keep the task busy.
const SOCKET_PAUSE: Duration = Duration::from_millis(50);

/// Whether this process takes part in gossip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It takes part.
    Active,
    /// It has told the other nodes that it leaves.
    Left,
    /// Another live process with the same node id prevails. So this one must not serve.
    Duplicate(Identity),
    /// It can't take part any more: it can't get a new identity, or its task has ended.
    Defunct,
}

/// A snapshot of all members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Members {
    /// The identity of this node.
    pub own: Identity,
    /// Whether this process takes part in gossip.
    pub standing: Standing,
    /// The other nodes by their ids.
    pub peers: BTreeMap<NodeId, Peer>,
    /// Since when no other node is alive.
    pub alone_since: Option<Mono>,
    /// The number of dropped datagrams by reason, at the time of this snapshot.
    pub drops: Drops,
}

impl Members {
    /// The snapshot before anything is known about the other nodes.
    fn alone(own: Identity) -> Members {
        let peers = BTreeMap::new();
        let drops = Drops::new();
        Members { own, standing: Standing::Active, peers, alone_since: None, drops }
    }

    /// Whether `node` is probably reachable: it is this node, or it is alive or only suspected to be dead.
    pub fn is_live(&self, node: NodeId) -> bool {
        node == self.own.node || self.peers.get(&node).is_some_and(|p| p.liveness.is_live())
    }

    /// Whether `node` is alive, as far as is known. This node itself always is.
    pub fn liveness(&self, node: NodeId) -> Option<Liveness> {
        if node == self.own.node {
            return Some(Liveness::Alive);
        }
        self.peers.get(&node).map(|p| p.liveness)
    }
}

/// A handle to the gossip task.
#[derive(Clone)]
pub struct GossipHandle {
    members: watch::Receiver<Arc<Members>>,
    report: watch::Sender<Option<NodeReport>>,
    commands: mpsc::Sender<Command>,
}

impl GossipHandle {
    /// The current members.
    pub fn members(&self) -> Arc<Members> {
        self.members.borrow().clone()
    }

    /// The current members. The receiver sees each change.
    pub fn watch(&self) -> watch::Receiver<Arc<Members>> {
        self.members.clone()
    }

    /// Sets the report that this node gives about itself. If several are set quickly, only the last one is
    /// sent. Refuses texts that are too long.
    pub fn publish(&self, report: NodeReport) -> Result<(), Invalid> {
        report.validate()?;
        self.report.send_replace(Some(report));
        Ok(())
    }

    /// Forgets a member that was removed from the cluster. If too many commands wait for the task, this one
    /// is dropped. The caller must check the members later, and repeat it if necessary.
    pub fn forget(&self, node: NodeId) {
        let _ = self.commands.try_send(Command::Forget(node));
    }

    /// Sets the addresses at which this node looks for the others, as `host:port`.
    pub async fn look_at(&self, addresses: Vec<String>) {
        // If the task has ended, the node stops.
        let _ = self.commands.send(Command::LookAt(addresses)).await;
    }

    /// Sets the nodes to which this one has a link.
    pub async fn note_linked(&self, nodes: BTreeSet<NodeId>) {
        let _ = self.commands.send(Command::Linked(nodes)).await;
    }

    /// Tells the other nodes that this one leaves. Returns when that is sent, or when the task has ended.
    pub async fn leave(&self) {
        let (done, wait) = oneshot::channel();
        if self.commands.send(Command::Leave(done)).await.is_ok() {
            let _ = wait.await;
        }
    }
}

/// Binds the address `bind`, and starts to gossip as `speaker` as soon as its name can be looked up. `seeds`
/// are addresses as `host:port`, whose names are looked up at each attempt. `seed` is the seed of the random
/// numbers. Returns a handle, and the task that the caller must run.
pub async fn start(
    network: Arc<dyn Network>,
    clock: Arc<dyn Clock>,
    seed: u64,
    speaker: Speaker,
    map: watch::Receiver<Arc<ClusterMap>>,
    bind: SocketAddr,
    seeds: Vec<String>,
) -> io::Result<(GossipHandle, impl Future<Output = ()> + Send + 'static)> {
    let found = match speaker.identity(&network, bind).await {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Err(error),
        found => found,
    };
    let socket = network.bind(bind).await?;
    let own = Identity::new(speaker.node, bind, speaker.nonce, speaker.generation);
    let (members_out, members) = watch::channel(Arc::new(Members::alone(own)));
    let (report, reports) = watch::channel(None);
    let (commands, mut orders) = mpsc::channel(COMMANDS);
    let driver = async move {
        let mut told = Told { seeds, linked: BTreeSet::new() };
        let identity = match found {
            Ok(identity) => Some(identity),
            Err(error) => {
                speaker.wait_for_identity(&network, bind, &*clock, error, &mut orders, &mut told).await
            }
        };
        // The node stops before any other node knows it.
        let Some(identity) = identity else { return std::future::pending().await };
        let cluster = map.borrow().cluster;
        let machine = Membership::new(identity, cluster, StdRng::seed_from_u64(seed));
        members_out.send_replace(Arc::new(snapshot(&machine, Standing::Active)));
        let mut driver = Driver {
            machine,
            map,
            clock,
            socket,
            bind,
            network,
            own_name: speaker.advertised,
            own_lookup: None,
            seeds: told.seeds.into_iter().map(|name| (name, Vec::new())).collect(),
            members: members_out,
            standing: Standing::Active,
            alarm: None,
            lookup: None,
            dropped: Drops::new(),
            failed_sends: 0,
            losses: LogPace::default(),
            silence: LogPace::default(),
        };
        driver.step(Event::Linked(told.linked)).await;
        driver.run(reports, orders, speaker.disk, speaker.rank).await;
    };
    Ok((GossipHandle { members, report, commands }, driver))
}

fn snapshot(machine: &Membership, standing: Standing) -> Members {
    Members {
        own: *machine.identity(),
        standing,
        peers: machine.members().clone(),
        alone_since: machine.alone_since(),
        drops: machine.drops().clone(),
    }
}

struct Driver {
    machine: Membership,
    /// It has the names of the members, for the log.
    map: watch::Receiver<Arc<ClusterMap>>,
    clock: Arc<dyn Clock>,
    socket: Arc<dyn Datagrams>,
    bind: SocketAddr,
    network: Arc<dyn Network>,
    own_name: String,
    own_lookup: Option<BoxFuture<'static, io::Result<Vec<SocketAddr>>>>,
    /// The names of the seeds, and the last known addresses of each. A seed may listen on any one of them.
    seeds: Vec<(String, Vec<SocketAddr>)>,
    members: watch::Sender<Arc<Members>>,
    standing: Standing,
    alarm: Option<Mono>,
    lookup: Option<BoxFuture<'static, Vec<io::Result<Vec<SocketAddr>>>>>,
    dropped: Drops,
    failed_sends: u64,
    /// Limits how often lost datagrams are logged.
    losses: LogPace,
    /// Limits how often the log says that no other node answers.
    silence: LogPace,
}

impl Driver {
    async fn run(
        mut self,
        mut reports: watch::Receiver<Option<NodeReport>>,
        mut orders: mpsc::Receiver<Command>,
        disk: DiskId,
        mut ranks: watch::Receiver<Option<Rank>>,
    ) {
        ranks.mark_changed();
        let mut buffer = vec![0; limits::GOSSIP_PACKET_BYTES + 1];
        let socket = self.socket.clone();
        self.step(Event::Start { seeds: Vec::new() }).await;
        while self.standing == Standing::Active {
            let alarm = self.alarm.map(|at| self.instant(at));
            tokio::select! {
                biased;
                order = orders.recv() => match order {
                    Some(Command::Forget(node)) => self.step(Event::Forget(node)).await,
                    Some(Command::Linked(nodes)) => self.step(Event::Linked(nodes)).await,
                    Some(Command::LookAt(names)) => {
                        self.lookup = None;
                        self.seeds = names.into_iter().map(|name| (name, Vec::new())).collect();
                        self.look_up();
                    }
                    Some(Command::Leave(done)) => {
                        self.step(Event::Leave).await;
                        // The caller may have stopped waiting.
                        let _ = done.send(());
                    }
                    None => break,
                },
                Ok(()) = ranks.changed() => {
                    let rank = *ranks.borrow_and_update();
                    let floor = self.map.borrow().floor(self.machine.identity().node);
                    self.step(Event::Claim(Claim::new(disk, rank, floor))).await;
                }
                Ok(()) = reports.changed() => {
                    let report = reports.borrow_and_update().clone();
                    if let Some(report) = report {
                        self.step(Event::Publish(report)).await;
                    }
                }
                () = sleep_until(alarm.unwrap_or_else(Instant::now)), if alarm.is_some() => {
                    self.alarm = None;
                    self.step(Event::Timer).await;
                }
                found = finished(&mut self.lookup) => self.take_seeds(found).await,
                found = finished(&mut self.own_lookup) => {
                    let in_use = Some(self.machine.identity().address);
                    if let Some(address) = own_address(self.bind, in_use, found.unwrap_or_default()) {
                        self.step(Event::OwnAddress(address)).await;
                    }
                }
                received = socket.receive_from(&mut buffer) => match received {
                    Ok((length, from)) => {
                        let bytes = buffer[..length].to_vec();
                        self.step(Event::Packet { from, bytes }).await;
                    }
                    Err(error) => {
                        debug!(%error, "gossip: the socket failed");
                        tokio::time::sleep(SOCKET_PAUSE).await;
                    }
                },
            }
        }
    }

    /// Converts a time of the node's clock to one of tokio's clock.
    fn instant(&self, at: Mono) -> Instant {
        Instant::now() + Duration::from_micros(at.micros_since(self.clock.mono()))
    }

    /// Passes an event to the machine, and carries out its effects.
    async fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.machine.step(self.clock.mono(), event, &mut effects);
        let mut changed = false;
        for effect in effects {
            match effect {
                Effect::Send { to, bytes } => {
                    if let Err(error) = self.socket.send_to(&bytes, to).await {
                        debug!(%to, %error, "gossip: a datagram was not sent");
                        self.failed_sends += 1;
                    }
                }
                Effect::Arm { at } => self.alarm = Some(at),
                Effect::Resolve => {
                    self.own_lookup.get_or_insert_with(|| look_up(&self.network, &self.own_name));
                    self.look_up();
                }
                Effect::Dropped { reason, .. } => *self.dropped.entry(reason).or_insert(0) += 1,
                news => changed |= self.tell(news),
            }
        }
        if changed {
            self.members.send_replace(Arc::new(snapshot(&self.machine, self.standing)));
        }
        self.log_losses();
    }

    /// Logs an effect that is news. Returns whether the members or the standing of this node have changed.
    fn tell(&mut self, effect: Effect) -> bool {
        match effect {
            Effect::Changed(event) => {
                let node = event.node;
                let address = event.identity.address;
                let name = self.map.borrow().name_of(node);
                let now = event.liveness.name();
                let was = event.before.map_or("unknown", |(_, liveness)| liveness.name());
                info!(%name, %node, %address, %now, %was, "gossip: member changed");
            }
            Effect::State(_) => {}
            Effect::Rejoined(identity) => {
                warn!(
                    bump = identity.bump,
                    "gossip: the other nodes believed that this node was dead; it is back"
                );
            }
            Effect::Moved(identity) => {
                info!(name = %self.own_name, address = %identity.address, "gossip: this node's name has a new address");
            }
            Effect::SeedsSilent { since } => {
                let now = self.clock.mono();
                if !self.silence.is_due(now) {
                    return false;
                }
                let seconds = now.micros_since(since) / 1_000_000;
                let seeds: Vec<&str> = self.seeds.iter().map(|(name, _)| name.as_str()).collect();
                warn!(seconds, ?seeds, "gossip: no seed and no member answers; this node tries again");
                return false;
            }
            Effect::Rival(rival) => {
                warn!(address = %rival.address, "gossip: another process with this node id was told to stop");
                return false;
            }
            Effect::Duplicate(elder) => {
                warn!(address = %elder.address, "gossip: another process has this node id; this one stops");
                self.standing = Standing::Duplicate(elder);
            }
            Effect::Refused(problem) => {
                warn!(%problem, "gossip: the report of this node can't be sent");
                return false;
            }
            Effect::Left => self.standing = Standing::Left,
            Effect::Defunct => self.standing = Standing::Defunct,
            Effect::Send { .. } | Effect::Arm { .. } | Effect::Resolve | Effect::Dropped { .. } => {
                return false;
            }
        }
        true
    }

    /// Begins to look up the names of all seeds, unless a lookup is in progress.
    fn look_up(&mut self) {
        if self.lookup.is_some() || self.seeds.is_empty() {
            return;
        }
        let mut pending: Vec<_> = self.seeds.iter().map(|(name, _)| look_up(&self.network, name)).collect();
        let mut found: Vec<Option<io::Result<Vec<SocketAddr>>>> = pending.iter().map(|_| None).collect();
        self.lookup = Some(Box::pin(poll_fn(move |cx| {
            for (lookup, slot) in pending.iter_mut().zip(&mut found) {
                if slot.is_none()
                    && let Poll::Ready(address) = lookup.as_mut().poll(cx)
                {
                    *slot = Some(address);
                }
            }
            if found.iter().any(Option::is_none) {
                return Poll::Pending;
            }
            Poll::Ready(found.drain(..).flatten().collect())
        })));
    }

    async fn take_seeds(&mut self, found: Vec<io::Result<Vec<SocketAddr>>>) {
        for ((name, addresses), result) in self.seeds.iter_mut().zip(found) {
            match result {
                Ok(new) => *addresses = new,
                Err(error) => debug!(%name, %error, "gossip: a seed's name can't be looked up"),
            }
        }
        let addresses = self.seeds.iter().flat_map(|(_, addresses)| addresses).copied();
        let addresses = addresses.filter(|to| can_send(self.bind, *to)).collect();
        self.step(Event::Seeds(addresses)).await;
    }

    fn log_losses(&mut self) {
        let lost = !self.dropped.is_empty() || self.failed_sends > 0;
        if !lost || !self.losses.is_due(self.clock.mono()) {
            return;
        }
        let reasons: Vec<String> = self.dropped.iter().map(|(reason, n)| format!("{reason}: {n}")).collect();
        warn!(dropped = reasons.join(", "), failed_sends = self.failed_sends, "gossip: datagrams were lost");
        self.dropped.clear();
        self.failed_sends = 0;
    }
}

/// Waits for the result of `future`. Waits forever if there is no future.
async fn finished<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    poll_fn(|cx| match future.as_mut().map(|f| f.as_mut().poll(cx)) {
        Some(Poll::Ready(value)) => {
            *future = None;
            Poll::Ready(value)
        }
        _ => Poll::Pending,
    })
    .await
}

#[cfg(test)]
#[path = "gossip_tests.rs"]
mod tests;
