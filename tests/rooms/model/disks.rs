//! The data directories of one node id replace each other, and no process ever ends (`src/ring/disks.rs`).
//!
//! In every order: empty directories are made with slow or fast clocks, greet the other nodes and are admitted,
//! crashes raise their incarnations, the id leaves and joins again, the floor of the map rises and arrives, and
//! another node loses what it knew. The verdicts are the real ones. Copies of a directory are left to the scripts.

use quoral::ring::disks::{Greeting, KnownDisk, Rank, Verdict, judge};
use quoral::ring::joining::needed;
use quoral::types::ids::{DiskId, Incarnation, MapVersion};

use super::{Start, World, assert_found, assert_sound};

const DIRECTORIES: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Rule {
    RankStays,
    OnlyEmptyOnesAreRenewed,
    RenewedOnesGreetAgain,
    Floor,
    JoinRaisesFloor,
}

#[derive(Debug, PartialEq, Eq)]
enum Flaw {
    /// A directory is accepted by a node that has accepted its admitted successor, or has a map from after that.
    RetiredIsAccepted,
    /// The directory that was admitted last is refused although no later one exists, or is stopped by an empty one.
    PresentIsRefused,
}

#[derive(Debug, Clone, Copy, Hash)]
struct Setup {
    others: usize,
    without: Option<Rule>,
}

#[derive(Clone, Hash)]
struct Directory {
    incarnation: u64,
    starts: u64,
    rank: Option<Rank>,
    /// One bit for each node that counts for its admission.
    taken_by: u8,
}

/// `retires` is the number of directories that the map is meant to retire.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Map {
    floor: Rank,
    retires: usize,
}

#[derive(Clone, Hash)]
struct Witness {
    known: Option<KnownDisk>,
    map: Map,
}

#[derive(Clone, Hash)]
struct Model {
    setup: Setup,
    /// In the order in which they were made. The next one is made when the last one is admitted.
    directories: Vec<Directory>,
    witnesses: Vec<Witness>,
    map: Map,
    may_crash: bool,
    may_forget: bool,
}

impl Start for Setup {
    type World = Model;

    fn start(self) -> Model {
        let rank = Rank::LEAST.for_incarnation(Incarnation(10));
        let map = Map { floor: Rank::LEAST, retires: 0 };
        let mut model = Model {
            setup: self,
            directories: vec![Directory { incarnation: 10, starts: 1, rank: Some(rank), taken_by: 0 }],
            witnesses: vec![Witness { known: None, map }; self.others],
            map,
            may_crash: true,
            may_forget: true,
        };
        (0..self.others).for_each(|witness| model.greet(0, witness));
        model
    }
}

impl Model {
    fn has(&self, rule: Rule) -> bool {
        self.setup.without != Some(rule)
    }

    fn verdict(&self, at: usize, witness: usize) -> Verdict {
        let Directory { incarnation, starts, rank, .. } = self.directories[at];
        let incarnation = Incarnation(incarnation);
        let is_new = starts == 1;
        let rank = match rank {
            Some(_) if is_new && !self.has(Rule::OnlyEmptyOnesAreRenewed) => None,
            Some(rank) if !self.has(Rule::RankStays) => Some(rank.for_incarnation(incarnation)),
            rank => rank,
        };
        // An empty directory has fetched the newest map.
        let joined = rank.unwrap_or(self.map.floor).joined;
        let born = rank.map(|rank| rank.born);
        let greeting =
            Greeting { disk: DiskId(at as u64), joined, born, incarnation, is_new, starts, nonce: starts };
        let Witness { known, map } = self.witnesses[witness];
        judge(known, if self.has(Rule::Floor) { map.floor } else { Rank::LEAST }, &greeting, false)
    }

    fn greet(&mut self, at: usize, witness: usize) {
        match self.verdict(at, witness) {
            Verdict::Take(disk) => {
                self.witnesses[witness].known = Some(disk);
                self.directories[at].taken_by |= 1 << witness;
            }
            Verdict::TooEarly(above) => {
                self.directories[at].incarnation = above.0 + 1;
                if self.has(Rule::RenewedOnesGreetAgain) {
                    self.directories[at].taken_by = 0;
                }
            }
            Verdict::Known(_)
            | Verdict::Copy
            | Verdict::WentBack(_)
            | Verdict::Displaced
            | Verdict::Retired => {}
        }
    }

