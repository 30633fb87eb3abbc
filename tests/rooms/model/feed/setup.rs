//! The bounds of a search, and the steps that it may take.

use quoral::ring::transition::quorum::Quorum;

use super::version::Kind;

/// Nodes, with one bit for each.
pub type Set = u8;

pub fn each(set: Set) -> impl Iterator<Item = usize> {
    (0..(Set::BITS - set.leading_zeros()) as usize).filter(move |node| has(set, *node))
}

pub fn has(set: Set, node: usize) -> bool {
    set >> node & 1 == 1
}

/// How often each of these may still happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Budget {
    pub crashes: u8,
    pub lost_disks: u8,
    /// Trims, damaged rows, refills without pages, and nodes that leave the cluster.
    pub gaps: u8,
    pub purges: u8,
    pub repairs: u8,
    pub sloppy_writes: u8,
    pub changes: u8,
    /// Changes of the owners that go back or are aborted.
    pub retreats: u8,
    pub resumes: u8,
    pub early_listings: u8,
}

impl Budget {
    pub const fn all(count: u8) -> Budget {
        Budget {
            crashes: count,
            lost_disks: count,
            gaps: count,
            purges: count,
            repairs: count,
            sloppy_writes: count,
            changes: count,
            retreats: count,
            resumes: count,
            early_listings: count,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Setup {
    /// The first `n` of them are the first owners.
    pub nodes: usize,
    pub quorum: Quorum,
    pub is_cas: bool,
    /// Whether the owners have a value whose entries are older than any reader looks back.
    pub has_old_value: bool,
    pub writes: &'static [Kind],
    /// For each page of the scan, whether the key is in its range. Without pages the reader begins "now".
    pub pages: &'static [bool],
    /// So many nodes may miss one peer request or one map.
    pub silent: u32,
    pub budget: Budget,
    /// The search begins after these steps.
    pub first: &'static [Step],
    pub bug: Option<DriverBug>,
}

/// Canaries in the parts that the model replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DriverBug {
    /// Rule 1.
    UnsyncedListed,
    /// Rule 2: equal copies of a `cas` version pass as decided.
    CopiesDecide,
    /// Rule 3: owners store the copy of a witness if only the epoch is theirs.
    StaleWitnessStored,
    /// Rule 8: a page leaves out a delete although a round has sent a value.
    ScannedDeleteDropped,
}

/// A set has the nodes that answer, or that hear of the new map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The next write begins. A `cas` write has the promises of these nodes.
    Write(Set),
    Store {
        write: usize,
        node: usize,
    },
    /// Fallbacks acknowledge the oldest open write, and keep a hint.
    Sloppy,
    Hint(usize),
    Repair {
        from: usize,
        to: usize,
    },
    Expire,
    Purge(Set),
    Crash(usize),
    LoseDisk(usize),
    Trim(usize),
    Damage(usize),
    ReadPage {
        from: usize,
        to: usize,
    },
    StorePage(usize),
    SkipPages(usize),
    /// The node completes its copy from these others.
    Compare(usize, Set),
    /// These become the next owners.
    Commit(Set),
    /// Join or retire.
    Advance(Set),
    /// Back or abort.
    Retreat(Set),
    Leave(usize),
    Learn(usize),
    Open(Set),
    /// The client goes on with its last cursor, at a node that has the same map as this one.
    Resume(usize),
    /// The reader's node gets the newest map.
    Follow,
    /// One node answers the next round before the others.
    ListEarly(usize),
    Round(Set),
    Scan(Set),
    Get(Set),
    Hear(Set),
    /// The lookup fails.
    GiveUp,
}

impl Setup {
    pub fn everyone(&self) -> Set {
        (1 << self.nodes) - 1
    }

    /// All steps, with one list for each kind.
    pub fn steps(&self) -> Vec<Vec<Step>> {
        use Step::*;
        let nodes = 0..self.nodes;
        let sets = 0..=self.everyone();
        let most = sets.clone().filter(|set| (self.everyone() & !set).count_ones() <= self.silent);
        let pairs = || nodes.clone().flat_map(|one| nodes.clone().map(move |other| (one, other)));
        let mut steps = Vec::from([Sloppy, Expire, Follow, GiveUp].map(|step| vec![step]));
        let of_node =
            [Hint, Crash, LoseDisk, Trim, Damage, StorePage, SkipPages, Leave, Learn, Resume, ListEarly];
        steps.extend(of_node.map(|step| nodes.clone().map(step).collect()));
        steps.extend([Write, Commit, Get].map(|step| sets.clone().map(step).collect()));
        steps.extend(
            [Purge, Advance, Retreat, Open, Round, Scan, Hear].map(|step| most.clone().map(step).collect()),
        );
        steps.push(pairs().map(|(write, node)| Store { write, node }).collect());
        steps.push(pairs().map(|(from, to)| Repair { from, to }).collect());
        steps.push(pairs().map(|(from, to)| ReadPage { from, to }).collect());
        steps.push(nodes.flat_map(|node| most.clone().map(move |set| Compare(node, set))).collect());
        steps
    }
}
