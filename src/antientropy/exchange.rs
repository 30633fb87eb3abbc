//! How a replica finds and repairs the differences between its tree and another replica's. This is the side
//! that asks.
//!
//! Rules, each with a script in `scripts/exchange_*.txt`:
//! 1. If two nodes of the trees differ, their children are compared, many in one message. When few records
//!    are left under a node, they are listed instead, because that is cheaper.
//! 2. The other replica answers a list with the records that only it has, and with those that it lacks. This
//!    side then fetches the records that it lacks itself, and sends those that the other replica lacks. If
//!    both have a version of a key, only the newer one is sent ([`resolve`]). The next list is sent after all
//!    these records are stored, so the records of at most one list are on their way.
//! 3. Nodes that the other replica did not get to are listed again.
//! 4. If a node has too many records for a list, its children are compared. The same is done if a list was
//!    answered only in part and hardly any of it could be repaired. A leaf has no children, so the driver
//!    lists it in parts instead (`ranges.rs`).
//! 5. The exchange ends when nothing is left to compare, or at the first failure. The next exchange finds
//!    what was not repaired, because the trees still differ there.
//!
//! Records that were written during the exchange, or just before it, are probably on their way already. Both
//! sides leave them out ([`Settling`]).
//!
//! A *section* is a group of children of the root ([`sections`]). If much of a tree differs, each section gets a state machine of its own.
//! These machines run at the same time, and the rules and invariants hold for each of them.
//!
//! Invariants: one peer request is open at a time, and it has at most [`NODES`] nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::forest::Listed;
use super::records::{Records, list};
use super::tree::{LEAF_BITS, Salt, TreeNode};
use crate::canary::{self, Canary};
use crate::machine::Machine;
use crate::storage::StorageError;
use crate::storage::span::successor;
use crate::types::ids::TreeId;
use crate::types::policy::Conflicts;
use crate::types::time::{Mono, WallMs};
use crate::version::hlc::Stamp;

/// The most tree nodes that one replica asks the other about in one message (a *request*).
pub const NODES: usize = 64;
/// Into how many sections a tree is divided if much of it differs.
const SECTIONS: usize = 4;
/// If a tree node probably has more records than this, its children are compared first, and its records are
/// not listed yet. In a message, a list takes 4 bytes for each record, and the children of a tree node take
/// up to 64 bytes.
const LIST_ITEMS: u64 = 16;
/// The most records that a list of one tree node may have.
pub const LIST_MAX: usize = 2_048;
/// The most records that all lists in one request may have together, if the request is about more than one
/// tree node.
pub const LIST_ALL: usize = 4_096;
/// After this time a replica stops comparing the lists in a request, and answers with what it has found. The
/// time is shorter than the one for which the other replica waits.
pub const COMPARE_FOR: Duration = Duration::from_secs(5);
/// If a list is answered only in part, and fewer records than this were repaired, the children of the tree
/// node are compared instead.
const LIST_FEW: u64 = 512;
const _: () = assert!(LIST_MAX <= LIST_ALL, "the longest list fits into a request");
const _: () =
    assert!(LIST_ITEMS < LIST_MAX as u64, "a tree node whose records are listed is seldom too large");
/// A version must be this old before anti-entropy exchanges it. A younger one is probably still on its way as
/// a normal write.
pub const SETTLE: Duration = Duration::from_secs(5);

/// Decides which versions are too new to be exchanged, because the normal writes will probably still bring
/// them to the other replica.
///
/// These are the versions of the last [`SETTLE`], by the clock of the side that asks, and those whose stamps
/// are ahead of that clock by no more than the allowed clock skew. A stamp that is further ahead comes from a
/// wrong clock. Replicas refuse new writes with such stamps, so only an exchange can bring these versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settling {
    after: Stamp,
    until: Stamp,
    /// The repair of an operator waits for versions with stamps up to this one.
    awaited: Stamp,
}

