//! Reads one page of a query: finds keys by the terms of their values (`src/version/terms.rs`).
//!
//! Each node keeps the entries of an index for its own records (`src/replica/index.rs`), and never sends them to be stored
//! elsewhere. An entry only names a *candidate*, and a get says what is there. So an index can't drift from its records.
//!
//! | | rule | without it |
//! | --- | --- | --- |
//! | 1 | The batch of a record adds the entries of its new terms, and deletes those of its lost terms | a crash or a transfer hides a key |
//! | 2 | Each stored sibling counts, even if it has expired | a sibling is missed, or entries stay for ever |
//! | 3 | An unreadable record removes no entry. Versions beside a damage mark get entries | an acknowledged write is missed |
//! | 4 | Each node builds alone, after it has stored the map. It waits at damage, and lists nothing before the end | old records are missed |
//! | 5 | A node that loses entries builds again, and notes that before it forgets the loss | holes stay unnoticed |
//! | 6 | The id of an index has the map version that created it | a new index answers with the entries of a dropped one |
//! | 7 | All owners are asked, and `r` of each list of each partition must answer, with a complete copy and in the same epoch | moves and refills hide keys |
//! | 8 | Listings are united only up to the earliest end of one that has more | the cursor jumps over keys |
//! | 9 | A candidate becomes a row if a get finds its very term in a live value. A failed get fails the page | stale, undecided or missing rows |
//! | 10 | The cursor is the last candidate that was examined, and the limit counts rows | stale candidates end a query early |
//! | 11 | Entries and bounds have cut terms, and the value of the get is compared exactly | long terms fail writes, or are missed |
//! | 12 | A node may leave out an entry whose own record has expired. A newer acknowledged value is listed by another node (rule 7) | each expired value costs a get until it is purged |
//!
//! This machine keeps rules 7 to 10.
//!
//! Caveats:
//! - An unfinished or failed write that removes a term, or whose TTL has ended, can hide its key, while a get still shows the old value.
//! - A query is no snapshot. A key whose term changes meanwhile may come twice, or not at all.
//! - Terms that are equal when they are cut have no order, and a key has one row for all of them.

use std::collections::{BTreeSet, VecDeque};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::canary::{self, Canary};
use crate::machine::Machine;
use crate::ring::transition::replicas::{OwnerList, Replicas};
use crate::types::error::{Cause, Failure, Invalid, Refusal};
use crate::types::ids::{MapVersion, NodeId, PartitionId};
use crate::types::index::Index;
use crate::types::key::Key;
use crate::types::limits::{QUERY_GETS, SCAN_PAGE_BYTES};
use crate::types::policy::Level;
use crate::types::time::Mono;
use crate::version::entries::{self, Bounds};
use crate::version::record::Live;
use crate::version::terms::Terms;

/// The first entries that one node has in a range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// In the order of the query.
    pub entries: Vec<Vec<u8>>,
    /// Whether the node has more after these.
    pub more: bool,
    /// The map that the node had before and after it read them.
    pub map: MapVersion,
    /// The partitions in which it would have refused a get at one of these times.
    pub incomplete: BTreeSet<PartitionId>,
}

/// A quorum that the query has not reached yet: `r` of these owners must list the entries of these partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need {
    partitions: Arc<[PartitionId]>,
    epoch: MapVersion,
    /// Sorted.
    owners: Arc<[NodeId]>,
    r: u8,
    answered: u8,
    counted: u8,
}

impl Need {
    /// What a get with this level would need.
    pub fn of(partition: PartitionId, replicas: Replicas, r: Option<Level>) -> Result<Vec<Need>, Invalid> {
        let epoch = replicas.version.epoch;
        let lists = [replicas.owners].into_iter().chain(replicas.second);
        let need = |mut list: OwnerList| {
            list.nodes.sort_unstable();
            Ok(Need {
                partitions: [partition].into(),
                epoch,
                r: list.r(r)?,
                owners: list.nodes[..].into(),
                answered: 0,
                counted: 0,
            })
        };
        lists.map(need).collect()
    }

