//! Peer requests about Merkle trees: compare roots, nodes and lists of records, and fetch the records that
//! differ.
//!
//! Sums and fingerprints are sent in their short forms, see [`Salt`].

use std::collections::BTreeSet;

use bytes::Bytes;

use super::peer_request::{PeerRefusal, PeerRequest, is_in_mask, mask, on_keyspace};
use super::records::{page_of_wire, page_to_wire, partition};
use crate::antientropy::exchange::{ItemsCompared, NODES, UnlistedRecord};
use crate::antientropy::tree::{Salt, Sum, TreeNode};
use crate::proto::{self, answer, operation, root_verdict};
use crate::replica::scan::PageBytes;
use crate::storage::span::Span;
use crate::types::ids::{KeyspaceId, TreeId};
use crate::version::hlc::Stamp;

/// The root of a Merkle tree, as nodes compare it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TreeRoot {
    /// The id of the tree.
    pub tree: TreeId,
    /// The sum of all records in the tree.
    pub sum: Sum,
    /// The number of records in it.
    pub items: u64,
}

/// Asks which of these trees differ from the trees of the answering node. Without any tree, it asks for the empty keyspaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompareRoots(pub Vec<TreeRoot>);

/// Why a root was not found equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RootVerdict {
    /// The trees differ. The answering node's tree has this many records.
    Differs(u64),
    /// A part of the answering node's tree is being rebuilt.
    NotReady,
    /// The answering node does not have this tree.
    NotMine,
}

/// The answer to [`CompareRoots`]. The numbers are positions in the request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RootsCompared {
    /// The roots that were not found equal. All others are equal.
    pub verdicts: Vec<(usize, RootVerdict)>,
    /// The trees that have damaged records on the answering node. An equal root does not mean that such a
    /// tree is equal.
    pub damaged: BTreeSet<usize>,
    /// Only for a request without roots: the keyspaces in which all trees of the answering node are complete and empty.
    pub empty: BTreeSet<KeyspaceId>,
}

fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

impl CompareRoots {
    pub(super) fn read(roots: proto::CompareRoots) -> Result<CompareRoots, PeerRefusal> {
        let root = |root: proto::TreeRoot| {
            let tree =
                TreeId { partition: partition(root.partition)?, keyspace: KeyspaceId(root.keyspace_id) };
            let sum =
                root_sum(&root.sum).ok_or_else(|| PeerRefusal::bad_request("sum: must have 16 bytes"))?;
            Ok(TreeRoot { tree, sum, items: root.items })
        };
        roots.roots.into_iter().map(root).collect::<Result<_, _>>().map(CompareRoots)
    }
}

/// Decodes the sum of a root. An empty tree is sent as no bytes.
fn root_sum(bytes: &[u8]) -> Option<Sum> {
    match bytes {
        [] => Some(Sum::default()),
        bytes => bytes.try_into().ok().map(|bytes| Sum(u128::from_be_bytes(bytes))),
    }
}

impl PeerRequest for CompareRoots {
    type Answer = RootsCompared;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        let root = |root: TreeRoot| proto::TreeRoot {
            partition: root.tree.partition.0.into(),
            keyspace_id: root.tree.keyspace.0,
            sum: match root.sum == Sum::default() {
                true => Bytes::new(),
                false => Bytes::copy_from_slice(&root.sum.0.to_be_bytes()),
            },
            items: root.items,
        };
        let roots = proto::CompareRoots { roots: self.0.into_iter().map(root).collect() };
        on_keyspace(KeyspaceId(0), operation::Kind::CompareRoots(roots))
    }

    fn write_answer((): (), answer: RootsCompared) -> answer::Kind {
        use root_verdict::Verdict;
        let verdict = |(at, verdict): (usize, RootVerdict)| {
            let (verdict, items) = match verdict {
                RootVerdict::Differs(items) => (Verdict::Differs, items),
                RootVerdict::NotReady => (Verdict::NotReady, 0),
                RootVerdict::NotMine => (Verdict::NotMine, 0),
            };
            proto::RootVerdict { at: number(at), verdict: verdict.into(), items }
        };
        answer::Kind::Roots(proto::RootsCompared {
            verdicts: answer.verdicts.into_iter().map(verdict).collect(),
            damaged: answer.damaged.into_iter().map(number).collect(),
            empty_keyspace_ids: answer.empty.into_iter().map(|id| id.0).collect(),
        })
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<RootsCompared> {
        use root_verdict::Verdict;
        let answer::Kind::Roots(roots) = answer else { return None };
        let verdict = |told: proto::RootVerdict| {
            let verdict = match told.verdict() {
                Verdict::Differs => RootVerdict::Differs(told.items),
                Verdict::NotMine => RootVerdict::NotMine,
                Verdict::NotReady | Verdict::Unspecified => RootVerdict::NotReady,
            };
            (told.at as usize, verdict)
        };
        Some(RootsCompared {
            verdicts: roots.verdicts.into_iter().map(verdict).collect(),
            damaged: roots.damaged.into_iter().map(|at| at as usize).collect(),
            empty: roots.empty_keyspace_ids.into_iter().map(KeyspaceId).collect(),
        })
    }
}

