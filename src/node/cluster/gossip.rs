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

use super::speaker::{Command, Speaker, can_send, look_up, own_address};
use crate::gossip::digest::NodeReport;
use crate::gossip::identity::Identity;
use crate::gossip::membership::{Effect, Event, Liveness, Membership, Peer};
use crate::gossip::packet::Drops;
use crate::machine::Machine;
use crate::net::transport::{BoxFuture, Datagrams, Network};
use crate::node::host::env::Clock;
use crate::node::host::log_pace::LogPace;
use crate::types::error::Invalid;
use crate::types::ids::{ClusterId, NodeId};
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
    /// An older process with the same node id is alive. So this one must not serve.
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
    cluster: ClusterId,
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
        let identity = match found {
            Ok(identity) => Some(identity),
            Err(error) => speaker.wait_for_identity(&network, bind, &*clock, error, &mut orders).await,
        };
        // The node stops before any other node knows it.
        let Some(identity) = identity else { return std::future::pending().await };
        let machine = Membership::new(identity, cluster, StdRng::seed_from_u64(seed));
        members_out.send_replace(Arc::new(snapshot(&machine, Standing::Active)));
        let driver = Driver {
            machine,
            clock,
            socket,
            bind,
            network,
            own_name: speaker.advertised,
            own_lookup: None,
            seeds: seeds.into_iter().map(|name| (name, Vec::new())).collect(),
            members: members_out,
            standing: Standing::Active,
            alarm: None,
            lookup: None,
            dropped: Drops::new(),
            failed_sends: 0,
            losses: LogPace::default(),
            silence: LogPace::default(),
        };
        driver.run(reports, orders).await;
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
    ) {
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
                let now = event.liveness;
                let was = event.before.map(|(_, liveness)| liveness);
                info!(%node, %address, ?now, ?was, "gossip: member changed");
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
                warn!(address = %rival.address, "gossip: a newer process with this node id was told to stop");
                return false;
            }
            Effect::Duplicate(elder) => {
                warn!(address = %elder.address, "gossip: an older process has this node id; this one stops");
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
mod tests {
    use std::net::Ipv6Addr;
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::time::timeout;

    use super::*;
    use crate::net::transport::{Connection, Listener, TcpNetwork};
    use crate::node::host::env::SystemClock;
    use crate::types::ids::Nonce;

    const PATIENCE: Duration = Duration::from_secs(20);

    /// The network of one node. It keeps its socket for the whole test, so that no other one can take the port.
    struct Loopback {
        socket: Arc<dyn Datagrams>,
        address: SocketAddr,
        lookups_of_own_name: AtomicU32,
    }

    /// This name stands for the node's own address, but its first lookup fails.
    const LATE_NAME: &str = "late:7401";
    /// So does this one, but its first lookup gives an address at which nobody listens.
    const STALE_NAME: &str = "stale:7401";

    async fn loopback() -> Arc<Loopback> {
        loop {
            let probe = std::net::UdpSocket::bind("127.0.0.1:0").expect("loopback");
            let address = probe.local_addr().expect("bound");
            drop(probe);
            // Another socket may have taken the port in between.
            if let Ok(socket) = TcpNetwork.bind(address).await {
                return Arc::new(Loopback { socket, address, lookups_of_own_name: AtomicU32::new(0) });
            }
        }
    }

    impl Network for Loopback {
        fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
            TcpNetwork.listen(at)
        }
        fn connect<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
            TcpNetwork.connect(to)
        }
        fn bind(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
            assert_eq!(at, self.address);
            Box::pin(async { Ok(self.socket.clone()) })
        }
        /// Each name has an IPv6 address first, on which no node listens.
        fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
            Box::pin(async move {
                let is_first = || self.lookups_of_own_name.fetch_add(1, Ordering::Relaxed) == 0;
                let address = match name {
                    LATE_NAME if is_first() => return Err(io::Error::other("no such name")),
                    STALE_NAME if is_first() => ([127, 0, 0, 2], self.address.port()).into(),
                    LATE_NAME | STALE_NAME => self.address,
                    _ => name.parse().map_err(io::Error::other)?,
                };
                Ok(vec![(Ipv6Addr::LOCALHOST, address.port()).into(), address])
            })
        }
    }

    fn speaker(node: u64, nonce: u64, advertised: String, generation: u64) -> Speaker {
        Speaker { node: NodeId(node), advertised, nonce: Nonce(nonce), generation }
    }

    async fn boot(node: u64, nonce: u64, network: &Arc<Loopback>, seeds: &[Arc<Loopback>]) -> GossipHandle {
        let at = network.address;
        let clock = Arc::new(SystemClock::default());
        let speaker = speaker(node, nonce, at.to_string(), clock.wall().0);
        let seeds = seeds.iter().map(|seed| seed.address.to_string()).collect();
        let started = start(network.clone(), clock, nonce, speaker, ClusterId(7), at, seeds).await;
        let (handle, driver) = started.expect("binds");
        tokio::spawn(driver);
        handle
    }

    async fn until(handle: &GossipHandle, what: &str, done: impl Fn(&Members) -> bool) -> Arc<Members> {
        let mut members = handle.watch();
        let found = timeout(PATIENCE, members.wait_for(|m| done(m))).await;
        match found {
            Ok(Ok(found)) => found.clone(),
            _ => panic!("not within {PATIENCE:?}: {what}; members are {:?}", handle.members()),
        }
    }

    fn live(members: &Members) -> usize {
        members.peers.values().filter(|p| p.liveness.is_live()).count()
    }

    #[tokio::test]
    async fn three_drivers_find_each_other_and_notice_who_goes() {
        let places = [loopback().await, loopback().await, loopback().await];
        let a = boot(1, 11, &places[0], &places[..1]).await;
        let b = boot(2, 12, &places[1], &places[..1]).await;
        let c = boot(3, 13, &places[2], &places[..1]).await;
        for handle in [&a, &b, &c] {
            until(handle, "two peers", |m| live(m) == 2).await;
        }
        assert!(a.members().alone_since.is_none());

        let report = NodeReport { client_address: "127.0.0.1:7400".into(), load: 5, ..NodeReport::default() };
        b.publish(report.clone()).expect("in bounds");
        let said = until(&c, "b's state", |m| m.peers[&NodeId(2)].last_state.is_some()).await;
        assert_eq!(said.peers[&NodeId(2)].last_state.as_ref().map(|s| &s.report), Some(&report));
        let long = NodeReport { client_address: "x".repeat(300), ..report };
        assert!(b.publish(long).is_err());

        c.leave().await;
        assert_eq!(c.members().standing, Standing::Left);
        until(&a, "c left", |m| m.liveness(NodeId(3)) == Some(Liveness::Left)).await;

        // A death is noticed only after seconds.
        if crate::effort::effort(true, false) {
            return;
        }
        drop(b);
        until(&a, "b down", |m| m.liveness(NodeId(2)) == Some(Liveness::Down)).await;
        let b = boot(2, 22, &places[1], &places[..1]).await;
        until(&a, "b back", |m| m.is_live(NodeId(2)) && m.peers[&NodeId(2)].identity.nonce == Nonce(22))
            .await;
        until(&b, "a seen", |m| m.is_live(NodeId(1))).await;
    }

    #[tokio::test]
    async fn a_node_waits_for_its_own_name_and_uses_the_addresses_that_fit_its_socket() {
        let places = [loopback().await, loopback().await];
        let a = boot(1, 11, &places[0], &[]).await;
        let at = places[1].address;
        let clock = Arc::new(SystemClock::default());
        let seeds = vec![places[0].address.to_string()];
        let late = speaker(2, 12, LATE_NAME.into(), 1);
        let started = start(places[1].clone(), clock, 2, late, ClusterId(7), at, seeds).await;
        let (b, driver) = started.expect("it waits");
        tokio::spawn(driver);
        assert_eq!((live(&b.members()), b.members().standing), (0, Standing::Active));
        let found = until(&a, "b joined", |m| m.is_live(NodeId(2))).await;
        assert_eq!(found.peers[&NodeId(2)].identity.address, at);
    }

    #[tokio::test]
    async fn a_node_whose_name_had_an_old_address_takes_the_new_one() {
        let places = [loopback().await, loopback().await];
        let a = boot(1, 11, &places[0], &[]).await;
        let at = places[1].address;
        let clock = Arc::new(SystemClock::default());
        let seeds = vec![places[0].address.to_string()];
        let stale = speaker(2, 12, STALE_NAME.into(), 1);
        let (b, driver) =
            start(places[1].clone(), clock, 2, stale, ClusterId(7), at, seeds).await.expect("binds");
        tokio::spawn(driver);
        until(&a, "b joined", |m| m.is_live(NodeId(2)) && m.peers[&NodeId(2)].identity.address == at).await;
        until(&b, "a seen", |m| m.is_live(NodeId(1)) && m.own.address == at).await;
    }

    #[tokio::test]
    async fn a_node_without_a_name_can_leave() {
        let clock = Arc::new(SystemClock::default());
        let network = loopback().await;
        let at = network.address;
        let late = speaker(2, 12, LATE_NAME.into(), 1);
        let (b, driver) =
            start(network, clock, 2, late, ClusterId(7), at, Vec::new()).await.expect("it waits");
        tokio::spawn(driver);
        timeout(PATIENCE, b.leave()).await.expect("it ends at once");
    }

    #[tokio::test]
    async fn a_second_process_of_a_live_node_is_refused() {
        let places = [loopback().await, loopback().await, loopback().await];
        let a = boot(1, 11, &places[0], &[]).await;
        let b = boot(2, 12, &places[1], &places[..1]).await;
        until(&b, "joined", |m| live(m) == 1).await;
        until(&a, "joined", |m| live(m) == 1).await;
        let twin = boot(2, 99, &places[2], &places[..1]).await;
        let found = until(&twin, "refused", |m| m.standing != Standing::Active).await;
        assert_eq!(found.standing, Standing::Duplicate(b.members().own));
        assert_eq!(b.members().standing, Standing::Active);
    }

    #[tokio::test]
    async fn an_address_that_nobody_can_reach_is_refused() {
        let nowhere: SocketAddr = "0.0.0.0:7401".parse().expect("an address");
        let speaker = speaker(1, 1, nowhere.to_string(), 1);
        let clock = Arc::new(SystemClock::default());
        let started = start(Arc::new(TcpNetwork), clock, 1, speaker, ClusterId(7), nowhere, Vec::new()).await;
        let problem = started.err().expect("refused").to_string();
        assert!(problem.contains("0.0.0.0:7401"), "{problem}");
    }
}
