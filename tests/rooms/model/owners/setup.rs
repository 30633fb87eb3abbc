//! What a search tries: the nodes and changes, what may go wrong, and which rule is left out.

use quoral::ring::transition::quorum::Quorum;

/// A rule that is left out, to prove that the model finds the failure that the rule prevents. The numbers are those
/// of the rules in `src/ring/transition/mod.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Canary {
    None,
    /// Rule 1: replicas serve requests of any epoch.
    AnyEpoch,
    /// Rule 2: the epoch is checked when a write arrives, not when it is written.
    CheckedOnArrival,
    /// Rule 3: after a change of the map, acknowledgements under the older map still count.
    OldAcksCount,
    /// Rule 4: in the joint phase, requests ask the new list only.
    NewListOnly,
    /// Rule 4: in the joint phase, requests ask the old list only.
    OldListOnly,
    /// Rule 4: a get returns what fewer than `min(r, w)` owners hold.
    FewHolders,
    /// Rule 5: a new owner compares with one old owner only.
    OneSource,
    /// Rule 5: a comparison of an earlier joint phase still counts.
    OldComparisons,
    /// Rule 6: the old owners retire before the new ones are synced.
    RetiresEarly,
    /// Rule 7: an owner that was not synced answers reads.
    UnsyncedAnswers,
    /// Rule 8: a node uses the copy that it made before it was no owner for a while.
    OldCopyUsed,
    /// Rule 9: nodes that copy are not asked before a purge.
    CopyingNotAsked,
    /// Rule 10: an answer to a peer request under an older map is stored.
    LateAnswers,
    /// Rule 11: a hint is for one node. If that node is no owner any more, the hint stays where it is.
    HintsForOneNode,
    /// Rule 12: a node deletes its outdated copy without handing anything on.
    NothingHandedOn,
    /// Rule 12: a node hands on old versions too.
    OldHandedOn,
    /// Rule 13: a new owner says that it does not know a request id, although earlier owners may know it.
    NewOwnersSayNew,
    /// Rule 15: a node that lost its disk takes part at once.
    LostDiskTakesPart,
    /// Rule 15: a node counts as refilled although requests may still count on the lost disk.
    RefilledTooEarly,
    /// Rule 16: the new owners join before they have copied the data.
    JoinsEarly,
}

/// When nodes compare their copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    /// At any time, and the answer of a source takes time.
    Slow,
    /// At any time, and the answer arrives at once.
    OneStep,
    /// As soon as they can.
    AtOnce,
}

/// What the model tries.
#[derive(Debug, Clone, Copy)]
pub struct Setup {
    pub nodes: u16,
    /// The owners at first, and after each change.
    pub owners: &'static [&'static [u16]],
    /// For each of these lists `n`, `r` and `w`.
    pub quorums: &'static [(u8, u8, u8)],
    /// How many writes may begin. The second one is a delete if `deletes`.
    pub puts: u8,
    pub deletes: bool,
    /// How many gets may begin, besides those that are checked in every state.
    pub gets: u8,
    /// Whether fallbacks may take the place of owners that seem to be down.
    pub sloppy: bool,
    /// Whether clients may send their first write again, with the same request id.
    pub retries: bool,
    /// How many times in one run a node may begin to take another one for dead, or for alive again. Both may be
    /// mistakes.
    pub suspicions: u8,
    /// How often the cluster may go back to copying.
    pub backs: u8,
    /// How many disks may be lost.
    pub losses: u8,
    /// How many replicas the requests ask for, if these are not the usual numbers.
    pub r: Option<u8>,
    pub w: Option<u8>,
    /// The nodes that may learn of a new map late. All others learn of it at once.
    pub sleepers: &'static [u16],
    pub pace: Pace,
    pub canary: Canary,
}

impl Setup {
    /// The quorum of one of the lists of owners.
    pub fn quorum(&self, list: usize) -> Quorum {
        let (n, r, w) = self.quorums[list];
        Quorum { n, r, w }
    }
}