/// Encodes the short forms of sums or fingerprints. The salt of the exchange says how many bytes each one
/// has.
fn fingerprints_to_wire(fingerprints: impl IntoIterator<Item = u64>, salt: Salt) -> Vec<u8> {
    let mut out = Vec::new();
    for fingerprint in fingerprints {
        let bytes = fingerprint.to_be_bytes();
        let (cut, kept) = bytes.split_at(8 - salt.width());
        assert!(cut.iter().all(|byte| *byte == 0), "a fingerprint that is cut short equals no other one");
        out.extend_from_slice(kept);
    }
    out
}

fn fingerprint_of(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |fingerprint, byte| fingerprint << 8 | u64::from(*byte))
}

/// Decodes what [`fingerprints_to_wire`] has encoded; `None` if some bytes are left over.
fn fingerprints_of_wire(bytes: &[u8], salt: Salt) -> Option<Vec<u64>> {
    let fingerprints = bytes.chunks_exact(salt.width());
    fingerprints.remainder().is_empty().then(|| fingerprints.map(fingerprint_of).collect())
}

/// Encodes the sums of the children of a tree node: a bit for each child that has records, then the sums of
/// these.
fn sums_to_wire(node: TreeNode, sums: &[u64], salt: Salt) -> Vec<u8> {
    assert_eq!(sums.len(), node.fan_out(), "a sum would be compared with that of another child");
    let mut out = mask(sums.len(), |at| sums[at] != 0).to_vec();
    out.extend(fingerprints_to_wire(sums.iter().copied().filter(|sum| *sum != 0), salt));
    out
}

/// Decodes what [`sums_to_wire`] has encoded for this node; `None` if the bytes do not fit this tree node.
fn sums_of_wire(node: TreeNode, bytes: &[u8], salt: Salt) -> Option<Vec<u64>> {
    let (mask, sums) = bytes.split_at_checked(node.fan_out().div_ceil(8))?;
    let mut sums = fingerprints_of_wire(sums, salt)?.into_iter();
    let all = (0..node.fan_out()).map(|at| if is_in_mask(mask, at) { sums.next() } else { Some(0) });
    let all: Option<Vec<u64>> = all.collect();
    all.filter(|_| sums.next().is_none())
}

/// Some tree nodes, each with a list of short forms of sums or fingerprints. Which ones depends on the
/// request.
type Nodes = Vec<(TreeNode, Vec<u64>)>;

/// Encodes the tree nodes of a request. `fingerprints` encodes the list that is sent with each of them.
fn write_nodes(nodes: &Nodes, fingerprints: impl Fn(TreeNode, &[u64]) -> Vec<u8>) -> Vec<proto::TreeNode> {
    assert!(nodes.len() <= NODES, "every node refuses a request about so many tree nodes");
    let node = |(node, list): &(TreeNode, Vec<u64>)| {
        let fingerprints = fingerprints(*node, list).into();
        proto::TreeNode { bits: node.bits().into(), path: node.path(), prints: fingerprints }
    };
    nodes.iter().map(node).collect()
}

/// Decodes the tree nodes of a request. `fingerprints` decodes the list that is sent with each of them.
fn read_nodes(
    nodes: &[proto::TreeNode],
    fingerprints: impl Fn(TreeNode, &[u8]) -> Option<Vec<u64>>,
) -> Result<Nodes, PeerRefusal> {
    let bad = PeerRefusal::bad_request;
    if nodes.len() > NODES {
        return Err(bad(format!("nodes: has {} nodes, over the limit of {NODES}", nodes.len())));
    }
    let node = |node: &proto::TreeNode| {
        let known = u8::try_from(node.bits).ok().and_then(|bits| TreeNode::new(bits, node.path));
        let known = known.ok_or_else(|| bad("nodes: has a node that no tree has".into()))?;
        let fingerprints = fingerprints(known, &node.prints);
        Ok((known, fingerprints.ok_or_else(|| bad("prints: does not fit to its node".into()))?))
    };
    nodes.iter().map(node).collect()
}

