//! A backup beside up to two transactions in a row on two keys (`src/quorum/whole/mod.rs`).
//!
//! The notes, the census and the rereads are the real ones. The ledger has three replicas, which are alike, so the backup hears only the first two.
//! One of these may be restarted, or the ledger may get new owners of which the backup's node never hears. No transaction obeys a
//! pause, because safety must not depend on it.
//!
//! Left out: keys are linearizable registers, nothing is aborted, and a feed is one read of each key.

use std::collections::BTreeMap;

use quoral::effort::effort;
use quoral::machine::Machine as _;
use quoral::quorum::transaction::ledger::Participant;
use quoral::quorum::whole::census::{Census, Noted, Round, Verdict, Voters};
use quoral::quorum::whole::notes::{Notes, NotesId, Order};
use quoral::quorum::whole::rereads::{Effect, Event, NotedKey, Rereads};
use quoral::types::ids::{KeyspaceId, MapVersion, NodeId};
use quoral::types::key::Key;
use quoral::types::time::Mono;

use super::{Start, World, assert_found, assert_sound};

const ID: NotesId = NotesId(1);
const KEYSPACE: KeyspaceId = KeyspaceId(1);
const EPOCH: MapVersion = MapVersion(1);
const KEYS: [&str; 2] = ["a", "b"];
/// The search ends by itself before this depth.
const ALL: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Bug {
    /// Rule 1: a read returns the old value of a key whose transaction is undecided.
    PassesHold,
    /// Rule 2: the backup reads before a node has begun its notes.
    BeginsLate,
    /// Rule 3: the backup ends without the keys that it has heard of.
    KeysUnread,
    /// Rule 3: one replica is enough.
    OneReplica,
    /// Rule 4: a node without notes has nothing new.
    ForgottenIsQuiet,
    /// Rule 5: a node counts under any owners.
    OwnersIgnored,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Fault {
    Restart,
    NewOwners,
}

#[derive(Debug, PartialEq, Eq)]
enum Flaw {
    Split,
    /// No fault: it shows that a backup can be whole after it has heard of all transactions.
    CaughtUp,
}

#[derive(Debug, Clone, Copy, Hash)]
struct Setup {
    transactions: u8,
    fault: Fault,
    bug: Option<Bug>,
    seeks_progress: bool,
}

#[derive(Clone, Hash, Default)]
struct Replica {
    notes: Notes,
    has_begun: bool,
    /// It has the map with the new owners, and votes no more.
    has_moved: bool,
}

#[derive(Clone, Hash)]
struct Backup {
    setup: Setup,
    /// Each key counts its holds and releases, so an odd one is held.
    keys: [u8; 2],
    votes: [[bool; 3]; 2],
    replicas: [Replica; 2],
    has_restarted: bool,
    census: Census,
    /// Those of the round that is running.
    answers: BTreeMap<NodeId, Option<Noted>>,
    rereads: Rereads,
    /// The keys of the running call that it has not read yet, and those that it has.
    due: [bool; 2],
    read: [bool; 2],
    /// The number of transactions in the last event of each key.
    saved: [u8; 2],
    verdict: Option<Verdict>,
}

fn participant(key: &'static str) -> Participant {
    Participant { keyspace: KEYSPACE, key: Key::new(key, "").expect("a key") }
}

fn noted_key(key: &'static str) -> NotedKey {
    NotedKey { keyspace: KEYSPACE, key: key.into(), sort: "".into() }
}

fn begin() -> Order {
    Order::Begin([KEYSPACE].into())
}

impl Start for Setup {
    type World = Backup;

    /// The first pass stands for the backup's scan.
    fn start(self) -> Backup {
        let mut backup = Backup {
            setup: self,
            keys: [0; 2],
            votes: Default::default(),
            replicas: Default::default(),
            has_restarted: false,
            census: Census::new(ID),
            answers: BTreeMap::new(),
            rereads: Rereads::new(KEYS.len()),
            due: [false; 2],
            read: [false; 2],
            saved: [0; 2],
            verdict: None,
        };
        backup.tell(Event::Noted(KEYS.map(noted_key).into()));
        backup.tell(Event::Begin([KEYSPACE].into()));
        backup
    }
}

impl Backup {
    fn has(&self, bug: Bug) -> bool {
        self.setup.bug == Some(bug)
    }

    fn after(&self, step: impl FnOnce(&mut Backup)) -> Backup {
        let mut next = self.clone();
        step(&mut next);
        next
    }

    fn is_decided(&self, transaction: u8) -> bool {
        self.votes[usize::from(transaction)].iter().filter(|vote| **vote).count() >= 2
    }

    fn is_undecided(&self, key: usize) -> bool {
        self.keys[key] % 2 == 1 && !self.is_decided(self.keys[key] / 2)
    }

    fn vote(&mut self, transaction: usize, node: usize) {
        if let Some(replica) = self.replicas.get_mut(node) {
            replica.notes.note(&KEYS.map(participant));
        }
        self.votes[transaction][node] = true;
    }

    fn steps_of_transactions(&self, next: &mut Vec<Backup>) {
        for key in
            (0..2).filter(|key| self.keys[*key] < 2 * self.setup.transactions && !self.is_undecided(*key))
        {
            next.push(self.after(|world| world.keys[key] += 1));
        }
        let has_moved = |node: usize| self.replicas.get(node).is_some_and(|replica| replica.has_moved);
        for number in
            (0..self.setup.transactions).filter(|number| self.keys.iter().all(|key| *key > 2 * number))
        {
            let transaction = usize::from(number);
            for node in (0..3).filter(|node| !self.votes[transaction][*node] && !has_moved(*node)) {
                next.push(self.after(|world| world.vote(transaction, node)));
            }
            // With the third replica, a majority of the old owners has let the new ones take over.
            if has_moved(0) && !self.is_decided(number) {
                next.push(self.after(|world| world.votes[transaction] = [true; 3]));
            }
        }
    }

    fn hear(&mut self, at: usize) {
        let node = NodeId(at as u64);
        let is_first = self.census.epoch.is_none();
        let after = self.census.positions.get(&node).copied().unwrap_or(0);
        let is_late = is_first && self.has(Bug::BeginsLate);
        let ignores_owners = self.has(Bug::OwnersIgnored);
        let replica = &mut self.replicas[at];
        let epoch = if replica.has_moved && !ignores_owners { MapVersion(2) } else { EPOCH };
        let mut keys = Some(Vec::new());
        if !is_late {
            replica.has_begun |= is_first;
            keys = replica.notes.answer(
                Mono(0),
                ID,
                if is_first { begin() } else { Order::List { after, pause: 0 } },
            );
        }
        if self.has(Bug::ForgottenIsQuiet) {
            keys.get_or_insert_default();
        }
        self.answers.insert(node, keys.map(|keys| Noted { epoch, keys }));
    }

    fn end_round(&mut self) {
        let owners = if self.has(Bug::OneReplica) { 1 } else { 3 };
        let voters = Voters {
            ledger: KeyspaceId(2),
            epoch: EPOCH,
            lists: [Vec::from_iter((0..owners).map(NodeId))].into(),
        };
        let mut effects = Vec::new();
        self.census.checked_step(
            Mono(0),
            Round { voters, answers: std::mem::take(&mut self.answers) },
            &mut effects,
        );
        let finding = effects.pop().expect("each round has a finding");
        let was_read = std::mem::take(&mut self.read);
        let (mut read, mut noted) = (Vec::new(), Vec::new());
        for (at, key) in KEYS.into_iter().enumerate() {
            if was_read[at] {
                read.push(noted_key(key));
            }
            if finding.keys.contains(&participant(key)) && !self.has(Bug::KeysUnread) {
                noted.push(noted_key(key));
            }
        }
        match finding.verdict {
            Verdict::Lost => self.verdict = Some(Verdict::Lost),
            verdict => self.tell(Event::Answered { read, noted, is_quiet: verdict == Verdict::Quiet }),
        }
    }

    fn tell(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.rereads.checked_step(Mono(0), event, &mut effects);
        match effects.pop() {
            Some(Effect::Read { keys, .. }) => self.due = KEYS.map(|key| keys.contains(&noted_key(key))),
            Some(Effect::Whole) => self.verdict = Some(Verdict::Quiet),
            Some(Effect::Behind { .. }) => self.tell(Event::Begin([KEYSPACE].into())),
            None => {}
        }
    }

    fn steps_of_backup(&self, next: &mut Vec<Backup>) {
        next.push(self.after(|world| {
            world.hear(world.answers.len());
            if world.answers.len() == world.replicas.len() {
                world.end_round();
            }
        }));
        if self.census.epoch.is_none() || !self.answers.is_empty() {
            return;
        }
        for key in
            (0..2).filter(|key| self.due[*key] && (!self.is_undecided(*key) || self.has(Bug::PassesHold)))
        {
            next.push(self.after(|world| {
                world.saved[key] = (self.keys[key] + u8::from(!self.is_undecided(key))) / 2;
                world.due[key] = false;
                world.read[key] = true;
            }));
        }
        for at in (0..2).filter(|at| !self.replicas[*at].has_begun) {
            next.push(self.after(|world| {
                world.replicas[at].has_begun = true;
                world.replicas[at].notes.answer(Mono(0), ID, begin());
            }));
        }
    }
}

impl World for Backup {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Backup> {
        let mut next = Vec::new();
        if self.verdict.is_some() {
            return next;
        }
        self.steps_of_transactions(&mut next);
        self.steps_of_backup(&mut next);
        match self.setup.fault {
            Fault::Restart if !self.has_restarted => next.push(self.after(|world| {
                world.has_restarted = true;
                world.replicas[0].notes = Notes::default();
            })),
            Fault::NewOwners if !self.replicas[0].has_moved => {
                next.push(self.after(|world| world.replicas[0].has_moved = true));
            }
            Fault::Restart | Fault::NewOwners => {}
        }
        next
    }

    fn flaw(&self) -> Option<Flaw> {
        if self.verdict != Some(Verdict::Quiet) {
            return None;
        }
        if self.saved[0] != self.saved[1] {
            return Some(Flaw::Split);
        }
        let has_heard_all =
            self.census.positions.values().all(|heard| *heard == 2 * u64::from(self.setup.transactions));
        (self.setup.seeks_progress && has_heard_all && self.saved[0] == self.setup.transactions)
            .then_some(Flaw::CaughtUp)
    }
}

const RESTART: Setup = Setup { transactions: 1, fault: Fault::Restart, bug: None, seeks_progress: false };
const NEW_OWNERS: Setup = Setup { fault: Fault::NewOwners, ..RESTART };

#[test]
fn a_backup_that_is_called_whole_has_no_half_transaction() {
    // The second transaction takes half a minute, so it is left to `./check full`.
    let transactions = effort(1, 2);
    for setup in [RESTART, NEW_OWNERS] {
        assert_sound(Setup { transactions, ..setup }, ALL, effort(1_000, 200_000));
    }
    assert_found(Setup { seeks_progress: true, ..RESTART }, ALL, Flaw::CaughtUp);
}

#[test]
fn each_rule_is_needed() {
    for bug in [Bug::PassesHold, Bug::BeginsLate, Bug::KeysUnread, Bug::OneReplica, Bug::ForgottenIsQuiet] {
        assert_found(Setup { bug: Some(bug), ..RESTART }, ALL, Flaw::Split);
    }
    assert_found(Setup { bug: Some(Bug::OwnersIgnored), ..NEW_OWNERS }, ALL, Flaw::Split);
}