    /// Makes one need of those that differ only in their partitions. A small cluster then has few, however many partitions it has.
    pub fn merged(mut needs: Vec<Need>) -> Vec<Need> {
        let kind = |need: &Need| (need.epoch, need.r, need.owners.clone());
        needs.sort_by_key(kind);
        let merge = |alike: &[Need]| Need {
            partitions: alike.iter().flat_map(|need| need.partitions.iter().copied()).collect(),
            ..alike[0].clone()
        };
        needs.chunk_by(|a, b| kind(a) == kind(b)).map(merge).collect()
    }

    /// The part of this need that is about these partitions, if it has any.
    pub fn within(&self, partitions: &RangeInclusive<PartitionId>) -> Option<Need> {
        let part: Arc<[PartitionId]> =
            self.partitions.iter().copied().filter(|at| partitions.contains(at)).collect();
        (!part.is_empty()).then(|| Need { partitions: part, ..self.clone() })
    }

    /// Makes one need for the `incomplete` partitions and one for the rest. A node that lacks some still counts for the rest.
    fn split(&self, incomplete: &BTreeSet<PartitionId>) -> impl Iterator<Item = Need> {
        let (some, others): (Vec<_>, Vec<_>) = self.partitions.iter().partition(|at| incomplete.contains(at));
        [some, others]
            .into_iter()
            .filter(|part| !part.is_empty())
            .map(|part| Need { partitions: part.into(), ..self.clone() })
    }

    fn is_impossible(&self) -> bool {
        self.owners.len() - usize::from(self.answered - self.counted) < self.r.into()
    }
}

/// All that is known before the first peer request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub index: Index,
    pub bounds: Bounds,
    /// The entries of the bounds that lie after the cursor.
    pub range: Range<Vec<u8>>,
    pub reverse: bool,
    /// The most rows of the page, at least 1.
    pub limit: usize,
    /// The expected size of a row, which limits how many gets run at once. It grows to the size of the largest row found.
    pub row_bytes: usize,
    /// The map that `needs` come from.
    pub map: MapVersion,
    pub needs: Vec<Need>,
    /// From this time on the page ends after its running gets. So many stale candidates cause no timeout.
    pub reply_at: Mono,
}

/// What a get has returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    pub siblings: Vec<Live>,
    pub context: Bytes,
}

/// At least one of the siblings has the term.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    pub term: String,
    pub key: Key,
    pub found: Found,
}

impl Row {
    /// Counts against the limits of a page and of the client.
    pub fn bytes(&self) -> usize {
        let values: usize = self.found.siblings.iter().map(|live| live.value.len()).sum();
        self.term.len() + self.key.bytes() + self.found.context.len() + values
    }
}

/// What can happen to a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Comes first.
    Start,
    /// The answer to [`Effect::List`], or why there is none. It must come by the deadline.
    Listed(NodeId, Result<Listing, String>),
    /// The results of [`Effect::Get`], in its order.
    Got(Vec<Result<Found, Failure>>),
}

/// The last three end the page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Ask this node for the first entries of the range.
    List(NodeId),
    /// Get these keys.
    Get(Vec<Key>),
    /// The rows, and the entry after which the query goes on, if it does.
    Reply(Vec<Row>, Option<Vec<u8>>),
    /// Begin again with the newer map of this node, or fail like this.
    Outdated(NodeId, Failure),
    /// No rows are returned.
    Fail(Failure),
}

/// Too few nodes have listed their entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortfall {
    /// A node with a newer map, under which the listing may succeed.
    pub ahead: Option<NodeId>,
    pub failure: Failure,
}

/// Collects the listings of one range until each need is met (rules 7 and 8). The drain of a history uses it too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listings {
    /// Names the index in an error.
    subject: String,
    /// The map that the needs come from.
    map: MapVersion,
    needs: Vec<Need>,
    awaited: BTreeSet<NodeId>,
    listings: Vec<Listing>,
    refusals: Vec<Refusal>,
    ahead: Option<NodeId>,
}

