//! Scripts: short scenarios about one key, written as a list of steps, and judged by the checkers of the swarm.
//!
//! A script names nodes by their role for the key, and orders its steps by events. So it means the same with
//! every seed, which decides only latencies, the order of the hosts and the nodes' random numbers.
//!
//! Without a canary each request must end as its step says. That shows that the script has built the
//! situation that it describes. With a canary only the checkers judge.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quoral::canary::Canary;
use quoral::ring::preflist::homes;
use quoral::types::key::Position;
use quoral::types::limits;
use quoral::types::policy::Conflicts;

use crate::check::{Finding, READER, lives};
use crate::client::{Ask, Client, Deed as Verb, Part};
use crate::cluster::{Cluster, SAMPLE_MS, Setup, Weather};
use crate::draw::default_space;
use crate::history::{ChangeKind, Op, Outcome, Space};
use crate::nemesis::{Deed, HostFault, NetFault, Plan};
use crate::swarm::{differences, judge, wait_for};
use crate::upkeep::Upkeep;

/// The deadline of every request.
pub const TIMEOUT_MS: u64 = 1_000;
/// How much longer the client waits, for its connection and for the messages in both directions.
const PATIENCE: Duration = Duration::from_millis(150);
/// The longest wait for an event. Anti-entropy needs most of it, because it leaves out records younger than 5 s.
const EVENT_MS: u64 = 12_000;

/// A node: the home replicas of the key in the order of the preference list, and then the other nodes.
#[derive(Debug, Clone, Copy)]
pub enum Role {
    A,
    B,
    C,
    D,
}

/// A request through a node. The number is the `w` of a write, or the `r` of a read.
#[derive(Debug, Clone, Copy)]
pub enum Request {
    /// A put with the context of the client's last request.
    Put(Role, u8),
    /// A put without a context.
    BlindPut(Role, u8),
    /// A put with a request id, which is sent once.
    NamedPut(Role, u8),
    /// A put with a request id, which is sent again until it is acknowledged.
    RetriedPut(Role, u8),
    /// A put on a session stream.
    StreamedPut(Role, u8),
    Delete(Role, u8),
    Get(Role, u8),
    /// A batch of this many gets with `r = n`.
    Gets(Role, usize),
}

