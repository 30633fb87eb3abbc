//! Decides whether nodes with empty data directories found a new cluster, and keeps two foundings apart.
//!
//! **The danger.** A cluster may live on in nodes that joined later, and that are on no bootstrap list. If its first
//! nodes, the *founders*, lose their disks, they see what they saw on the first day. So `src/ring/joining.rs`, which
//! asks only the members of the node's own map, would let them serve an empty cluster under the same cluster id.
//!
//! 1. A node with an empty directory never serves on the first map, which the bootstrap list makes. It fetches a later
//!    map, or the founders decide the second map. That one has a random *founding id*, and so have all later maps.
//! 2. A founder listens for a while before it votes on the second map. Running members greet it in that time.
//! 3. A greeting from a node that is not on the first map, or that has a founding id, proves that the cluster exists.
//!    After the greeting of such a *survivor* the founder does not vote, but waits for the cluster's map.
//!
//! **What no node can know.** If no member reaches the founders while they listen, they found a second cluster. The
//! members may be down, or look for the founders at other addresses. The remaining rules depend on no time and no
//! address:
//!
//! 4. A node never takes a map of another founding. In it, the keyspace ids of the node's records mean something else.
//! 5. A node refuses the greetings and the peer requests of another founding. So no record passes between the two.
//! 6. A *claimant* is a node of another founding that takes this node for a member, but is unknown here. If the nodes of
//!    this node's cluster have never changed, it is probably the second founding, and the node stops. It keeps its
//!    data. At its next start it listens for [`LISTEN_FOR_CLAIMANT`], and serves only if no claimant greets it.
//!
//! **Waiting.** Kubernetes publishes only the names of ready nodes, and the other founders vote only when they reach this one.
//!
//! 7. A founder whose vote has not ended after [`STAND_BY`] stands by (`src/ring/joining.rs`), unless it has lost a disk.
//!
//! **A cluster that is named.** `bootstrap.cluster_id` says that the cluster exists, even if no member finds this node.
//!
//! 8. A node with that key does not vote on the second map. The exception is a node that the members of its first map know with an
//!    earlier disk: a cluster of an older release may still have that map, and need this node to leave it.
//!
//! **A node that can't know.** A node notes the id of its cluster outside its data directory, and treats it like that key
//! (`src/node/lifecycle/note.rs`). In a container it may have no place for the note.
//!
//! 9. Such a node proposes the second map only when it is asked to. It votes on the proposal of another node, so asking one is enough.
//!
//! **An open cluster.** A node is *exposed* if it listens beyond loopback without a key, and nobody has chosen that.
//!
//! 10. An exposed node founds no cluster. The second map of a new cluster is marked, and no exposed node serves on a marked map.
//!     Clusters of older releases have no mark, so they go on, also with new nodes. The exception of rule 8 holds for 9 and 10 too.
//!
//! The map has the founding id and the mark as banned node ids with a reserved prefix. Every release passes bans on and never lifts
//! one.
//!
//! Caveat: a cluster from before founding ids gets one soon after its upgrade. Until then its nodes are survivors, but
//! no claimants.
//!
//! `tests/rooms/model/founding.rs` tries these rules in every order of events.

use std::time::Duration;

use super::joining::STAND_BY;
use super::layout::ClusterMap;
use crate::types::error::Invalid;
use crate::types::ids::{FoundingId, LayoutVersion, MapVersion, NodeId};

/// The version of the map that the bootstrap list makes.
pub const FIRST_MAP: MapVersion = MapVersion(1);
/// The version of the map with which a new cluster begins to serve.
pub const FOUNDING_MAP: MapVersion = MapVersion(2);
/// It is long, because the node has good reason to doubt its data, and a cluster that was founded only once never waits
/// for it.
pub const LISTEN_FOR_CLAIMANT: Duration = Duration::from_secs(10);

/// The first 24 bits of each founding id. One in 16 million random node ids has them too. The worst that follows is
/// that such a node can't be banned.
const PREFIX: u64 = 0xf0d1_e700_0000_0000;
/// The other 40 bits are random.
const RANDOM: u64 = 0xff_ffff_ffff;
/// The mark of rule 10. It lies just outside the founding ids.
const REFUSES_EXPOSED: NodeId = NodeId(PREFIX - 1);

