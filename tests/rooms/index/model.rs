//! A model of one query on three replicas while writes arrive. The entries, builds, listings and the query machine are the real ones.
//!
//! Each write reaches each node at any moment, or never. In between, the query reads pages of one or two rows, in either direction. Any
//! node lists next, and any two answer each get. Parallel gets take one step. The query may begin at any moment, and must keep its promises.
//!
//! Two facts keep the states few. The nodes are alike, so they are sorted. And the entries of a node depend only on its records,
//! wherever the build ran between the writes. The first test shows that.
//!
//! There is one partition, and the policy is `lww`. Siblings, damage and changes of the owners have only their scenes in `rules.rs`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

use quoral::canary::Canary;
use quoral::effort::effort;
use quoral::machine::Machine as _;
use quoral::quorum::query::{Effect, Event, Found, Plan, Query};
use quoral::storage::span::successor;
use quoral::types::ids::NodeId;
use quoral::types::key::Key;
use quoral::types::time::Mono;
use quoral::version::hlc::Stamp;
use quoral::version::record::{Live, Payload};

use super::promises::{self, Row, Write, Writes};
use super::world::World;
use crate::{canaries, model};

/// A key and its terms. A delete has none. Of two writes of a key, the later one in a history wins.
type Put = (u64, &'static [u64]);

/// The later writes keep one term of the first one, or none.
fn histories(length: usize) -> Vec<Vec<Put>> {
    let puts: [Put; 5] = [(0, &[2]), (0, &[3]), (0, &[]), (1, &[2]), (1, &[3])];
    let longer = |history: Vec<Put>| puts.map(|put| [&history[..], &[put]].concat());
    (1..length).fold(vec![vec![(0, &[1, 2])]], |all, _| all.into_iter().flat_map(longer).collect())
}

fn json(terms: &[u64]) -> bytes::Bytes {
    format!(r#"{{"f":{terms:?}}}"#).into()
}

fn number(key: &Key) -> u64 {
    key.partition_key().escape_ascii().to_string().parse().expect("a number")
}

fn store<'a>(world: &mut World, puts: impl IntoIterator<Item = &'a Put>) {
    for (key, terms) in puts {
        let payload = if terms.is_empty() { Payload::Tombstone } else { Payload::Value(json(terms)) };
        let record = world.version_of(payload);
        world.store(&key.to_string(), &record, &[0]);
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Node {
    /// One bit for each write of the history.
    stored: u8,
    is_built: bool,
    has_listed: bool,
}

/// A page of the query, with the rows of the earlier ones.
struct Page {
    plan: Rc<Plan>,
    machine: Query,
    /// What the machine has asked for last. `None` while it waits for listings.
    effect: Option<Effect>,
    rows: Vec<Row>,
    /// Stands for all the rest, because the machine has no hash.
    hash: u64,
}

impl Page {
    fn new(plan: Rc<Plan>, machine: Query, effect: Option<Effect>, rows: Vec<Row>) -> Rc<Page> {
        let mut hasher = std::hash::DefaultHasher::new();
        format!("{machine:?}{effect:?}{rows:?}").hash(&mut hasher);
        Rc::new(Page { plan, machine, effect, rows, hash: hasher.finish() })
    }

    fn first(plan: Plan, rows: Vec<Row>) -> Rc<Page> {
        Page::new(Rc::new(plan.clone()), Query::new(plan), None, rows)
    }

    fn after(&self, event: Event) -> Rc<Page> {
        let mut machine = self.machine.clone();
        let mut effects = Vec::new();
        machine.checked_step(Mono(0), event, &mut effects);
        let mut rows = self.rows.clone();
        if let Some(Effect::Reply(found, cursor)) = effects.last() {
            rows.extend(found.iter().map(|row| Row {
                term: row.term.parse().expect("a number"),
                key: number(&row.key),
                values: row.found.siblings.iter().map(|live| live.stamp.0).collect(),
            }));
            if let Some(last) = cursor {
                let mut plan = Plan::clone(&self.plan);
                match plan.reverse {
                    true => plan.range.end = last.clone(),
                    false => plan.range.start = successor(last),
                }
                return Page::first(plan, rows);
            }
        }
        Page::new(self.plan.clone(), machine, effects.pop(), rows)
    }
}

/// What the query hears next.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    /// The listing of a node, and how many others have come before it.
    Listed(Node, usize),
    /// For each get, the writes that its two nodes have.
    Got([u8; 2]),
}

/// What all states of a search share.
struct Scene {
    history: Vec<Put>,
    /// Real nodes with these writes, and with or without the build.
    worlds: BTreeMap<(u8, bool), World>,
    /// The pages that follow a page's hash. Most states repeat a step of the real code that another one has made.
    steps: RefCell<BTreeMap<(u64, Answer), Rc<Page>>>,
}

impl Scene {
    fn new(history: &[Put]) -> Scene {
        let world = |(stored, is_built): (u8, bool)| {
            let mut world = if is_built { World::with_index() } else { World::without_index() };
            store(
                &mut world,
                history.iter().zip(0..).filter(|(_, at)| stored >> at & 1 == 1).map(|(put, _)| put),
            );
            if !is_built {
                world.create("f");
            }
            ((stored, is_built), world)
        };
        let all = (0..1 << history.len()).flat_map(|stored| [(stored, true), (stored, false)]);
        Scene { history: history.to_vec(), worlds: all.map(world).collect(), steps: RefCell::default() }
    }

    fn newest(&self, stored: u8, key: u64) -> Option<usize> {
        (0..self.history.len()).rfind(|at| stored >> at & 1 == 1 && self.history[*at].0 == key)
    }

    fn event(&self, page: &Page, answer: Answer) -> Event {
        match answer {
            Answer::Listed(node, earlier) => {
                let listing = self.worlds[&(node.stored, node.is_built)].list(0, &page.plan);
                Event::Listed(NodeId(earlier as u64 + 1), listing)
            }
            Answer::Got(stored) => {
                let Some(Effect::Get(keys)) = &page.effect else { panic!("there is no get") };
                let live = |at: usize| Live {
                    kind: Default::default(),
                    value: json(self.history[at].1),
                    stamp: Stamp(at as u64),
                    expires_at: None,
                };
                let get = |(key, stored)| {
                    let put = self.newest(stored, number(key)).filter(|at| !self.history[*at].1.is_empty());
                    Ok(Found { siblings: put.map(live).into_iter().collect(), context: "".into() })
                };
                Event::Got(keys.iter().zip(stored).map(get).collect())
            }
        }
    }
}

#[derive(Clone)]
struct State {
    scene: Rc<Scene>,
    nodes: [Node; 3],
    /// The writes that count as acknowledged, because two nodes had stored them when the query began. `None` until it begins.
    acknowledged: Option<u8>,
    page: Rc<Page>,
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.nodes, self.acknowledged, self.page.hash).hash(hasher);
    }
}

