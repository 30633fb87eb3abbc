//! Keeps one link to each other node of the cluster map, as long as the node runs.
//!
//! There is one task for each other node. It connects, greets the other node, and serves the link until it
//! breaks. Then it tries again after a short delay. The delay doubles with each failure, up to half a second,
//! and is short again after the link was up. If the other node connects to this one in the meantime, the task
//! tries at once. In a large cluster it tries less often while gossip calls the node dead. If the other node may be found at two addresses (`addresses.rs`), they are tried in turn.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tonic::transport::Channel;

use super::addresses::ListedAddresses;
use super::disks::KnownDisks;
pub use super::ends::{Contact, Me, Neighbour, OwnIncarnation};
use crate::feed::entry::JournalId;
use crate::node::host::env::{Clock as _, ClusterClock, CommitMode, Env};
use crate::node::host::tasks::Tasks;
use crate::node::store::Committer;
use crate::quorum::distance::Distances;
use crate::replica::refill::Refill;
use crate::ring::disks::{KnownDisk, Rank, Verdict};
use crate::ring::founding::Founder;
use crate::ring::layout::{ClusterMap, Member};
use crate::ring::release::{Disagreement, ReleaseLevel, Spoken, agree};
use crate::rpc::link::{self, Introduction, LinkError, PeerLink, Vigil};
use crate::rpc::messages::hello::{Hello, HelloRefusal, PeerClocks, Preamble, Release, Welcome};
use crate::telemetry::metrics::Metrics;
use crate::types::ids::{NodeId, Nonce};
use crate::types::time::Mono;
use crate::version::hlc::Stamp;
use crate::version::median::Clocks;

const RETRY_MIN: Duration = Duration::from_millis(25);
const RETRY_MAX: Duration = Duration::from_millis(500);

struct Peer {
    link: PeerLink,
    channel: Channel,
    /// The address to which this node connects.
    address: String,
}

/// What the links need.
pub struct LinksParts {
    /// What this node tells the others about itself.
    pub me: Me,
    /// The network and random numbers.
    pub env: Env,
    /// The clock that follows the other nodes.
    pub clock: Arc<ClusterClock>,
    /// The storage, which has the stored clock.
    pub committer: Committer,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// The cluster map.
    pub map: watch::Receiver<Arc<ClusterMap>>,
    /// The addresses in the configuration.
    pub listed: ListedAddresses,
    /// The state before any node has greeted this one.
    pub founder: Founder,
    /// Which trees of a lost disk are not refilled yet.
    pub refill: Arc<Refill>,
    /// The rank of this node's data directory, from its first admission on.
    pub rank: watch::Receiver<Option<Rank>>,
}

/// The links to all other nodes.
pub struct Links {
    me: Me,
    incarnation: watch::Sender<OwnIncarnation>,
    rank: watch::Receiver<Option<Rank>>,
    /// The data directories of the other nodes.
    pub disks: KnownDisks,
    env: Env,
    clock: Arc<ClusterClock>,
    committer: Committer,
    metrics: Arc<Metrics>,
    map: watch::Receiver<Arc<ClusterMap>>,
    listed: ListedAddresses,
    founder: Mutex<Founder>,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    contacts: watch::Sender<BTreeMap<NodeId, Contact>>,
    /// The release that each other node ran when it was last connected.
    releases: Mutex<BTreeMap<NodeId, Release>>,
    /// The process of each other node that has accepted this one last.
    processes: Mutex<BTreeMap<NodeId, Nonce>>,
    /// The Redis address that each other node sent in its last handshake.
    redis_addresses: Mutex<BTreeMap<NodeId, String>>,
    distances: Mutex<Distances>,
    pub vigil: Arc<Vigil>,
    /// The nodes that have a link to this one.
    callers: watch::Sender<BTreeSet<NodeId>>,
    refill: Arc<Refill>,
    /// Wakes the tasks that refill a lost disk.
    refill_due: watch::Sender<()>,
}

impl Introduction for Links {
    fn preamble(&self) -> Preamble {
        let clocks = self.clock.told();
        let (layout, founding) = {
            let map = self.map.borrow();
            (map.layout.version, map.founding())
        };
        Preamble {
            node: self.me.node,
            nonce: self.me.nonce,
            layout,
            founding,
            clocks: PeerClocks {
                hlc: self.committer.with_minter(|minter| minter.clock().last()),
                durable: self.committer.durable_clock(),
                clocks,
            },
        }
    }