impl ClusterMap {
    /// `None` in the first map, and in a cluster of an older release until a newer one has given it an id.
    pub fn founding(&self) -> Option<FoundingId> {
        self.banned.range(NodeId(PREFIX)..=NodeId(PREFIX | RANDOM)).next().map(|id| FoundingId(id.0))
    }

    /// The next map, with a founding id that is made from `random`. This map must have none.
    pub fn founded(&self, random: u64) -> Result<ClusterMap, Invalid> {
        assert_eq!(self.founding(), None, "clients may have seen the founding id");
        let mut next = self.next_version()?;
        next.banned.insert(NodeId(PREFIX | (random & RANDOM)));
        Ok(next)
    }

    /// The same map, with the mark of rule 10.
    pub fn refusing_exposed_nodes(mut self) -> ClusterMap {
        self.banned.insert(REFUSES_EXPOSED);
        self
    }

    /// Whether the map has the mark of rule 10.
    pub fn refuses_exposed_nodes(&self) -> bool {
        self.banned.contains(&REFUSES_EXPOSED)
    }

    /// What the rules of this file need to know about the map.
    pub fn origin(&self) -> Origin {
        Origin {
            founding: self.founding(),
            is_first_map: self.version == FIRST_MAP,
            has_changed_nodes: self.layout.version > LayoutVersion(1),
        }
    }
}

/// What a node's cluster map says about the founding of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// See [`ClusterMap::founding`].
    pub founding: Option<FoundingId>,
    /// Whether nobody has decided this map: it comes from the bootstrap list.
    pub is_first_map: bool,
    /// Whether the members or the owners of partitions have ever changed.
    pub has_changed_nodes: bool,
}

impl Origin {
    /// Rule 4: whether a newer map with this founding id may take the place of this one.
    pub fn may_become(self, newer: Option<FoundingId>) -> bool {
        self.founding.is_none() || self.founding == newer
    }

    /// Rule 5: whether a node that names this founding id surely belongs to another founding. A node that names none may
    /// have an empty directory, or run an older release.
    pub fn is_foreign(self, theirs: Option<FoundingId>) -> bool {
        self.founding.zip(theirs).is_some_and(|(own, theirs)| own != theirs)
    }
}

/// A node that greets this one, with the right cluster id and the right node id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    /// Its own id.
    pub node: NodeId,
    /// The founding id in its map.
    pub founding: Option<FoundingId>,
    /// Whether the map of the greeted node has it.
    pub is_member: bool,
}

/// What a starting node does that the members of its own map have accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FoundingStep {
    /// The rules of this file have no objection.
    Serve,
    /// It waits for greetings (rules 2 and 6).
    Listen,
    /// It waits for the map of the cluster, because of this survivor (rule 3).
    Fetch(NodeId),
    /// It waits for the map of the cluster that its configuration names (rule 8).
    Seek,
    /// It votes on the second map, but waits for a request before it proposes one (rule 9).
    Await,
    /// It ends, because it would found a cluster that anybody can use (rule 10).
    Exposed,
    /// It proposes the second map, and votes on it (rule 1).
    Vote,
    /// It ends, because of this claimant (rule 6).
    Stop(NodeId),
}

/// What one run of a node has learnt from greetings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Founder {
    listen: Duration,
    had_claimant: bool,
    may_found: bool,
    needs_request: bool,
    is_exposed: bool,
    survivor: Option<NodeId>,
    claimant: Option<NodeId>,
    votes: bool,
    seeks: bool,
}

impl Founder {
    /// `listen` is the time of rule 2. `had_claimant` says that the node has stopped because of a claimant, and has not served
    /// since.
    pub fn new(listen: Duration, had_claimant: bool) -> Founder {
        Founder {
            listen,
            had_claimant,
            may_found: true,
            needs_request: false,
            is_exposed: false,
            survivor: None,
            claimant: None,
            votes: false,
            seeks: false,
        }
    }

    /// The same founder, if its configuration names the id of its cluster (rule 8).
    pub fn of_named_cluster(self) -> Founder {
        Founder { may_found: false, ..self }
    }

    /// The same founder, if it has no place for the id of its cluster (rule 9).
    pub fn on_request(self) -> Founder {
        Founder { needs_request: true, ..self }
    }

