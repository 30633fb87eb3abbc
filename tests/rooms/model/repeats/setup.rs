//! What can happen in a scene, and which rules the drivers keep.

use super::cluster::Step;

/// The number of a node.
pub type Node = usize;

pub const A: Node = 0;
pub const B: Node = 1;
pub const C: Node = 2;
/// With three replicas, this node replaces [`C`] when the owners change.
pub const D: Node = 3;

/// A set of nodes, with one bit for each.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Group(pub u8);

pub const AB: Group = Group(0b011);
pub const AC: Group = Group(0b101);
pub const BC: Group = Group(0b110);
pub const ABD: Group = Group(0b1011);

impl Group {
    pub const NONE: Group = Group(0);

    pub const fn of(node: Node) -> Group {
        Group(1 << node)
    }

    pub fn has(self, node: Node) -> bool {
        self.0 & 1 << node != 0
    }

    pub const fn with(self, node: Node) -> Group {
        Group(self.0 | 1 << node)
    }

    pub fn without(self, node: Node) -> Group {
        Group(self.0 & !(1 << node))
    }

    pub fn majority(self) -> u8 {
        u8::try_from(self.0.count_ones() / 2 + 1).expect("few nodes")
    }

    pub fn is_majority_of(self, list: Group) -> bool {
        (self.0 & list.0).count_ones() >= list.majority().into()
    }
}

impl Iterator for Group {
    type Item = Node;

    fn next(&mut self) -> Option<Node> {
        if self.0 == 0 {
            return None;
        }
        let first = self.0.trailing_zeros() as Node;
        self.0 &= self.0 - 1;
        Some(first)
    }
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.into_iter().try_for_each(|node| f.write_str(&"ABCDE"[node..=node]))
    }
}

/// A rule that a driver keeps, and not a machine. A canary of the model leaves one out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// A replica counts the stamp of a version that arrives by a hint, a repair or a get.
    CopiesAreCounted,
    /// A firm consent outlives a crash.
    FirmConsentsAreDurable,
    /// The coordinator's own copy is acknowledged only when it is synced.
    OwnCopyIsDurable,
    /// The clock of a replica, and so its stored bound, follows each stamp to which the replica consents.
    ClockFollowsConsents,
    /// A refill copies the firm consents of the other replicas.
    RefillCopiesConsents,
    /// A new owner copies the firm consents of the old owners.
    NewOwnerCopiesConsents,
    /// A refill waits for the puts that were open when the disk was lost.
    RefillAwaitsPuts,
    /// A refill compares with no replica until the open puts of all replicas have ended.
    RefillAwaitsAllReplicasFirst,
    /// A put sends nothing to a replica after its connection to that replica has broken.
    PutKeepsItsConnections,
    /// A replica that has a newer version says so when a get writes back (rule 13 of `src/quorum/read.rs`).
    WriteBackTellsOfNewer,
    /// A get does not go on after one of the replicas has come back with an empty disk.
    GetEndsWithLostDisk,
    /// A repeat stays in doubt if its read finds another write with the very same stamp.
    RepeatDoubtsEqualStamp,
    /// The read of a repeat also gets the versions that are hidden from gets.
    RepeatReadsHidden,
    /// A replica withdraws a consent by itself only when a get has returned a lower stamp of the write.
    OnlyAGetEndsConsents,
    /// A rescue names the greatest age of a request id, so that it believes no new owner.
    RescueTrustsNoNewcomer,
    /// A replica that hides a version first gives the newest one to all replicas.
    NewestIsSpread,
    /// A replica rescues a write if its get fails.
    HiddenIsRescued,
    /// A replica withdraws its consents if a rescue finds the hidden stamp final.
    FinalStampIsUncovered,
}

/// What must be possible from each state, once the network is calm (`progress.rs`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// All coordinators die. One more attempt succeeds.
    AfterDeaths,
    /// The open attempts run to their ends. One more attempt succeeds.
    AfterEnds,
    /// The open attempts succeed.
    OfEachPut,
    /// All coordinators die, and the client gives up. In the end no replica hides a version, unless no choice is safe.
    OfGets,
}

/// A scene. Its limits include what happens in the opening.
#[derive(Debug, Clone, Copy)]
pub struct Setup {
    pub replicas: usize,
    /// The search begins after these steps.
    pub opening: &'static [Step],
    /// The replicas that hold a write which has ended before the scene.
    pub earlier_write: Group,
    /// The most attempts of the write `W`.
    pub attempts: usize,
    /// The most attempts of the write `X`. If this is 0, `X` happens in one step.
    pub rival_attempts: usize,
    /// The most rescues of `W`.
    pub rescues: usize,
    /// Whether an `X` that happens in one step can have the same stamp as a version of `W`.
    pub has_ties: bool,
    /// Whether there is a get with messages. All others happen in one step.
    pub has_slow_get: bool,
    /// Whether a vote can be on its way while other things happen. Otherwise it arrives in the step in which it is cast.
    pub has_late_votes: bool,
    /// Whether a put can reach its deadline.
    pub has_deadlines: bool,
    /// How often the patience of each attempt can end.
    pub timers: u8,
    /// How often a clock can jump, apart from the clocks that are ahead when an attempt begins.
    pub jumps: u8,
    /// How many connections can break. Their messages are lost.
    pub breaks: u8,
    pub crashes: u8,
    pub lost_disks: u8,
    pub changes_owners: bool,
    /// The replicas of which the coordinators know that they are dead.
    pub dead: Group,
    /// The replicas that seem to be up, and never answer.
    pub paused: Group,
    pub progress: Option<Progress>,
    pub without: Option<Rule>,
}

/// Three replicas, two attempts, and no faults.
pub const PLAIN: Setup = Setup {
    replicas: 3,
    opening: &[],
    earlier_write: Group::NONE,
    attempts: 2,
    rival_attempts: 0,
    rescues: 0,
    has_ties: false,
    has_slow_get: false,
    has_late_votes: false,
    has_deadlines: false,
    timers: 1,
    jumps: 0,
    breaks: 0,
    crashes: 0,
    lost_disks: 0,
    changes_owners: false,
    dead: Group::NONE,
    paused: Group::NONE,
    progress: None,
    without: None,
};

impl Setup {
    pub fn keeps(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    pub fn is_away(&self, node: Node) -> bool {
        self.dead.has(node) || self.paused.has(node)
    }
}