    fn agree(&self, theirs: ReleaseLevel) -> Result<(), Disagreement> {
        // The other node's oldest protocol is not known here. If it is too new, that node refuses the link.
        let theirs = Spoken { oldest: ReleaseLevel::FIRST, newest: theirs };
        let own = self.spoken();
        agree(own, theirs, self.map.borrow().level)
    }

    fn welcomed(&self, peer: NodeId, welcome: &Welcome) {
        self.note_release(peer, welcome.release.clone());
        self.processes.lock().insert(peer, welcome.nonce);
        self.redis_addresses.lock().insert(peer, welcome.redis_address.clone());
        self.observe_clock(welcome.clock);
        // This way the node knows the clocks of the others before it serves clients. Its own clock
        // may not be set yet.
        if let Some(clocks) = welcome.clocks {
            self.clock.welcomed(peer, welcome.nonce, clocks);
        }
        if self.refill.heard(peer, welcome.has_replaced, welcome.map, welcome.clock) {
            self.refill_due.send_replace(());
        }
    }
}

impl Links {
    /// The links of a node before it connects to any other.
    pub fn new(parts: LinksParts) -> Arc<Links> {
        let LinksParts { me, env, clock, committer, metrics, map, listed, founder, refill, rank } = parts;
        Arc::new(Links {
            me,
            incarnation: watch::Sender::new(me.incarnation),
            rank,
            disks: KnownDisks::new(committer.clone(), map.clone()),
            env,
            clock,
            committer,
            metrics,
            map,
            listed,
            founder: Mutex::new(founder),
            peers: Mutex::default(),
            contacts: watch::Sender::default(),
            releases: Mutex::default(),
            processes: Mutex::default(),
            redis_addresses: Mutex::default(),
            distances: Mutex::default(),
            vigil: Arc::default(),
            callers: watch::Sender::default(),
            refill,
            refill_due: watch::Sender::default(),
        })
    }

    /// Starts a task for each other node of the cluster map that has none.
    pub fn connect_new(self: &Arc<Links>, tasks: &Tasks) {
        let map = self.map.borrow().clone();
        self.clock.set_only_node(map.layout.members.iter().all(|member| member.id == self.me.node));
        self.vigil.set_peers(map.layout.members.len() - 1);
        for member in map.layout.members.iter().filter(|m| m.id != self.me.node) {
            let link = link::new_link(self.vigil.clone());
            let Some((channel, address)) = self.channel_at(&map, member.id, &link, 0) else { continue };
            let mut peers = self.peers.lock();
            if peers.contains_key(&member.id) {
                continue;
            }
            peers.insert(member.id, Peer { link: link.clone(), channel, address });
            drop(peers);
            let links = self.clone();
            let id = member.id;
            let name = member.name.clone();
            tasks.spawn(format!("link to {name}"), async move {
                links.keep_up(id, &name, &link).await;
            });
        }
    }

    /// A channel to one of the addresses of a member, and this address. `turn` counts the attempts, so that all
    /// addresses are tried. Returns `None` if the node is no member.
    fn channel_at(
        &self,
        map: &ClusterMap,
        node: NodeId,
        link: &PeerLink,
        turn: usize,
    ) -> Option<(Channel, String)> {
        let addresses = self.listed.of(map, node);
        let address = addresses.get(turn.checked_rem(addresses.len())?)?;
        let known = self.peers.lock();
        // The channel connects again by itself, so it can be used for as long as the address is the same.
        let known = known.get(&node).filter(|peer| peer.address == *address).map(|peer| peer.channel.clone());
        let made = known.map_or_else(|| link.channel(self.env.network.clone(), address), Ok);
        let made =
            made.inspect_err(|error| tracing::error!(peer = %node, %address, %error, "bad peer address"));
        Some((made.ok()?, address.to_owned()))
    }

    /// A channel looks up its name again only when its connection breaks, and one to the wrong process may never do that.
    fn renew_channel(&self, node: NodeId, link: &PeerLink) {
        if let Some(peer) = self.peers.lock().get_mut(&node)
            && let Ok(channel) = link.channel(self.env.network.clone(), &peer.address)
        {
            peer.channel = channel;
        }
    }

    /// All addresses at which other nodes may be found, as `host:port`.
    pub fn addresses_of_others(&self) -> Vec<String> {
        let map = self.map.borrow().clone();
        self.listed.of_others(&map, self.me.node).into_iter().collect()
    }

    /// Whether this very process answers at the given address of its own.
    pub async fn finds_itself(&self, address: &str) -> bool {
        self.who_is_at(address).await == Some((self.me.node, self.me.nonce))
    }

