//! Makes one tree equal on this node and a peer.
//!
//! The state machine in `src/antientropy/exchange.rs` decides which peer requests are sent. The code here sends
//! them, and has the records that differ fetched and sent (`pages.rs`).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{Semaphore, watch};

use super::own::OwnTrees;
use crate::antientropy::exchange::{
    COMPARE_FOR, Effect, Event, Exchange, Settling, compares_root, own_lists, resolve, sections,
};
use crate::antientropy::forest::Listed;
use crate::antientropy::pace;
use crate::antientropy::progress::{LeftOut, Progress, Purpose};
use crate::antientropy::ranges::ListedRange;
use crate::antientropy::records::span_of;
use crate::antientropy::shared::SharedTree;
use crate::antientropy::tree::{Salt, TreeNode};
use crate::machine::Machine as _;
use crate::node::admission::Admission;
use crate::node::host::env::CommitMode;
use crate::node::host::setting::Setting;
use crate::node::peers::ask::AskError;
use crate::node::peers::links::Links;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::ring::transition::stake::Ticket;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::trees::{CompareLists, CompareNodes};
use crate::rpc::messages::{PeerRequest, Reason};
use crate::storage::span::Span;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::workers::Work;
use crate::types::backlog::Backlog;
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::REPAIR_RATE_DEFAULT;
use crate::types::policy::Conflicts;
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

/// How long a peer may take for an answer.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const _: () = assert!(COMPARE_FOR.as_secs() < ANSWER_WITHIN.as_secs(), "the peer answers in time");

/// Why an exchange did not succeed. A later one continues.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Broken {
    /// The peer can't be reached.
    #[error("the peer does not answer")]
    Silent,
    /// The peer can be reached, and did not answer in time.
    #[error("the peer did not answer within {} seconds", ANSWER_WITHIN.as_secs())]
    Late,
    /// The peer refused.
    #[error("refused: {0}")]
    Refused(String),
    /// The tree is being exchanged with another node, here or on the peer.
    #[error("the tree is being exchanged with another node")]
    Taken,
    /// The peer's answer can't be used.
    #[error("the answer makes no sense")]
    Nonsense,
    /// A part of the own tree is being rebuilt.
    #[error("a part of the own tree is being rebuilt")]
    NotReady,
    /// The own storage failed, or is full.
    #[error("{0}")]
    Storage(String),
}

impl From<AskError> for Broken {
    fn from(error: AskError) -> Broken {
        match error {
            AskError::NotSent(_) | AskError::Lost => Broken::Silent,
            AskError::Late | AskError::Silent => Broken::Late,
            AskError::Nonsense => Broken::Nonsense,
            AskError::Refused(refusal) if refusal.reason == Reason::Taken => Broken::Taken,
            AskError::Refused(refusal) => Broken::Refused(refusal.message),
        }
    }
}

/// What exchanges use of their node.
#[derive(Clone)]
pub struct ExchangeParts {
    /// The own trees.
    pub trees: OwnTrees,
    /// The other nodes.
    pub links: Arc<Links>,
    /// Whether clients are served, so that an exchange gives way.
    pub admission: Arc<Admission>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// Where long work runs.
    pub mode: CommitMode,
    /// `repair.rate_bytes`.
    pub rate: Setting<u64>,
    /// The greatest age of a record that may still be stored. An older one might bring back a purged key.
    pub message_age: Duration,
    /// The exchanges of a change of the nodes or of a refill that may move records at a time. Hundreds of them compare their sums at once.
    pub movers: Arc<Semaphore>,
}

impl ExchangeParts {
    /// `clock.max_skew_ms`.
    pub fn max_skew_ms(&self) -> u64 {
        self.trees.committer.with_minter(|minter| minter.clock().max_skew_ms())
    }
}

/// A conversation with a peer about trees.
#[derive(Clone, Copy)]
pub struct Talk<'a> {
    /// What it uses of its node.
    pub parts: &'a ExchangeParts,
    /// The peer.
    pub peer: NodeId,
    /// Where the work is counted.
    pub progress: &'a watch::Sender<Progress>,
    /// Why trees are compared.
    pub purpose: Purpose,
    /// How sums and fingerprints are shortened in messages.
    pub salt: Salt,
    /// The version of the owners that both nodes must know. `None` while the roots of many trees are compared.
    pub owners: Option<OwnersVersion>,
    /// The request of a partition copy, if this node copies the tree. What the peer sends is stored only if the copy still
    /// waits for its answer.
    pub ticket: Option<Ticket>,
    /// How many sections of the tree are being exchanged at once.
    pub sections: usize,
}