    /// The same founder, if it is exposed (rule 10).
    pub fn exposed(self) -> Founder {
        Founder { is_exposed: true, ..self }
    }

    /// Notes that an operator wants a new cluster (rule 9).
    pub fn requested(&mut self) {
        self.needs_request = false;
    }

    /// Notes that a member knows this node with an earlier disk (rule 8).
    pub fn recognized(&mut self) {
        self.may_found = true;
        self.needs_request = false;
        self.is_exposed = false;
    }

    /// Notes a greeting, whether it is accepted or not.
    pub fn greeted(&mut self, own: Origin, caller: Caller) {
        if own.is_first_map && (!caller.is_member || caller.founding.is_some()) {
            self.survivor.get_or_insert(caller.node);
            self.votes = false;
        }
        if own.is_foreign(caller.founding) && !caller.is_member && !own.has_changed_nodes {
            self.claimant.get_or_insert(caller.node);
        }
    }

    /// `has_served` says whether the data directory has served before. `waited` is the time for which the node has
    /// taken greetings.
    pub fn judge(&mut self, own: Origin, has_served: bool, waited: Duration) -> FoundingStep {
        let step = match (self.claimant, self.survivor) {
            (Some(claimant), _) => FoundingStep::Stop(claimant),
            _ if self.had_claimant && waited < LISTEN_FOR_CLAIMANT => FoundingStep::Listen,
            _ if has_served || !own.is_first_map => FoundingStep::Serve,
            (None, Some(survivor)) => FoundingStep::Fetch(survivor),
            (None, None) if waited < self.listen => FoundingStep::Listen,
            (None, None) if !self.may_found => FoundingStep::Seek,
            (None, None) if self.needs_request => FoundingStep::Await,
            (None, None) if self.is_exposed => FoundingStep::Exposed,
            (None, None) => FoundingStep::Vote,
        };
        self.votes = matches!(step, FoundingStep::Vote | FoundingStep::Await);
        self.seeks = matches!(step, FoundingStep::Seek | FoundingStep::Await);
        step
    }

    /// Whether the node votes on the second map, although it does not serve yet.
    pub fn votes(&self) -> bool {
        self.votes
    }

    /// Rule 7: whether the node reports that it is ready, although it does not serve.
    pub fn stands_by(&self, has_lost_disk: bool, waited: Duration) -> bool {
        self.votes && !self.seeks && !has_lost_disk && waited >= STAND_BY
    }

    /// Whether rule 8 or 9 is all that keeps the node from founding a cluster. That may last for ever.
    pub fn seeks(&self) -> bool {
        self.seeks
    }

    /// Whether a greeting has proved that the cluster is not new.
    pub fn has_survivor(&self) -> bool {
        self.survivor.is_some()
    }

    /// The node because of which this one must stop, also if it serves already.
    pub fn claimant(&self) -> Option<NodeId> {
        self.claimant
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::samples::map;

    #[test]
    fn a_founding_id_fits_the_oldest_format_and_never_changes() {
        let first = map(3);
        let [one, other] = [1, u64::MAX].map(|random| first.founded(random).expect("a next version"));
        assert_eq!((first.founding(), one.founding()), (None, Some(FoundingId(PREFIX | 1))));
        assert_eq!(other.founding(), Some(FoundingId(PREFIX | RANDOM)));
        assert_eq!(first.check_next(&one), Ok(()));
        assert_eq!(ClusterMap::decode(&one.encode()).as_ref(), Ok(&one));

        let mut next = one.next_version().expect("a next version");
        next.banned.extend([NodeId(9), NodeId(u64::MAX)]);
        assert_eq!((next.founding(), one.check_next(&next)), (one.founding(), Ok(())));
        next.banned.insert(NodeId(PREFIX));
        assert!(one.check_next(&next).is_err());
    }

    #[test]
    fn the_mark_against_exposed_nodes_fits_the_oldest_format_and_stays() {
        let first = map(3);
        let unmarked = first.founded(0).expect("a next version");
        let marked = unmarked.clone().refusing_exposed_nodes();
        assert!(marked.refuses_exposed_nodes() && !unmarked.refuses_exposed_nodes());
        assert_eq!((marked.founding(), first.check_next(&marked)), (unmarked.founding(), Ok(())));
        assert!(marked.check_next(&unmarked.next_version().expect("a next version")).is_err());
    }
}