impl State {
    fn with(&self, at: usize, node: Node) -> State {
        let mut next = self.clone();
        next.nodes[at] = node;
        next.nodes.sort_unstable();
        next
    }

    fn hear(mut self, answer: Answer) -> State {
        let step = || self.page.after(self.scene.event(&self.page, answer));
        let page = self.scene.steps.borrow_mut().entry((self.page.hash, answer)).or_insert_with(step).clone();
        if page.effect.is_some() || page.plan.range != self.page.plan.range {
            self.nodes.iter_mut().for_each(|node| node.has_listed = false);
            self.nodes.sort_unstable();
        }
        State { page, ..self }
    }
}

impl model::World for State {
    type Flaw = String;

    fn next(&self) -> Vec<State> {
        let mut next = Vec::new();
        let [a, b, c] = self.nodes.map(|node| node.stored);
        match &self.page.effect {
            _ if self.acknowledged.is_none() => {
                next.push(State { acknowledged: Some(a & b | a & c | b & c), ..self.clone() });
            }
            None => {
                let earlier = self.nodes.iter().filter(|node| node.has_listed).count();
                for (at, node) in self.nodes.into_iter().enumerate().filter(|(_, node)| !node.has_listed) {
                    next.push(
                        self.with(at, Node { has_listed: true, ..node }).hear(Answer::Listed(node, earlier)),
                    );
                }
            }
            Some(Effect::Get(keys)) => {
                let pairs = [a | b, a | c, b | c];
                for second in if keys.len() > 1 { &pairs[..] } else { &[0] } {
                    next.extend(pairs.map(|first| self.clone().hear(Answer::Got([first, *second]))));
                }
            }
            Some(_) => return next,
        }
        for (at, node) in self.nodes.into_iter().enumerate() {
            let lacked = (0..self.scene.history.len()).filter(|write| node.stored >> write & 1 == 0);
            next.extend(lacked.map(|write| self.with(at, Node { stored: node.stored | 1 << write, ..node })));
            next.extend((!node.is_built).then(|| self.with(at, Node { is_built: true, ..node })));
        }
        next
    }