impl Listings {
    /// There must be at least one need.
    pub fn new(subject: String, map: MapVersion, needs: Vec<Need>) -> Listings {
        let awaited = needs.iter().flat_map(|need| need.owners.iter().copied()).collect();
        Listings { subject, map, needs, awaited, listings: Vec::new(), refusals: Vec::new(), ahead: None }
    }

    /// The nodes whose answers are missing. At first these are all that must be asked.
    pub fn awaited(&self) -> impl Iterator<Item = NodeId> {
        self.awaited.iter().copied()
    }

    /// Returns the outcome once, at the last answer at the latest.
    pub fn add(&mut self, node: NodeId, answer: Result<Listing, String>) -> Option<Result<(), Shortfall>> {
        if !self.awaited.remove(&node) {
            return None;
        }
        let outcome = self.count(node, answer)?;
        self.awaited.clear();
        Some(outcome)
    }

    /// Rule 7.
    fn count(&mut self, node: NodeId, answer: Result<Listing, String>) -> Option<Result<(), Shortfall>> {
        let map = self.map;
        if let Some(Listing { incomplete, .. }) =
            answer.as_ref().ok().filter(|listing| !listing.incomplete.is_empty())
        {
            self.needs = self.needs.iter().flat_map(|need| need.split(incomplete)).collect();
        }
        let mut why = None;
        for need in self.needs.iter_mut().filter(|need| need.owners.contains(&node)) {
            need.answered += 1;
            match &answer {
                Err(problem) => why = Some(problem.as_str()),
                Ok(listing)
                    if !(need.epoch..=map).contains(&listing.map)
                        && !canary::is_on(Canary::ListingOfOtherEpoch) =>
                {
                    why = Some("it has another cluster map");
                }
                Ok(listing)
                    if listing.incomplete.contains(&need.partitions[0])
                        && !canary::is_on(Canary::ListingOfIncomplete) =>
                {
                    why = Some("it lacks records of some partitions");
                }
                Ok(_) => need.counted += 1,
            }
        }
        self.refusals.extend(why.map(|why| Refusal { node, name: node.to_string(), why: why.into() }));
        self.ahead = answer.as_ref().is_ok_and(|listing| listing.map > map).then_some(node).or(self.ahead);
        self.listings.extend(answer);
        self.needs.retain(|need| need.counted + u8::from(canary::is_on(Canary::ListingsTooFew)) < need.r);
        let Some(need) = self.needs.iter().find(|need| need.is_impossible()) else {
            return self.needs.is_empty().then_some(Ok(()));
        };
        let refusals = self.refusals.iter().filter(|refusal| need.owners.contains(&refusal.node));
        let text = format!("too few replicas can answer from {}: {} needed", self.subject, need.r);
        let failure = Failure {
            required: need.r.into(),
            received: need.counted.into(),
            refusals: refusals.cloned().collect(),
            ..Failure::with_text(Cause::Unavailable, text)
        };
        Some(Err(Shortfall { ahead: self.ahead, failure }))
    }

    /// Rule 8. Returns the entries, and the last one that they cover if more follow it.
    pub fn unite(&mut self, reverse: bool) -> (BTreeSet<Vec<u8>>, Option<Vec<u8>>) {
        let listings = std::mem::take(&mut self.listings);
        let ends =
            listings.iter().filter(|listing| listing.more).filter_map(|listing| listing.entries.last());
        let end = if reverse { ends.max() } else { ends.min() }.cloned();
        let is_covered = |entry: &Vec<u8>| {
            end.as_ref().is_none_or(|end| if reverse { entry >= end } else { entry <= end })
                || canary::is_on(Canary::ListingsUncut)
        };
        let all = listings.into_iter().flat_map(|listing| listing.entries).filter(is_covered).collect();
        (all, end)
    }
}

/// One page of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    /// Its needs have moved to `listings`.
    plan: Plan,
    listings: Listings,
    candidates: VecDeque<Vec<u8>>,
    /// Whether there are entries after the candidates.
    more: bool,
    rows: Vec<Row>,
    bytes: usize,
    /// How many candidates have given no row.
    stale: usize,
    cursor: Option<Vec<u8>>,
}