impl Talk<'_> {
    /// Asks the peer, and then rests.
    pub async fn ask<Q: PeerRequest + Clone>(&self, request: Q) -> Result<Q::Answer, Broken> {
        let links = &self.parts.links;
        let until = links.now() + ANSWER_WITHIN;
        let sent = match self.owners {
            Some(owners) => {
                let request = BasedOn { owners, request };
                links.ask_patiently(self.peer, request, until, ANSWER_WITHIN).await?
            }
            None => links.ask_patiently(self.peer, request, until, ANSWER_WITHIN).await?,
        };
        let (answer, bytes) = sent.with_bytes().await;
        self.pay(bytes).await;
        Ok(answer?)
    }

    /// Counts the bytes of messages, and rests as long as `src/antientropy/pace.rs` says.
    pub(super) async fn pay(&self, bytes: usize) {
        let ExchangeParts { trees, admission, metrics, .. } = self.parts;
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        metrics.repair.bytes.inc_by(bytes);
        let behind = self.progress.borrow().catch_up.age(trees.clock.mono());
        if matches!(self.purpose, Purpose::Schedule | Purpose::Asked(_)) {
            metrics.workers.backlog(Work::AntiEntropy, Backlog::of(behind.unwrap_or_default()));
        }
        let of_all_sections = bytes.saturating_mul(self.sections as u64);
        let rate = self.parts.rate.get();
        let rest = pace::rest(rate, of_all_sections, behind.is_some(), admission.is_busy());
        self.parts.rate.rest(rest, rate).await;
    }

    /// Makes a tree equal on both nodes, except for new writes and for the records that the result counts.
    /// `items` is the number of records in the larger tree.
    pub async fn exchange(&self, tree: SharedTree, items: u64) -> Result<LeftOut, Broken> {
        let exchanged = self.run_sections(tree.tree, tree.conflicts, items).await;
        self.parts.trees.leave(self.parts.trees.me);
        exchanged
    }

    /// Fails if the tree is being exchanged with another node.
    fn enter(&self, tree: TreeId) -> Result<(), Broken> {
        let trees = &self.parts.trees;
        if trees.may_enter(trees.me, tree, self.salt) { Ok(()) } else { Err(Broken::Taken) }
    }

    /// Which records are too new to be exchanged.
    fn settling(&self) -> Settling {
        let awaited = match self.purpose {
            Purpose::Refill | Purpose::HandOn(_) => return Settling::NONE,
            Purpose::Schedule => Stamp(u64::MAX),
            Purpose::Asked(awaited) => awaited,
        };
        Settling::at(self.parts.trees.clock.wall(), self.parts.max_skew_ms(), awaited)
    }

    /// Whether several sections of a tree may be exchanged at once.
    fn may_divide(&self) -> bool {
        // A node that copies partitions already works on several trees at once. A configured `repair.rate_bytes` asks for a slow repair.
        matches!(self.purpose, Purpose::Schedule | Purpose::Asked(_))
            && self.parts.rate.get() == REPAIR_RATE_DEFAULT
    }

    async fn run_sections(&self, tree: TreeId, conflicts: Conflicts, items: u64) -> Result<LeftOut, Broken> {
        if !(compares_root(items) && self.may_divide()) {
            return self.run(Exchange::new(), tree, conflicts, items).await;
        }
        let sections = sections(self.compare(tree, vec![TreeNode::ROOT]).await?);
        let talk = Talk { sections: sections.len(), ..*self };
        let runs =
            sections.into_iter().map(|section| talk.run(Exchange::of(section), tree, conflicts, items));
        let mut results = join_all(runs).await;
        // The first error is returned. `Taken` only says that another node repairs the tree, so it goes behind the real failures.
        results.sort_by_key(|result| *result == Err(Broken::Taken));
        results.into_iter().try_fold(LeftOut::default(), |all, left| Ok(all.and(left?)))
    }

    async fn run(
        &self,
        mut machine: Exchange,
        tree: TreeId,
        conflicts: Conflicts,
        items: u64,
    ) -> Result<LeftOut, Broken> {
        let mut effects = Vec::new();
        let mut left = LeftOut::default();
        let mut failure = None;
        let mut event = Event::Start(items);
        loop {
            machine.checked_step(Mono(0), event, &mut effects);
            let answered = match effects.pop().expect("an exchange asks for something until it has ended") {
                Effect::Compare(nodes) => self.compare(tree, nodes).await.map(Event::Differ),
                Effect::List(nodes) => self.list(tree, conflicts, nodes, &mut left).await,
                Effect::Finish { .. } => return failure.map_or(Ok(left), Err),
            };
            event = answered.unwrap_or_else(|broken| {
                failure = Some(broken);
                Event::Failed
            });
        }
    }

    /// Asks the peer which children of these tree nodes differ.
    async fn compare(&self, tree: TreeId, nodes: Vec<TreeNode>) -> Result<Vec<TreeNode>, Broken> {
        self.enter(tree)?;
        let trees = self.parts.trees.clone();
        let salt = self.salt;
        let sums = self.parts.mode.run_apart(move || {
            let sums = |node: TreeNode| Some((node, trees.children(tree, node, salt)?));
            nodes.into_iter().map(sums).collect::<Option<Vec<_>>>()
        });
        let nodes = sums.await.flatten().ok_or(Broken::NotReady)?;
        let differ = self.ask(CompareNodes { tree, salt, nodes }).await?;
        Ok(differ.into_iter().flatten().collect())
    }

    async fn list(
        &self,
        tree: TreeId,
        conflicts: Conflicts,
        nodes: Vec<TreeNode>,
        left: &mut LeftOut,
    ) -> Result<Event, Broken> {
        self.enter(tree)?;
        let divisible = nodes.first().copied().filter(|first| first.is_leaf());
        let lists = self.own_lists(tree, nodes).await?;
        let mut answer = Vec::new();
        if !lists.is_empty() {
            let lists = lists.iter().map(|(node, list)| (*node, self.shorten(list))).collect();
            answer = self.ask(CompareLists { tree, salt: self.salt, lists, span: None }).await?;
        }
        if let Some(leaf) = divisible
            && answer.first().is_none_or(|first| !first.whole)
        {
            return self.list_in_ranges(tree, conflicts, leaf, left).await;
        }
        if lists.is_empty() {
            return Ok(Event::TooMany);
        }
        let settling = self.settling();
        let mut covered = 0;
        let mut differences = Vec::new();
        for ((node, own), compared) in lists.iter().zip(&answer) {
            let resolved = resolve(conflicts, own, self.salt, compared, &settling);
            let (awaited, later) = (resolved.awaited, resolved.later);
            differences.push((*node, resolved));
            // The peer has compared only a part of this list. The tree node is listed again, and its records
            // are counted then.
            if !compared.whole {
                break;
            }
            left.awaited += awaited;
            left.later += later;
            covered += 1;
        }
        let (received, sent) = self.repair(tree, None, differences, left).await?;
        Ok(Event::Listed { nodes: covered, received, sent })
    }

    /// Compares and repairs a leaf that is too large for one list (`src/antientropy/ranges.rs`).
    async fn list_in_ranges(
        &self,
        tree: TreeId,
        conflicts: Conflicts,
        leaf: TreeNode,
        left: &mut LeftOut,
    ) -> Result<Event, Broken> {
        let salt = self.salt;
        let mut rest = span_of(tree, leaf);
        let mut received = 0;
        let mut sent = 0;
        while rest.from < rest.to {
            self.enter(tree)?;
            let own = self.own_range(tree, leaf, rest.clone()).await?;
            let lists = vec![(leaf, self.shorten(&own.records))];
            let answer = self.ask(CompareLists { tree, salt, lists, span: Some(own.span.clone()) }).await?;
            let compared = answer.first().ok_or(Broken::Nonsense)?;
            let own = own.covered_by(compared).ok_or(Broken::Nonsense)?;
            let resolved = resolve(conflicts, &own.records, salt, compared, &self.settling());
            left.awaited += resolved.awaited;
            left.later += resolved.later;
            rest.from = own.span.to.clone();
            let (got, given) = self.repair(tree, Some(own.span), vec![(leaf, resolved)], left).await?;
            received += got;
            sent += given;
        }
        Ok(Event::Listed { nodes: 1, received, sent })
    }

    fn shorten(&self, list: &[Listed]) -> Vec<u64> {
        list.iter().map(|record| self.salt.shorten(record.item)).collect()
    }

    async fn own_range(&self, tree: TreeId, leaf: TreeNode, rest: Span) -> Result<ListedRange, Broken> {
        let trees = self.parts.trees.clone();
        let range = self.parts.mode.run_apart(move || {
            trees.with_records_in(&rest, |records| ListedRange::first(records, tree, leaf, &rest))
        });
        range.await.ok_or(Broken::NotReady)?.map_err(|error| Broken::Storage(error.to_string()))
    }

    /// Lists the records of the first tree nodes, as many as fit into a request. Returns nothing if the
    /// first one has too many records.
    async fn own_lists(
        &self,
        tree: TreeId,
        nodes: Vec<TreeNode>,
    ) -> Result<Vec<(TreeNode, Vec<Listed>)>, Broken> {
        let trees = self.parts.trees.clone();
        let lists = self.parts.mode.run_apart(move || {
            let now = || trees.clock.mono();
            trees.with_records(|records| own_lists(records, tree, &nodes, &now))
        });
        let lists = lists.await.ok_or(Broken::NotReady)?;
        lists.map_err(|error| Broken::Storage(error.to_string()))
    }
}