    fn flaw(&self) -> Option<String> {
        match self.page.effect.as_ref()? {
            Effect::Get(_) => return None,
            Effect::Reply(..) => {}
            other => return Some(format!("two nodes can answer, but it ends with {other:?}")),
        }
        let mut writes = Writes::new();
        for ((key, terms), at) in self.scene.history.iter().zip(0..) {
            // A write excuses nothing if no node has it, or if an acknowledged one wins against it.
            let has_lost = self.scene.newest(self.acknowledged?, *key) > Some(at as usize);
            if !has_lost && self.nodes.iter().any(|node| node.stored >> at & 1 == 1) {
                let ended = if self.acknowledged? >> at & 1 == 1 { at } else { u64::MAX };
                let write = Write { value: Some(at), terms: terms.to_vec(), covers: None, began: at, ended };
                writes.entry(*key).or_default().push(write);
            }
        }
        let rows = self.page.rows.clone();
        promises::Query { terms: 0..4, reverse: self.page.plan.reverse, rows, began: 9, ended: 9 }
            .judge(&writes, ..)
            .err()
    }
}

/// Returns the number of states. With `builds`, one node ends its build at any moment.
fn search(length: usize, builds: bool) -> Result<usize, String> {
    let mut states = 0;
    for history in histories(length) {
        let scene = Rc::new(Scene::new(&history));
        for (reverse, limit) in [(false, 1), (false, 2), (true, 1), (true, 2)] {
            let plan = Plan { reverse, limit, ..scene.worlds[&(0, true)].plan() };
            let nodes = [!builds, true, true].map(|is_built| Node { stored: 0, is_built, has_listed: false });
            let start = State {
                scene: scene.clone(),
                nodes,
                acknowledged: None,
                page: Page::first(plan, Vec::new()),
            };
            // Each path ends long before this depth.
            let found = model::search(start, 1_000);
            found.flaw.map_or(Ok(()), |flaw| {
                Err(format!("{history:?}, reverse: {reverse}, limit: {limit}: {flaw}"))
            })?;
            states += found.states;
        }
    }
    Ok(states)
}

/// The build reads its keys before the write `read`, and stores their entries before the write `stored`.
fn entries(history: &[Put], read: usize, stored: usize) -> impl PartialEq + std::fmt::Debug + use<> {
    let mut world = World::without_index();
    store(&mut world, &history[..read]);
    world.create("f");
    let step = world.build_step(0).expect("a step");
    store(&mut world, &history[read..stored]);
    world.finish_step(0, &step);
    store(&mut world, &history[stored..]);
    world.build();
    world.entries(0)
}

#[test]
fn entries_are_the_same_wherever_the_build_runs_between_the_writes() {
    let _guard = canaries::keep_out();
    let length = effort(3, 4);
    for history in histories(length) {
        let exact = entries(&history, length, length);
        for (read, stored) in (0..length).flat_map(|read| (read..=length).map(move |stored| (read, stored))) {
            assert_eq!(entries(&history, read, stored), exact, "{history:?}, built from {read} to {stored}");
        }
    }
}

#[test]
fn a_query_keeps_its_promises_while_writes_arrive() {
    let _guard = canaries::keep_out();
    for (length, builds, at_least) in
        [(2, true, 100_000), (3, false, 1_000_000)].into_iter().take(effort(1, 2))
    {
        let states = search(length, builds).expect("no flaw");
        println!("{states} states with {length} writes");
        assert!(states > at_least, "only {states} states");
    }
}

#[test]
fn the_model_finds_its_canaries() {
    use Canary::*;
    for canary in
        [UpdateUnindexed, ListedUnbuilt, ListingsTooFew, ListingsUncut, CandidateBelieved, EmptyPageEnds]
    {
        let Some(_planted) = canaries::plant(canary) else { return };
        println!("{canary:?}: {}", search(2, canary == ListedUnbuilt).expect_err(&format!("{canary:?}")));
    }
}