impl Settling {
    /// The rule for an exchange that leaves out no version.
    pub const NONE: Settling =
        Settling { after: Stamp(u64::MAX), until: Stamp(u64::MAX), awaited: Stamp(u64::MAX) };

    /// The rule at the time `now`. A repair of an operator waits for all versions with stamps up to
    /// `awaited`.
    pub fn at(now: WallMs, max_skew_ms: u64, awaited: Stamp) -> Settling {
        let settle = u64::try_from(SETTLE.as_millis()).unwrap_or(u64::MAX);
        let until = Stamp::at(WallMs(now.0.saturating_add(max_skew_ms).saturating_add(1)));
        Settling { after: Stamp::at(WallMs(now.0.saturating_sub(settle))), until, awaited }
    }

    /// Whether an exchange leaves out a version with this stamp, because it is too new.
    pub fn has(&self, stamp: Stamp) -> bool {
        self.after < stamp && stamp <= self.until
    }

    fn is_awaited(&self, stamp: Stamp) -> bool {
        stamp <= self.awaited
    }

    /// An exchange at the time `now` leaves out no version that was written before the returned time, unless
    /// clocks differ by more than the allowed skew.
    pub fn since(now: WallMs, max_skew_ms: u64) -> WallMs {
        let all = Settling::at(now, max_skew_ms, Stamp::default());
        WallMs(all.after.wall().0.saturating_sub(max_skew_ms))
    }
}

/// What can happen to an exchange.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Begins the exchange, because the roots of the two trees differ. The number says how many records the
    /// larger tree has.
    Start(u64),
    /// The children of some tree nodes were compared. These are the children that differ.
    Differ(Vec<TreeNode>),
    /// The first tree node of the request has too many records for a list.
    TooMany,
    /// The lists of the first `nodes` tree nodes of the request were compared, and all their differences are
    /// repaired and stored.
    Listed {
        /// The number of tree nodes that are repaired.
        nodes: usize,
        /// The number of records that this replica has received and stored.
        received: u64,
        /// The number of records that were sent to the other replica and stored there.
        sent: u64,
    },
    /// The other replica did not answer, or a record could not be stored.
    Failed,
}

/// What the machine asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Compare the sums of the children of these tree nodes with those of the other replica.
    Compare(Vec<TreeNode>),
    /// Send the other replica lists of the records under these tree nodes.
    List(Vec<TreeNode>),
    /// The exchange has ended.
    Finish {
        /// Whether all differences were compared.
        whole: bool,
        /// The number of records that this replica has received.
        received: u64,
        /// The number of records that this replica has sent.
        sent: u64,
    },
}

/// The state machine of one exchange.
#[derive(Debug, Clone)]
pub struct Exchange {
    /// The depth in the tree, in bits of the path, from which on the records of a tree node are listed. For a
    /// node above that depth, its children are compared.
    list_bits: u8,
    /// The tree nodes at which the exchange begins: the root, or some children of the root that differ on the two replicas.
    section: Vec<TreeNode>,
    compare: Vec<TreeNode>,
    list: Vec<TreeNode>,
    /// The tree nodes of the request that the other replica has not answered yet.
    asked: Vec<TreeNode>,
    received: u64,
    sent: u64,
    over: bool,
}

impl Default for Exchange {
    fn default() -> Exchange {
        Exchange::new()
    }
}

impl Exchange {
    /// The state of an exchange that has not begun.
    pub fn new() -> Exchange {
        Exchange::of(vec![TreeNode::ROOT])
    }

    /// The state of an exchange that will repair only the records below these tree nodes.
    pub fn of(section: Vec<TreeNode>) -> Exchange {
        Exchange {
            list_bits: 0,
            section,
            compare: Vec::new(),
            list: Vec::new(),
            asked: Vec::new(),
            received: 0,
            sent: 0,
            over: false,
        }
    }

    fn sort_in(&mut self, nodes: impl IntoIterator<Item = TreeNode>) {
        for node in nodes {
            match node.bits() >= self.list_bits {
                true => self.list.push(node),
                false => self.compare.push(node),
            }
        }
    }