impl Query {
    /// The plan must have at least one need.
    pub fn new(mut plan: Plan) -> Query {
        let subject = format!("index {:?}", plan.index.name);
        Query {
            listings: Listings::new(subject, plan.map, std::mem::take(&mut plan.needs)),
            plan,
            candidates: VecDeque::new(),
            more: false,
            rows: Vec::new(),
            bytes: 0,
            stale: 0,
            cursor: None,
        }
    }

    fn take_candidates(&mut self) {
        let Plan { index, range, reverse, .. } = &self.plan;
        let (all, end) = self.listings.unite(*reverse);
        // The rights of the client may end where the range ends.
        let is_wanted = |entry: &Vec<u8>| range.contains(entry) && entries::key_of(index, entry).is_some();
        let wanted = all.into_iter().filter(is_wanted);
        self.candidates = if *reverse { wanted.rev().collect() } else { wanted.collect() };
        self.more = end.is_some();
        self.cursor = end;
    }

    /// Rule 9.
    fn examine(&mut self, entry: Vec<u8>, found: Found) {
        let Plan { index, bounds, .. } = &self.plan;
        let key = entries::key_of(index, &entry).expect("a candidate has a key");
        let terms = found.siblings.iter().flat_map(|live| Terms::of(index, &live.value).terms);
        let term = terms.filter(|term| bounds.contains(term)).find(|term| {
            entries::entry(index, term, &key) == entry || canary::is_on(Canary::CandidateBelieved)
        });
        if let Some(term) = term {
            let row = Row { term: term.text, key, found };
            self.bytes += row.bytes();
            self.plan.row_bytes = self.plan.row_bytes.max(row.bytes());
            self.rows.push(row);
        } else {
            self.stale += 1;
        }
        self.cursor = Some(entry);
    }

    fn is_full(&self) -> bool {
        self.rows.len() >= self.plan.limit || self.bytes >= SCAN_PAGE_BYTES
    }

    /// Rule 10. It gets as many keys as will probably fit into the page, and more at once the more of them were stale.
    fn go_on(&mut self, is_late: bool) -> Effect {
        if !self.is_full() && !self.candidates.is_empty() && !is_late {
            let fitting = (SCAN_PAGE_BYTES - self.bytes).div_ceil(self.plan.row_bytes.max(1));
            let wanted = (self.plan.limit - self.rows.len()).max(self.stale).min(fitting).min(QUERY_GETS);
            let next = self.candidates.iter().take(wanted);
            return Effect::Get(next.filter_map(|entry| entries::key_of(&self.plan.index, entry)).collect());
        }
        let goes_on = (self.more || !self.candidates.is_empty())
            && !(self.rows.is_empty() && canary::is_on(Canary::EmptyPageEnds));
        Effect::Reply(std::mem::take(&mut self.rows), self.cursor.take().filter(|_| goes_on))
    }
}

impl Machine for Query {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Start => effects.extend(self.listings.awaited().map(Effect::List)),
            Event::Listed(node, answer) => match self.listings.add(node, answer) {
                None => {}
                Some(Ok(())) => {
                    self.take_candidates();
                    effects.push(self.go_on(false));
                }
                Some(Err(Shortfall { ahead: Some(node), failure })) => {
                    effects.push(Effect::Outdated(node, failure))
                }
                Some(Err(Shortfall { ahead: None, failure })) => effects.push(Effect::Fail(failure)),
            },
            Event::Got(results) => {
                for result in results {
                    if self.is_full() {
                        break;
                    }
                    let entry = self.candidates.pop_front().expect("each get has a candidate");
                    match result {
                        Ok(found) => self.examine(entry, found),
                        Err(failure) => return effects.push(Effect::Fail(failure)),
                    }
                }
                effects.push(self.go_on(now >= self.plan.reply_at));
            }
        }
    }

    fn check_invariants(&self) {
        assert!(self.rows.len() <= self.plan.limit, "a page has more rows than its limit");
        assert!(
            self.candidates.is_empty() || self.listings.needs.is_empty(),
            "too few replicas have named the candidates"
        );
    }
}