fn span_to_wire(span: Option<Span>) -> (Bytes, Bytes) {
    span.map(|span| (span.from.into(), span.to.into())).unwrap_or_default()
}

fn span_of_wire(from: &[u8], to: &[u8]) -> Option<Span> {
    (!to.is_empty()).then(|| Span { from: from.to_vec(), to: to.to_vec() })
}

/// Asks another replica which children of these tree nodes differ from its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompareNodes {
    /// The tree that is compared.
    pub tree: TreeId,
    /// The salt, which says how the sums are shortened.
    pub salt: Salt,
    /// The tree nodes, each with the short sums of all its children.
    pub nodes: Nodes,
}

impl CompareNodes {
    pub(super) fn read(
        keyspace: KeyspaceId,
        request: &proto::CompareNodes,
    ) -> Result<CompareNodes, PeerRefusal> {
        let salt = Salt::told(request.salt);
        let tree = TreeId { partition: partition(request.partition)?, keyspace };
        let nodes = read_nodes(&request.nodes, |node, bytes| sums_of_wire(node, bytes, salt))?;
        Ok(CompareNodes { tree, salt, nodes })
    }
}

impl PeerRequest for CompareNodes {
    /// For each tree node of the request, the children that differ.
    type Answer = Vec<Vec<TreeNode>>;
    type Context = Vec<TreeNode>;

    fn context(&self) -> Vec<TreeNode> {
        self.nodes.iter().map(|(node, _)| *node).collect()
    }

    fn into_wire(self) -> proto::Operation {
        let request = proto::CompareNodes {
            partition: self.tree.partition.0.into(),
            nodes: write_nodes(&self.nodes, |node, sums| sums_to_wire(node, sums, self.salt)),
            salt: self.salt.number(),
        };
        on_keyspace(self.tree.keyspace, operation::Kind::CompareNodes(request))
    }

    fn write_answer(nodes: Vec<TreeNode>, answer: Vec<Vec<TreeNode>>) -> answer::Kind {
        assert_eq!(nodes.len(), answer.len(), "one result for each node of the request");
        let children = |(node, differ): (&TreeNode, &Vec<TreeNode>)| {
            let all: Vec<TreeNode> = node.children().collect();
            mask(all.len(), |at| differ.contains(&all[at]))
        };
        answer::Kind::Nodes(proto::NodesCompared {
            differ: nodes.iter().zip(&answer).map(children).collect(),
        })
    }

    fn read_answer(nodes: Vec<TreeNode>, answer: answer::Kind) -> Option<Vec<Vec<TreeNode>>> {
        let answer::Kind::Nodes(compared) = answer else { return None };
        let children = |(node, mask): (&TreeNode, &Bytes)| {
            let all = node.children().enumerate();
            (mask.len() == node.fan_out().div_ceil(8))
                .then(|| all.filter(|(at, _)| is_in_mask(mask, *at)).map(|(_, child)| child).collect())
        };
        let is_complete = compared.differ.len() == nodes.len();
        is_complete.then(|| nodes.iter().zip(&compared.differ).map(children).collect())?
    }
}

/// Asks which records the answering node has that are not on these lists, and which records on the lists it
/// lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompareLists {
    /// The tree that is compared.
    pub tree: TreeId,
    /// The salt, which says how the fingerprints are shortened.
    pub salt: Salt,
    /// The tree nodes, each with the list of the short fingerprints of its records.
    pub lists: Nodes,
    /// If given, there is one list, and it covers only these keys (`src/antientropy/ranges.rs`).
    pub span: Option<Span>,
}

impl CompareLists {
    pub(super) fn read(
        keyspace: KeyspaceId,
        request: &proto::CompareItems,
    ) -> Result<CompareLists, PeerRefusal> {
        let salt = Salt::told(request.salt);
        let tree = TreeId { partition: partition(request.partition)?, keyspace };
        let lists = read_nodes(&request.nodes, |_, bytes| fingerprints_of_wire(bytes, salt))?;
        let span = span_of_wire(&request.from_key, &request.to_key);
        if span.is_some() && lists.len() != 1 {
            return Err(PeerRefusal::bad_request("nodes: must have one node if there is a range of keys"));
        }
        Ok(CompareLists { tree, salt, lists, span })
    }
}