    /// Sends the next request. Requests with lists come first, because a comparison of children adds more
    /// tree nodes to the work.
    fn ask(&mut self, effects: &mut Vec<Effect>) {
        let is_list = !self.list.is_empty();
        let stack = if is_list { &mut self.list } else { &mut self.compare };
        self.asked = stack.split_off(stack.len().saturating_sub(NODES));
        self.asked.reverse();
        match (self.asked.is_empty(), is_list) {
            (true, _) => self.finish(true, effects),
            (false, true) => effects.push(Effect::List(self.asked.clone())),
            (false, false) => effects.push(Effect::Compare(self.asked.clone())),
        }
    }

    /// Compares the children of the first tree node of the request, because each child may have few enough
    /// records for a list. The other tree nodes of the request are listed after that. Returns false if the
    /// request has no tree node.
    fn compare_first(&mut self, effects: &mut Vec<Effect>) -> bool {
        let mut asked = std::mem::take(&mut self.asked).into_iter();
        let Some(node) = asked.next() else { return false };
        assert!(!node.is_leaf(), "a large leaf must be listed in parts");
        self.list.extend(asked.rev());
        self.asked = vec![node];
        effects.push(Effect::Compare(vec![node]));
        true
    }

    fn finish(&mut self, whole: bool, effects: &mut Vec<Effect>) {
        self.over = true;
        let received = self.received;
        let sent = self.sent;
        effects.push(Effect::Finish { whole, received, sent });
    }
}

impl Machine for Exchange {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, _: Mono, event: Event, effects: &mut Vec<Effect>) {
        if self.over {
            return;
        }
        match event {
            Event::Start(items) => {
                let enough = |bits: &u8| items >> *bits <= LIST_ITEMS;
                self.list_bits = [0, 4, 8].into_iter().find(enough).unwrap_or(LEAF_BITS);
                let section = std::mem::take(&mut self.section);
                self.sort_in(section.into_iter().rev());
            }
            Event::Differ(children) => self.sort_in(children.into_iter().rev()),
            Event::TooMany => {
                if self.compare_first(effects) {
                    return;
                }
            }
            Event::Listed { nodes, received, sent } => {
                assert!(nodes <= self.asked.len(), "more lists are compared than were sent");
                self.received += received;
                self.sent += sent;
                // If the same tree node was listed again, the answer would be nearly the same.
                let is_stuck = nodes == 0 && received + sent < LIST_FEW;
                if is_stuck && self.compare_first(effects) {
                    return;
                }
                let rest = std::mem::take(&mut self.asked).into_iter().skip(nodes);
                self.list.extend(rest.rev());
            }
            Event::Failed => return self.finish(false, effects),
        }
        self.ask(effects);
    }

    fn check_invariants(&self) {
        assert!(self.asked.len() <= NODES, "{} nodes to a request", self.asked.len());
        assert!(
            self.list.iter().all(|node| node.bits() >= self.list_bits.min(LEAF_BITS)),
            "a tree node with too many records is listed"
        );
        assert!(
            self.compare.iter().all(|node| node.bits() < self.list_bits),
            "a tree node is compared again and again instead of being listed"
        );
    }
}

/// Whether the children of the root of a tree with so many records are compared. Otherwise the root is listed.
pub fn compares_root(items: u64) -> bool {
    items > LIST_ITEMS
}

/// Divides the differing children of the root into sections, which are repaired at the same time. If all children differ, a replica has
/// missed many writes, and several sections repair them faster. Otherwise there is only one section, which needs fewer messages.
pub fn sections(differ: Vec<TreeNode>) -> Vec<Vec<TreeNode>> {
    if differ.len() < TreeNode::ROOT.fan_out() {
        return vec![differ];
    }
    differ.chunks(differ.len() / SECTIONS).map(<[_]>::to_vec).collect()
}