    fn steps_of_directories(&self, step: &mut impl FnMut(&dyn Fn(&mut Model))) {
        let last = self.directories.len() - 1;
        let newest = &self.directories[last];
        match newest.rank {
            None if newest.taken_by.count_ones() as usize >= needed(self.setup.others) => step(&|next| {
                next.directories[last].rank =
                    Some(self.map.floor.for_incarnation(Incarnation(newest.incarnation)));
            }),
            None => {}
            Some(floor) => {
                if last > 0 {
                    step(&|next| next.map = Map { floor: floor.max(self.map.floor), retires: last });
                }
                let clocks = if last + 1 < DIRECTORIES { &[5, 20 * (last as u64 + 1)][..] } else { &[] };
                for clock in clocks {
                    let empty = Directory { incarnation: *clock, starts: 1, rank: None, taken_by: 0 };
                    step(&|next| next.directories.push(empty.clone()));
                    step(&|next| next.join_again(empty.clone()));
                }
            }
        }
        for at in (0..=last).filter(|at| self.may_crash && self.directories[*at].rank.is_some()) {
            step(&|next| {
                next.may_crash = false;
                next.directories[at].starts += 1;
                next.directories[at].incarnation += 100;
            });
        }
    }

    fn join_again(&mut self, empty: Directory) {
        self.map.retires = self.directories.len();
        if self.has(Rule::JoinRaisesFloor) {
            self.map.floor = Rank { joined: MapVersion(self.map.floor.joined.0 + 1), ..Rank::LEAST };
        }
        self.directories.push(empty);
    }
}

impl World for Model {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Model> {
        let mut all = Vec::new();
        let mut step = |change: &dyn Fn(&mut Model)| {
            let mut next = self.clone();
            change(&mut next);
            all.push(next);
        };
        self.steps_of_directories(&mut step);
        let newest = self.directories.len() - 1;
        // A second disk is lost only when the refill of the first one has raised the floor.
        let is_settled = self.map.retires == newest
            && self.directories[newest].rank.is_some_and(|rank| rank <= self.map.floor);
        for witness in 0..self.witnesses.len() {
            (0..=newest).for_each(|at| step(&|next| next.greet(at, witness)));
            step(&|next| next.witnesses[witness].map = self.map);
            if self.may_forget && is_settled {
                step(&|next| {
                    next.may_forget = false;
                    next.witnesses[witness] = Witness { known: None, map: self.map };
                });
            }
        }
        all
    }

    fn flaw(&self) -> Option<Flaw> {
        let newest = self.directories.len() - 1;
        for (witness, Witness { map, .. }) in self.witnesses.iter().enumerate() {
            let is_successor = |of: &Directory| of.rank.is_some() && of.taken_by & (1 << witness) != 0;
            let last_taken = self.directories.iter().rposition(is_successor).unwrap_or(0);
            let is_accepted = |at| matches!(self.verdict(at, witness), Verdict::Known(_) | Verdict::Take(_));
            if (0..last_taken.max(map.retires)).any(is_accepted) {
                return Some(Flaw::RetiredIsAccepted);
            }
            let is_admitted = self.directories[newest].rank.is_some();
            let present = if is_admitted { newest } else { newest - 1 };
            let is_stopped = present >= map.retires && self.verdict(present, witness) == Verdict::Retired;
            if is_stopped || (is_admitted && !is_accepted(newest)) {
                return Some(Flaw::PresentIsRefused);
            }
        }
        None
    }
}

#[test]
fn f12_a_retired_directory_is_never_accepted_again() {
    assert_sound(Setup { others: 2, without: None }, 14, 10_000);
    assert_sound(Setup { others: 3, without: None }, 10, 10_000);
}

#[test]
fn without_each_rule_a_retired_directory_is_accepted() {
    for rule in [
        Rule::RankStays,
        Rule::OnlyEmptyOnesAreRenewed,
        Rule::RenewedOnesGreetAgain,
        Rule::Floor,
        Rule::JoinRaisesFloor,
    ] {
        assert_found(Setup { others: 2, without: Some(rule) }, 12, Flaw::RetiredIsAccepted);
    }
}