/// One step of a script.
#[derive(Debug, Clone, Copy)]
pub enum Step {
    /// The request succeeds.
    Done(Request),
    /// The request fails, and has surely changed nothing.
    Refused(Request),
    /// The write fails, and may have been applied.
    InDoubt(Request),
    /// The request is sent, and the script goes on without its answer.
    Send(Request),
    /// Waits for the answers to all requests.
    Answers,
    /// The last request has read this many values.
    Found(usize),
    /// The client begins a session.
    Session,
    /// The following requests are for this key. The roles stay those of the first key.
    Key(&'static str),
    /// Asks for another keyspace with this name, which may fail.
    Create(Role, &'static str),
    /// Creates or drops the keyspace of the script, which must be named [`lives::NAME`].
    Change(Role, ChangeKind),
    /// Asks a node for the plan of the cluster, for which it fetches the cluster maps of the others.
    ShowPlan(Role),
    /// Kills nodes, which lose all unsynced data. Waits until the others have noticed it.
    Stop(&'static [Role]),
    /// Starts nodes, and waits until all running nodes serve and are connected.
    Start(&'static [Role]),
    /// Replaces the disk of a stopped node by an empty one.
    LoseDisk(Role),
    /// Each sync of these nodes takes this many milliseconds, until they are stopped.
    SlowDisk(&'static [Role], u64),
    /// The wall clocks of these nodes are ahead by this many milliseconds, until they are stopped.
    Clock(&'static [Role], u64),
    /// Holds back the messages between a node and some others. After 900 ms their connections may break.
    Hold(Role, &'static [Role]),
    /// Loses the messages between a node and some others.
    Cut(Role, &'static [Role]),
    /// Each message between a node and some others takes this many milliseconds.
    SlowLinks(Role, &'static [Role], u64),
    /// Ends all faults, and waits until all nodes serve and are connected.
    Heal,
    /// Waits for this many milliseconds.
    Wait(u64),
    /// Waits until the last write began this many milliseconds ago.
    Age(u64),
}

/// The cluster of a script.
#[derive(Debug, Clone, Copy)]
pub struct World {
    pub nodes: usize,
    /// The name of the keyspace. Its `r` and `w` are majorities.
    pub name: &'static str,
    pub conflicts: Conflicts,
    pub n: u8,
    pub sloppy: bool,
    pub upkeep: Upkeep,
    pub bytes_limit: usize,
}

impl World {
    pub const LWW: World = World {
        nodes: 3,
        name: "script",
        conflicts: Conflicts::Lww,
        n: 3,
        sloppy: false,
        upkeep: Upkeep::USUAL,
        bytes_limit: limits::BYTES_IN_FLIGHT,
    };
    pub const SIBLINGS: World = World { conflicts: Conflicts::Siblings, ..World::LWW };
    /// A replica that misses a write gets it only from a read.
    pub const NO_HINTS: World =
        World { upkeep: Upkeep { window_ms: Some(0), ..Upkeep::USUAL }, ..World::LWW };
}

/// A cluster in which steps are played.
pub struct Stage {
    pub cluster: Cluster,
    space: Arc<Space>,
    key: &'static str,
    /// The index of the node in each role.
    roles: Vec<usize>,
    has_session: bool,
    /// The client of the last finished request. The next one takes over its contexts and its session.
    last_client: Rc<RefCell<Option<Client>>>,
}

/// Plays a script with a seed. Returns what the checkers find.
pub fn play(world: World, steps: &[Step], seed: u64, canary: Option<Canary>) -> Vec<Finding> {
    let mut stage = Stage::new(world, seed, canary);
    stage.play(steps);
    stage.finish()
}

/// The seeds with which a test plays its scripts: those in `QUORAL_SIM_SEEDS`, or else one.
pub fn seeds() -> std::ops::Range<u64> {
    crate::seeds().unwrap_or(0..1)
}

impl Stage {
    pub fn new(world: World, seed: u64, canary: Option<Canary>) -> Stage {
        crate::log::begin();
        let World { nodes, name, conflicts, n, sloppy, upkeep, bytes_limit } = world;
        let space = Arc::new(Space { name: name.into(), conflicts, n, r: n / 2 + 1, w: n / 2 + 1, sloppy });
        let weather = Weather { latency_min: 1, latency_max: 5, random_order: true, tick_ms: 2 };
        let spaces = vec![Arc::new(default_space(nodes)), space.clone()];
        let plain = Setup::plain(seed, &vec![0; nodes], weather);
        let cluster = Cluster::new(Setup { spaces, upkeep, bytes_limit, canary, ..plain });
        let key = "k";
        let map = &cluster.first_map;
        let keyspace = map.keyspace(name).expect("it is in the first map");
        let homes = homes(map, keyspace, map.partitions.of(Position::of(name, key.as_bytes())));
        let mut roles: Vec<usize> = (0..nodes).collect();
        roles.sort_by_key(|node| {
            homes.iter().position(|home| *home == cluster.hosts[*node].id).unwrap_or(nodes)
        });
        let mut stage = Stage { cluster, space, key, roles, has_session: false, last_client: Rc::default() };
        stage.until_connected();
        stage
    }

    /// The index of the node in a role.
    pub fn node(&self, role: Role) -> usize {
        self.roles[role as usize]
    }

    pub fn play(&mut self, steps: &[Step]) {
        for step in steps {
            self.cluster.recorder.note(self.cluster.now_ms(), &format!("{step:?}"));
            self.step(*step);
        }
    }

    /// Ends all faults, lets the replicas become equal, and returns what the checkers find.
    pub fn finish(mut self) -> Vec<Finding> {
        self.play(&[Step::Answers, Step::Heal]);
        self.until("the hints are delivered", |cluster| cluster.hints() == 0);
        self.until("the nodes are refilled", |cluster| cluster.refilled().is_empty());
        // The checker of hints must see their targets before the get repairs them.
        self.cluster.run_for(SAMPLE_MS);
        if self.cluster.setup.upkeep.read_repair {
            self.request(READER, Request::Get(Role::A, self.space.n));
            self.cluster.run_clients();
            self.expect(Op::has_read);
        }
        wait_for(&mut self.cluster, EVENT_MS, differences);
        let wrong = judge(&mut self.cluster, &[], 0);
        if std::env::var_os("QUORAL_SIM_TRACE").is_some() {
            self.cluster.recorder.trace().iter().for_each(|line| println!("{line}"));
        }
        wrong
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Done(request) => self.ends(request, |op| op.is_acked() || op.has_read()),
            Step::Refused(request) => self.ends(request, |op| matches!(op.outcome, Outcome::Refused(_))),
            Step::InDoubt(request) => self.ends(request, |op| matches!(op.outcome, Outcome::Unknown(_))),
            Step::Send(request) => drop(self.request(0, request)),
            Step::Answers => self.cluster.run_clients(),
            Step::Found(values) => self.expect(|op| op.has_read() && op.values().len() == values),
            Step::Session => self.has_session = true,
            Step::Key(key) => self.key = key,
            Step::Create(role, name) => {
                let node = self.node(role);
                let space = Space { name: name.into(), ..(*self.space).clone() };
                self.client(0, async move |client| client.create(node, space).await);
                self.cluster.run_clients();
            }
            Step::Change(role, kind) => {
                assert_eq!(self.space.name, lives::NAME, "only this keyspace is judged life by life");
                let node = self.node(role);
                let space = self.space.clone();
                self.client(0, async move |client| client.change(node, &space, kind).await);
                self.cluster.run_clients();
            }
            Step::ShowPlan(role) => {
                let node = self.node(role);
                self.client(0, async move |client| client.show_plan(node).await);
                self.cluster.run_clients();
            }
            Step::Stop(roles) => {
                for node in self.nodes(roles) {
                    self.cluster.crash(node, Cluster::LOSES_ALL, false);
                    self.cluster.mend(node);
                }
                self.until_connected();
            }
            Step::Start(roles) => {
                self.nodes(roles).into_iter().for_each(|node| self.cluster.bounce(node));
                self.until_connected();
            }
            Step::LoseDisk(role) => self.cluster.lose_disk(self.node(role)),
            Step::SlowDisk(roles, sync_ms) => self.fail(roles, &HostFault::SlowDisk { sync_ms }),
            Step::Clock(roles, offset) => self.fail(roles, &HostFault::Clock { offset }),
            Step::Hold(one, others) => self.act(Deed::Begin(NetFault::Hold(self.pairs(one, others)))),
            Step::Cut(one, others) => self.act(Deed::Begin(NetFault::Cut(self.pairs(one, others)))),
            Step::SlowLinks(one, others, ms) => {
                self.act(Deed::Begin(NetFault::Slow(self.pairs(one, others), ms)));
            }
            Step::Heal => {
                self.cluster.heal();
                self.until_connected();
            }
            Step::Wait(ms) => self.cluster.run_for(ms),
            Step::Age(ms) => {
                let write = self.cluster.recorder.ops().into_iter().rfind(|op| !op.is_read());
                let at = write.expect("the script has written").began_ms + ms;
                let left = at.checked_sub(self.cluster.now_ms());
                self.cluster.run_for(left.expect("the steps since the write took less time"));
            }
        }
    }

    fn nodes(&self, roles: &[Role]) -> Vec<usize> {
        roles.iter().map(|role| self.node(*role)).collect()
    }

    fn pairs(&self, one: Role, others: &[Role]) -> Vec<(usize, usize)> {
        others.iter().map(|other| (self.node(one), self.node(*other))).collect()
    }

    fn act(&mut self, deed: Deed) {
        Plan::new(self.cluster.setup.seed, vec![(0, deed)]).act(&mut self.cluster);
    }

    fn fail(&mut self, roles: &[Role], fault: &HostFault) {
        self.nodes(roles).into_iter().for_each(|node| self.act(Deed::Fail(node, fault.clone())));
    }

    fn until(&mut self, event: &str, has_happened: impl Fn(&Cluster) -> bool) {
        let until = self.cluster.now_ms() + EVENT_MS;
        while !has_happened(&self.cluster) {
            assert!(self.cluster.now_ms() < until, "waited in vain until {event}:\n{}", self.trace());
            self.cluster.step();
        }
    }

    /// Waits until each running node serves, and has a link to exactly the other running nodes.
    fn until_connected(&mut self) {
        self.until("the running nodes are connected", |cluster| {
            let nodes = || 0..cluster.hosts.len();
            nodes().filter(|node| cluster.is_up(*node)).all(|node| {
                let Some(service) = cluster.hosts[node].service() else { return false };
                let has_link = |other: usize| service.coordinator.links.up(cluster.hosts[other].id).is_some();
                nodes().all(|other| other == node || has_link(other) == cluster.is_up(other))
            })
        });
    }

    fn trace(&self) -> String {
        format!("seed {}\n{}", self.cluster.setup.seed, self.cluster.recorder.trace().join("\n"))
    }

    /// Checks the request that began last.
    fn expect(&self, is_expected: impl Fn(&Op) -> bool) {
        let op = self.cluster.recorder.ops().pop().expect("the script has sent a request");
        let is_fine = self.cluster.setup.canary.is_some() || is_expected(&op);
        assert!(is_fine, "the script expects another outcome of {op}:\n{}", self.trace());
    }

    fn ends(&mut self, request: Request, is_expected: impl Fn(&Op) -> bool) {
        let has_ended = self.request(0, request);
        self.until("the request ends", |_| has_ended.get());
        self.expect(is_expected);
    }

    /// Sends a request. The result becomes true when it has ended.
    fn request(&mut self, number: usize, request: Request) -> Rc<Cell<bool>> {
        use Request::{BlindPut, Delete, Get, Gets, NamedPut, Put, RetriedPut, StreamedPut};
        let (role, level) = match request {
            Put(role, w) | BlindPut(role, w) | Delete(role, w) => (role, w),
            NamedPut(role, w) | RetriedPut(role, w) | StreamedPut(role, w) => (role, w),
            Get(role, r) => (role, r),
            Gets(role, _) => (role, self.space.n),
        };
        let node = self.node(role);
        let space = self.space.clone();
        let ask = Ask { node, space, key: self.key.into(), timeout_ms: TIMEOUT_MS, level: Some(level) };
        self.client(number, async move |client| match request {
            Put(..) => drop(client.put(&ask).await),
            BlindPut(..) => {
                client.forget(&ask);
                client.put(&ask).await;
            }
            NamedPut(..) => drop(client.put_named(&ask, &[node], false).await),
            RetriedPut(..) => drop(client.put_named(&ask, &[node; 1_000], false).await),
            StreamedPut(..) => client.stream(&[Part { ask, deed: Verb::Put }]).await,
            Delete(..) => drop(client.delete(&ask).await),
            Get(..) => drop(client.get(&ask).await),
            Gets(_, count) => client.batch(&vec![Part { ask, deed: Verb::Get }; count]).await,
        })
    }

    /// Runs a client on a new host, so that no earlier fault has broken its connections. The result becomes
    /// true when it has ended.
    fn client(&mut self, number: usize, work: impl AsyncFnOnce(&mut Client) + 'static) -> Rc<Cell<bool>> {
        let names = self.cluster.node_names();
        let recorder = self.cluster.recorder.clone();
        let has_session = self.has_session;
        let last_client = self.last_client.clone();
        let has_ended = Rc::new(Cell::new(false));
        let result = has_ended.clone();
        self.cluster.client(&format!("client{}", self.cluster.names.len()), async move {
            let mut client = Client::new(number, &names, PATIENCE, recorder);
            client.has_session(has_session);
            if let Some(last) = &*last_client.borrow() {
                client.take_over(last);
            }
            work(&mut client).await;
            last_client.replace(Some(client));
            has_ended.set(true);
        });
        result
    }
}