/// The children of `node` whose sums differ between the two replicas.
pub fn differing(node: TreeNode, mine: &[u64], theirs: &[u64]) -> Vec<TreeNode> {
    let of = |sums: &[u64], at: usize| sums.get(at).copied().unwrap_or(0);
    node.children().enumerate().filter(|(at, _)| of(mine, *at) != of(theirs, *at)).map(|(_, c)| c).collect()
}

/// Describes a record that is missing on the other replica's list. The answer to the list has one such entry
/// for each missing record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnlistedRecord {
    /// The short fingerprint of the record's storage key.
    pub key: u64,
    /// The greatest stamp of the record's versions.
    pub stamp: Stamp,
}

/// The result of comparing the other replica's list with the records of this replica.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ItemsCompared {
    /// The records of this replica that are not on the list.
    pub extra: Vec<UnlistedRecord>,
    /// The records on the list that this replica does not have, by their positions in the list. Empty unless
    /// `whole` or `next` is set.
    pub lacking: Vec<usize>,
    /// Whether this replica has read all its records under the tree node.
    pub whole: bool,
    /// If this replica has stopped within a range of keys, the result is complete for the keys before this one.
    pub next: Option<Vec<u8>>,
}

/// Compares the other replica's list of a tree node with the records of this replica. Stops when `most`
/// records are found that are not on the list.
pub fn compare_items(
    records: &dyn Records,
    tree_id: TreeId,
    node: TreeNode,
    theirs: &[u64],
    most: usize,
    salt: Salt,
) -> Result<ItemsCompared, StorageError> {
    let compared = compare_in_order(records, tree_id, node, theirs, most, salt)?;
    Ok(if compared.whole { compared } else { ItemsCompared { lacking: Vec::new(), next: None, ..compared } })
}

/// Does the same as [`compare_items`], but also says where it has stopped. All listed records from there on count as lacking.
pub fn compare_in_order(
    records: &dyn Records,
    tree_id: TreeId,
    node: TreeNode,
    theirs: &[u64],
    most: usize,
    salt: Salt,
) -> Result<ItemsCompared, StorageError> {
    let listed: BTreeSet<u64> = theirs.iter().copied().collect();
    let mut unseen = listed.clone();
    let mut compared = ItemsCompared { whole: true, ..ItemsCompared::default() };
    records.each(tree_id, node, &mut |record| {
        let item = salt.shorten(record.item);
        unseen.remove(&item);
        if !listed.contains(&item) {
            compared.extra.push(UnlistedRecord { key: record.key_fingerprint(salt), stamp: record.stamp });
        }
        compared.whole = compared.extra.len() < most;
        if !compared.whole {
            compared.next = Some(successor(&record.storage_key));
        }
        compared.whole
    })?;
    if canary::is_on(Canary::RecordForgotten) {
        compared.extra.pop();
    }
    let lacking = theirs.iter().enumerate().filter(|(_, item)| unseen.contains(item));
    compared.lacking = lacking.map(|(at, _)| at).collect();
    Ok(compared)
}

/// Lists the records of the first few of these tree nodes: of as many as fit into a request and can be read
/// in time, but at least of one. Returns no list if the first tree node has too many records.
pub fn own_lists(
    records: &dyn Records,
    tree_id: TreeId,
    nodes: &[TreeNode],
    now: &dyn Fn() -> Mono,
) -> Result<Vec<(TreeNode, Vec<Listed>)>, StorageError> {
    let mut lists = Vec::new();
    let mut all = 0;
    let until = now() + COMPARE_FOR;
    for node in nodes {
        if !lists.is_empty() && now() > until {
            break;
        }
        let Some(listed) = list(records, tree_id, *node, LIST_MAX)? else { break };
        all += listed.len();
        if !lists.is_empty() && all > LIST_ALL {
            break;
        }
        lists.push((*node, listed));
    }
    Ok(lists)
}