    /// The node that answers at an address, and the number of its process. `None` if there is no answer.
    async fn who_is_at(&self, address: &str) -> Option<(NodeId, Nonce)> {
        let channel = link::channel(self.env.network.clone(), address).ok()?;
        // Another node refuses a greeting that is meant for this one. But it says its id.
        let welcome = link::greet(channel, self.hello(self.me.node)).await.ok()?;
        Some((welcome.node, welcome.nonce))
    }

    /// Asks which node answers at an address. If it is another node, this node also tries that address from then on when it
    /// connects to it.
    pub async fn look_at(&self, address: &str) {
        if let Some((node, _)) = self.who_is_at(address).await
            && node != self.me.node
        {
            self.listed.add(node, address.to_owned());
        }
    }

    /// Adds a link that a test has made.
    #[cfg(test)]
    pub fn add(&self, node: NodeId, link: PeerLink) {
        let address = "127.0.0.1:1".to_owned();
        let channel = link::channel(self.env.network.clone(), &address).expect("a valid address");
        self.peers.lock().insert(node, Peer { link, channel, address });
    }

    /// The number of this run of the node's process.
    pub fn process(&self) -> Nonce {
        self.me.nonce
    }

    /// The process of a node, as far as this one knows.
    pub fn process_of(&self, node: NodeId) -> Option<Nonce> {
        if node == self.me.node { Some(self.me.nonce) } else { self.processes.lock().get(&node).copied() }
    }

    /// The time by this node's monotonic clock.
    pub fn now(&self) -> Mono {
        self.clock.mono()
    }

    /// Changes each time another node says that this one must be refilled.
    pub fn refill_due(&self) -> watch::Receiver<()> {
        self.refill_due.subscribe()
    }

    /// Where slow work is done.
    pub fn mode(&self) -> CommitMode {
        self.env.commit
    }

    /// The link to `node`, if it is up.
    pub fn up(&self, node: NodeId) -> Option<PeerLink> {
        let peers = self.peers.lock();
        peers.get(&node).map(|peer| peer.link.clone()).filter(PeerLink::is_up)
    }

    /// Whether `node` seems to stand still or to be cut off, although its link is up (`src/quorum/silence.rs`).
    pub fn is_silent(&self, node: NodeId) -> bool {
        self.up(node).is_some_and(|link| link.is_silent())
    }

    /// The shortest time that `node` lately took to say that it is there, if its link is up.
    pub fn usual_answer_time(&self, node: NodeId) -> Option<Duration> {
        self.up(node)?.usual_answer_time()
    }