impl PeerRequest for CompareLists {
    /// The results for the first lists of the request: for as many as fit into one answer.
    type Answer = Vec<ItemsCompared>;
    type Context = Salt;

    fn context(&self) -> Salt {
        self.salt
    }

    fn into_wire(self) -> proto::Operation {
        let salt = self.salt;
        let (from_key, to_key) = span_to_wire(self.span);
        let request = proto::CompareItems {
            from_key,
            to_key,
            partition: self.tree.partition.0.into(),
            nodes: write_nodes(&self.lists, |_, fingerprints| {
                fingerprints_to_wire(fingerprints.iter().copied(), salt)
            }),
            salt: salt.number(),
        };
        on_keyspace(self.tree.keyspace, operation::Kind::CompareItems(request))
    }

    fn write_answer(salt: Salt, answer: Vec<ItemsCompared>) -> answer::Kind {
        let list = |compared: &ItemsCompared| {
            let mut extra = Vec::with_capacity(compared.extra.len() * (salt.width() + 8));
            for one in &compared.extra {
                extra.extend(fingerprints_to_wire([one.key], salt));
                extra.extend(one.stamp.0.to_be_bytes());
            }
            assert!(compared.lacking.is_sorted(), "the search below would not find each missing record");
            let listed = compared.lacking.last().map_or(0, |last| last + 1);
            let lacking = mask(listed, |at| compared.lacking.binary_search(&at).is_ok());
            let next_key = compared.next.clone().unwrap_or_default().into();
            proto::ListCompared { extra: extra.into(), lacking, whole: compared.whole, next_key }
        };
        answer::Kind::Items(proto::ItemsCompared { lists: answer.iter().map(list).collect() })
    }

    fn read_answer(salt: Salt, answer: answer::Kind) -> Option<Vec<ItemsCompared>> {
        let answer::Kind::Items(compared) = answer else { return None };
        let list = |list: &proto::ListCompared| {
            let extra = list.extra.chunks_exact(salt.width() + 8);
            let is_even = extra.remainder().is_empty();
            let extra = extra.map(|one| {
                let (key, stamp) = one.split_at(salt.width());
                UnlistedRecord { key: fingerprint_of(key), stamp: Stamp(fingerprint_of(stamp)) }
            });
            let lacking = (0..list.lacking.len() * 8).filter(|at| is_in_mask(&list.lacking, *at)).collect();
            let next = (!list.next_key.is_empty()).then(|| list.next_key.to_vec());
            is_even.then(|| ItemsCompared { extra: extra.collect(), lacking, whole: list.whole, next })
        };
        compared.lists.iter().map(list).collect()
    }
}

/// Asks for the records of the keys with these fingerprints, as they are now. The answer contains as many of
/// the records as fit into one message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchRecords {
    /// The tree that has the records.
    pub tree: TreeId,
    /// The salt, which says how the fingerprints are shortened.
    pub salt: Salt,
    /// The tree nodes, each with the short fingerprints of the keys of the wanted records below it.
    pub nodes: Nodes,
    /// If given, only these keys are searched.
    pub span: Option<Span>,
}

impl FetchRecords {
    pub(super) fn read(
        keyspace: KeyspaceId,
        request: &proto::FetchItems,
    ) -> Result<FetchRecords, PeerRefusal> {
        let salt = Salt::told(request.salt);
        let tree = TreeId { partition: partition(request.partition)?, keyspace };
        let nodes = read_nodes(&request.nodes, |_, bytes| fingerprints_of_wire(bytes, salt))?;
        Ok(FetchRecords { tree, salt, nodes, span: span_of_wire(&request.from_key, &request.to_key) })
    }
}

impl PeerRequest for FetchRecords {
    type Answer = PageBytes;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        let salt = self.salt;
        let (from_key, to_key) = span_to_wire(self.span);
        let request = proto::FetchItems {
            from_key,
            to_key,
            partition: self.tree.partition.0.into(),
            nodes: write_nodes(&self.nodes, |_, fingerprints| {
                fingerprints_to_wire(fingerprints.iter().copied(), salt)
            }),
            salt: salt.number(),
        };
        on_keyspace(self.tree.keyspace, operation::Kind::FetchItems(request))
    }

    fn write_answer((): (), answer: PageBytes) -> answer::Kind {
        answer::Kind::Records(page_to_wire(answer))
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<PageBytes> {
        match answer {
            answer::Kind::Records(page) => Some(page_of_wire(page)),
            _ => None,
        }
    }
}