/// Compares the first few of the other replica's lists with the records of this replica: as many lists as fit
/// into an answer and can be read in time, but at least one.
pub fn compare_lists(
    records: &dyn Records,
    tree_id: TreeId,
    salt: Salt,
    lists: &[(TreeNode, Vec<u64>)],
    now: &dyn Fn() -> Mono,
) -> Result<Vec<ItemsCompared>, StorageError> {
    let mut answer = Vec::with_capacity(lists.len());
    let mut left = LIST_ALL;
    let until = now() + COMPARE_FOR;
    for (node, theirs) in lists {
        let compared = compare_items(records, tree_id, *node, theirs, left, salt)?;
        left = left.saturating_sub(compared.extra.len());
        let is_last = left == 0 || !compared.whole || now() > until;
        answer.push(compared);
        // The other replica asks about the remaining lists again.
        if is_last {
            break;
        }
    }
    Ok(answer)
}

/// What a replica must do after the other one has answered its list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Resolved {
    /// The records to fetch from the other replica, by the short fingerprints of their keys. If such a record
    /// has changed in the meantime, the other replica sends the newer one.
    pub fetch: Vec<u64>,
    /// The storage keys of the records to send to the other replica.
    pub send: Vec<Vec<u8>>,
    /// The storage keys of records that both replicas have. They are merged with the fetched ones first, and
    /// then sent if the result has versions that the other replica lacks.
    pub send_merged: Vec<Vec<u8>>,
    /// The number of records that are left out because they are too new, and that no repair waits for.
    pub later: u64,
    /// The number of records that are left out because they are too new, although the repair of an operator
    /// waits for them.
    pub awaited: u64,
}

impl Resolved {
    fn leave_out(&mut self, settling: &Settling, stamp: Stamp) {
        match settling.is_awaited(stamp) {
            true => self.awaited += 1,
            false => self.later += 1,
        }
    }
}

/// Compares the other replica's answer with the list that it was sent (`mine`), and decides which records to
/// fetch and which to send. In an `lww` keyspace the newer of two versions is sent. In a `siblings` keyspace
/// the other replica's record is fetched and merged, and the result is sent back if it has more. Versions
/// that are too new are left out.
pub fn resolve(
    conflicts: Conflicts,
    mine: &[Listed],
    salt: Salt,
    answer: &ItemsCompared,
    settling: &Settling,
) -> Resolved {
    let extra: BTreeMap<u64, &UnlistedRecord> = answer.extra.iter().map(|extra| (extra.key, extra)).collect();
    let lacking: BTreeSet<usize> = answer.lacking.iter().copied().collect();
    let mut resolved = Resolved::default();
    let mut left_there = BTreeSet::new();
    for (at, record) in mine.iter().enumerate() {
        let theirs = extra.get(&record.key_fingerprint(salt));
        let is_lacking = lacking.contains(&at);
        if theirs.is_none() && !is_lacking {
            continue;
        }
        if settling.has(record.stamp) {
            // This replica's version is too new to be sent. So the other replica's older version is not
            // fetched either.
            left_there.extend(theirs.map(|theirs| theirs.key));
            resolved.leave_out(settling, record.stamp);
            continue;
        }
        match (theirs, conflicts) {
            (None, _) => resolved.send.push(record.storage_key.clone()),
            (Some(theirs), Conflicts::Lww) if theirs.stamp < record.stamp => {
                left_there.insert(theirs.key);
                resolved.send.push(record.storage_key.clone());
            }
            (Some(theirs), Conflicts::Lww) if theirs.stamp > record.stamp => {}
            (Some(_), Conflicts::Lww | Conflicts::Siblings | Conflicts::Cas) => {
                resolved.send_merged.push(record.storage_key.clone())
            }
        }
    }
    for theirs in answer.extra.iter().filter(|extra| !left_there.contains(&extra.key)) {
        match settling.has(theirs.stamp) {
            true => resolved.leave_out(settling, theirs.stamp),
            false => resolved.fetch.push(theirs.key),
        }
    }
    resolved
}

#[cfg(test)]
#[path = "exchange_tests.rs"]
mod tests;