    /// How far away the other nodes were at the last [`Links::measure_distances`].
    pub fn distances(&self) -> MutexGuard<'_, Distances> {
        self.distances.lock()
    }

    /// A node whose link is down or new keeps its distance.
    pub fn measure_distances(&self) {
        let links = Vec::from_iter(self.peers.lock().iter().map(|(node, peer)| (*node, peer.link.clone())));
        for (node, link) in links.into_iter().filter(|(_, link)| link.is_up()) {
            if let Some(distance) = link.distance() {
                self.distances().set(node, distance, self.env.near);
            }
        }
    }

    /// A channel to `node` for single calls that don't use the link. It connects when it is used.
    pub fn channel(&self, node: NodeId) -> Option<Channel> {
        let peers = self.peers.lock();
        peers.get(&node).map(|peer| peer.channel.clone())
    }

    /// What the greetings of other nodes have shown about the founding of the cluster.
    pub fn founder(&self) -> MutexGuard<'_, Founder> {
        self.founder.lock()
    }

    /// The current incarnation of this node's data.
    pub fn incarnation(&self) -> OwnIncarnation {
        *self.incarnation.borrow()
    }

    /// The name under which readers know the journals of this node.
    pub fn journal(&self) -> JournalId {
        JournalId { node: self.me.node, incarnation: self.incarnation().number }
    }

    /// Sets the incarnation of this node's data that later greetings name. All links greet again.
    pub fn begin_incarnation(&self, incarnation: OwnIncarnation) {
        let before = self.incarnation().number;
        assert!(
            incarnation.number > before,
            "the peers would refuse life {} after {before}",
            incarnation.number
        );
        self.incarnation.send_replace(incarnation);
    }

    /// The result of the last attempt to connect to each other node. The receiver sees each change.
    pub fn contacts(&self) -> watch::Receiver<BTreeMap<NodeId, Contact>> {
        self.contacts.subscribe()
    }

    /// All other nodes, each with the result of the last attempt to connect to it.
    pub fn neighbours(&self) -> Vec<Neighbour> {
        let map = self.map.borrow().clone();
        let contacts = self.contacts.borrow().clone();
        let peers = self.peers.lock();
        let neighbour = |member: &Member| Neighbour {
            id: member.id,
            name: member.name.clone(),
            address: peers.get(&member.id).map_or(&member.address, |peer| &peer.address).clone(),
            contact: contacts.get(&member.id).cloned().unwrap_or_default(),
        };
        map.layout.members.iter().filter(|member| member.id != self.me.node).map(neighbour).collect()
    }

    /// The members with which the last attempt to connect has failed.
    pub fn unreached(&self) -> BTreeSet<NodeId> {
        let has_failed =
            |other: &Neighbour| matches!(other.contact, Contact::Unreachable(_) | Contact::Refused(_));
        self.neighbours().into_iter().filter(has_failed).map(|other| other.id).collect()
    }

    /// The nodes that have a link to this one. The receiver sees each change.
    pub fn callers(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.callers.subscribe()
    }

    /// Notes whether another node has a link to this one.
    pub fn set_caller(&self, node: NodeId, is_there: bool) {
        self.callers.send_if_modified(|callers| match is_there {
            true => callers.insert(node),
            false => callers.remove(&node),
        });
    }

    /// The release that another node ran when it was last connected to this one.
    pub fn release(&self, node: NodeId) -> Option<Release> {
        self.releases.lock().get(&node).cloned()
    }

    /// Where Redis clients reach another node. `None` if it does not serve them, or does not answer now.
    pub fn redis_address(&self, node: NodeId) -> Option<String> {
        self.up(node).filter(|link| !link.is_silent())?;
        self.redis_addresses.lock().get(&node).cloned().filter(|address| !address.is_empty())
    }

    fn note_release(&self, node: NodeId, release: Release) {
        self.releases.lock().insert(node, release);
    }

    /// The protocols that this node speaks now.
    pub fn spoken(&self) -> Spoken {
        let is_admitted = self.rank.borrow().is_some();
        if self.map.borrow().needs_full_stop(is_admitted) { Spoken::ONLY_NEWEST } else { Spoken::OWN }
    }

    /// The greeting of this node for another one.
    pub fn hello(&self, peer: NodeId) -> Hello {
        let spoken = self.spoken();
        let incarnation = self.incarnation();
        let rank = *self.rank.borrow();
        let floor = self.map.borrow().floor(self.me.node);
        Hello {
            cluster: self.me.cluster,
            founding: self.map.borrow().founding(),
            node: self.me.node,
            disk: self.me.disk,
            joined: rank.unwrap_or(floor).joined,
            born: rank.map(|rank| rank.born),
            nonce: self.me.nonce,
            incarnation: incarnation.number,
            starts: self.me.starts,
            expected: peer,
            durable_clock: self.me.durable_clock,
            is_new: incarnation.is_new,
            spoken,
        }
    }

    async fn keep_up(self: Arc<Links>, peer: NodeId, name: &str, link: &PeerLink) {
        let mut delay = RETRY_MIN;
        let mut turn = 0;
        let mut maps = self.map.clone();
        loop {
            let map = maps.borrow_and_update().clone();
            let Some((channel, address)) = self.channel_at(&map, peer, link, turn) else {
                // The node is no member any more.
                if maps.changed().await.is_err() {
                    return std::future::pending().await;
                }
                continue;
            };
            if let Some(known) = self.peers.lock().get_mut(&peer) {
                known.channel = channel.clone();
                known.address = address;
            }
            let Err(error) = self.connect(peer, name, link, channel).await;
            let was_up = self.contacts.borrow().get(&peer) == Some(&Contact::Accepted);
            if was_up {
                self.metrics.links.dec();
                self.clock.lose(peer);
                tracing::warn!(peer = %name, %error, "link down");
                delay = RETRY_MIN;
            } else {
                turn += 1;
            }
            if !matches!(error, LinkError::Broken(_)) {
                self.renew_channel(peer, link);
            }
            let contact = match error {
                LinkError::Refused(refusal) => Contact::Refused(refusal),
                error => Contact::Unreachable(error.to_string()),
            };
            if let Contact::Refused(HelloRefusal { reason, .. }) = &contact
                && self.contacts.borrow().get(&peer) != Some(&contact)
            {
                tracing::error!(peer = %name, %reason, "another node refuses this one");
            }
            self.set_contact(peer, contact);
            // A small random delay. Otherwise two nodes that lost each other would always connect at the same
            // moment.
            let jitter = Duration::from_micros(self.env.random() % 10_000);
            // If the other node has just connected to this one, it can probably be reached, so there is no
            // reason to wait.
            tokio::select! {
                biased;
                () = self.calls_anew(peer) => {}
                () = self.pause(link, delay + jitter) => {}
            }
            delay = (delay * 2).min(RETRY_MAX);
        }
    }

    /// Greets another node, and serves the link to it until that ends.
    async fn connect(
        self: &Arc<Links>,
        peer: NodeId,
        name: &str,
        link: &PeerLink,
        channel: Channel,
    ) -> Result<Infallible, LinkError> {
        let mut incarnation = self.incarnation.subscribe();
        let welcome = link::greet(channel.clone(), self.hello(peer)).await?;
        if welcome.node != peer {
            return Err(LinkError::Stranger(welcome.node));
        }
        if let Some(refusal) = welcome.refusal {
            return Err(LinkError::Refused(refusal));
        }
        let disk = self.check_disk(&welcome).await?;
        let retired = async {
            match disk {
                Some(disk) => self.disks.until_retired(peer, disk).await,
                None => std::future::pending().await,
            }
        };
        let cut = async {
            tokio::select! {
                biased;
                () = retired => LinkError::Outdated,
                _ = incarnation.changed() => LinkError::Broken("this node has begun a new incarnation".into()),
            }
        };
        let up = || {
            tracing::info!(peer = %name, "link up");
            self.metrics.links.inc();
            self.set_contact(peer, Contact::Accepted);
        };
        let observe = |clock| self.observe_clock(clock);
        Err(link.run(channel, welcome, self.clone(), up, observe, cut).await)
    }

    /// The data directory of the process that has answered, if it names one. Fails if that is outdated.
    async fn check_disk(&self, welcome: &Welcome) -> Result<Option<KnownDisk>, LinkError> {
        let Some(greeting) = &welcome.greeting else { return Ok(None) };
        match self.disks.judge(greeting).await.map_err(LinkError::Broken)?.verdict {
            Verdict::Known(disk) | Verdict::Take(disk) => Ok(Some(disk)),
            Verdict::Copy
            | Verdict::WentBack(_)
            | Verdict::TooEarly(_)
            | Verdict::Displaced
            | Verdict::Retired => Err(LinkError::Outdated),
        }
    }

    async fn pause(&self, link: &PeerLink, usual: Duration) {
        let links =
            || self.contacts.borrow().values().filter(|contact| **contact == Contact::Accepted).count();
        tokio::time::sleep(usual).await;
        while link.is_suspected() && !Vigil::calls_dead_peer(links(), || self.env.random()) {
            tokio::time::sleep(usual).await;
        }
    }

    /// Notes which nodes gossip suspects, or calls dead.
    pub fn note_suspects(&self, is_suspected: impl Fn(NodeId) -> bool) {
        for (node, peer) in self.peers.lock().iter() {
            peer.link.set_suspected(is_suspected(*node));
        }
    }

    /// Waits until another node that has no link to this one opens one.
    async fn calls_anew(&self, peer: NodeId) {
        let mut callers = self.callers();
        let is_called = callers.borrow_and_update().contains(&peer);
        if is_called || callers.wait_for(|callers| callers.contains(&peer)).await.is_err() {
            std::future::pending().await
        }
    }

    fn set_contact(&self, peer: NodeId, contact: Contact) {
        self.contacts.send_if_modified(|contacts| contacts.insert(peer, contact.clone()) != Some(contact));
    }

    /// Notes what another node reports about its clocks. Returns what its monotonic clock shows now.
    pub fn heard(&self, from: NodeId, told: PeerClocks) -> Mono {
        self.observe_clock(told.hlc);
        self.clock.heard(from, told.clocks)
    }

    /// What this node reports about its wall clock and its monotonic clock.
    pub fn clocks(&self) -> Clocks {
        self.clock.told()
    }

    /// Notes that another node has a new connection. It may be a new process, which has a new monotonic
    /// clock.
    pub fn renew_clocks(&self, from: NodeId) {
        self.clock.renew(from);
    }

    /// Sets this node's hybrid logical clock forward to the one of another node.
    pub fn observe_clock(&self, clock: Stamp) {
        self.committer.with_minter(|minter| minter.clock_mut().observe(clock));
    }
}
