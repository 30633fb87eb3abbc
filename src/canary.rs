//! Canaries: bugs that tests switch on, to see whether the checks of the test suite find them.
//!
//! The code of a bug stands where the real bug would be: `if canary::is_on(Canary::X) { … }`. All are off
//! until a test in the same process calls [`plant`]. `tests/sim` and `tests/rooms` assert that each is found.
//!
//! In a release build [`is_on`] is a constant `false`, so the compiler removes the bugs. Only a build with
//! `--cfg quoral_canaries` keeps them.
//!
//! Invariants:
//! 1. At most one canary is switched on in a process.
//! 2. In a release build without that cfg nothing can switch a canary on: there is no option and no variable
//!    for it.

/// A bug that can be switched on. Numbers like F18 refer to the table of known failures in `tests/README.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Canary {
    /// A shard acknowledges a write before it is synced.
    AckBeforeSync = 1,
    /// Reads return writes that are not synced yet.
    UnsyncedRead,
    /// If one replica answers "not found", a read ignores the records of the others (known failure F18).
    NotFoundWins,
    /// A read replies before the version that it writes back is stored.
    WriteBackOff,
    /// A replica that holds a greater stamp consents to the quick offer of a new write (known failure F16).
    SupersededIgnored,
    /// The greatest stamp that the clock may give out is not stored, so stamps can get smaller after a
    /// restart (known failure F13).
    ClockBoundForgotten,
    /// A node numbers the dots (the unique names) of its writes from the beginning after each restart, so it
    /// can give one dot to two writes (known failure F10).
    DotTwice,
    /// A replica deletes a key at once when it gets a tombstone, and keeps no tombstone (known failure F01).
    TombstoneDropped,
    /// A forwarded write whose outcome is unknown is sent to the next home replica as if it were new.
    ForwardRetried,
    /// The error of a write that may have been applied says that it was not (known failure F30).
    FailureSaidNo,
    /// Requests do not end at their deadline.
    DeadlineIgnored,
    /// When two records with concurrent versions are merged, one version is lost.
    SiblingForgotten,
    /// A proposer of a cluster map treats one vote as a majority (known failure F23).
    VotesIgnored,
    /// A node accepts every cluster map that it receives, even an older one.
    StaleMap,
    /// When the connection to another node breaks, the bytes that were in flight on it still count against
    /// the limit of the connection (known failure F28).
    BytesLeaked,
    /// A hint is deleted without being sent.
    HintDropped,
    /// A new keyspace gets the id of a dropped one, whose records may still be stored.
    KeyspaceIdReused,
    /// A read accepts answers that are older than what the client's session has seen.
    SessionForgotten,
    /// Each replica purges a tombstone when the grace (the time for which a tombstone must be stored) is
    /// over, without asking the other replicas (known failures F01, F02).
    PurgedUnasked,
    /// A tombstone is purged as soon as all replicas have it. No probation waits for late
    /// messages, which could bring the key back.
    PurgedAtOnce,
    /// A purge deletes a record even if the record has changed since it was chosen for the purge (known
    /// failure F03).
    PurgedBlindly,
    /// Hints are stored, sent and accepted at any age (known failure F04).
    HintNeverTooOld,
    /// An anti-entropy exchange fetches newer records from the peer, but sends none to it.
    ExchangeOneWay,
    /// When anti-entropy looks for the records that a list lacks, it leaves out the last one.
    RecordForgotten,
    /// A node that lost its disk answers reads before its data is restored (known failure F18).
    LostDiskAnswers,
    /// A record that arrives by repair loses its time to live, so it never expires (known failure F08).
    ExpiryForgotten,
    /// A node that hears fewer than two others believes its own wall clock, although that was outvoted.
    OwnClockDecides,
    /// A new owner of a partition accepts hints of any age, because it has purged nothing itself.
    NewCopyTakesOldHints,
    /// No purge waits for the hints of fallbacks, which may then bring a deleted key back.
    FallbacksNotAwaited,
    /// The hint of a fallback gets too old like any other, and no purge waits for it. So a sloppy write may be lost.
    OnlyCopiesAge,
    /// Rule 1 of the feed: a record that comes by a hint or a repair gets no entry in the journal.
    RepairUnlisted,
    /// Rule 1 of the feed: two entries get the same position if the clock has not moved.
    PositionTwice,
    /// Rule 2 of the feed: a reader hears nothing of a key that has no record any more.
    PurgedKeyUnsent,
    /// Rule 2 of the feed: the copy of a witness is sent although no get has returned it.
    WitnessBelieved,
    /// Rule 3 of the feed: any get uses up an entry, even if the node of the entry has not answered.
    WitnessUnheard,
    /// Rule 3 of the feed: only the node of an entry is a witness, even if it has given the partition away.
    FormerOwnerAsked,
    /// Rule 4 of the feed: a mark needs one journal less.
    MarkOfTooFew,
    /// Rule 4 of the feed: an owner that lacks records counts for a mark.
    MarkOfIncomplete,
    /// Rule 4 of the feed: an owner counts for a mark whatever its map is.
    MarkOfOtherEpoch,
    /// Rule 5 of the feed: a reader passes a pointer before it has read the journal of the source.
    PointerIgnored,
    /// Rule 6 of the feed: a listing skips missing entries without a gap.
    TrimUnnoticed,
    /// Rule 7 of the feed: the position in the journal of a lost disk is used for the new disk.
    IncarnationIgnored,
    /// Rule 8 of the feed: entries that are made during the scan are skipped.
    EndsNotedLate,
    /// Rule 9 of the feed: a reader never goes back in a journal whose end it has noted.
    MissedPageIgnored,
    /// Rule 9 of the feed: an unknown journal is read only from the reader's start on.
    LookBackOff,
    /// Rule 1 of indexes: only the first version of a key gets entries.
    UpdateUnindexed,
    /// Rule 2 of indexes: only the first sibling gets entries.
    SiblingUnindexed,
    /// Rule 3 of indexes: a version beside a damage mark gets no entries.
    MarkUnindexed,
    /// Rule 4 of indexes: a node lists entries before its build has ended.
    ListedUnbuilt,
    /// Rule 5 of indexes: a node that has lost entries does not build again.
    LossUnbuilt,
    /// Rule 6 of indexes: a new index gets the id of a dropped one.
    IndexIdReused,
    /// Rule 7 of indexes: a query needs one listing less.
    ListingsTooFew,
    /// Rule 7 of indexes: the listing of an owner that lacks records counts.
    ListingOfIncomplete,
    /// Rule 7 of indexes: a listing counts whatever the map of its node is.
    ListingOfOtherEpoch,
    /// Rule 8 of indexes: listings are united beyond the end of one that has more.
    ListingsUncut,
    /// Rule 9 of indexes: any term within the bounds makes a candidate a row.
    CandidateBelieved,
    /// Rule 10 of indexes: a page without rows ends the query.
    EmptyPageEnds,
    /// Rule 11 of indexes: the entries of a cut end are not read.
    CutEndExcluded,
    /// Rule 15 of sites: a mirror sends back what it has brought.
    EchoSent,
    /// Rule 16 of sites: a mark is confirmed before its imports are stored.
    MarkBeforeImport,
    /// Rule 17 of sites: a tombstone waits for no site.
    SiteNotAwaited,
    /// Rule 18 of sites: an import of any age is stored.
    LateImportStored,
    /// Rule 19 of sites: two sites may share a node id.
    NodeIdShared,
    /// Rule 20 of sites: two sites with records are linked.
    FilledSiteLinked,
    /// Rule 1 of offers: one consent is enough to store a stamp.
    OfferOfMinority,
    /// Rule 1 of offers: while the owners change, the consent of the new ones is enough.
    OfferToNewOwnersOnly,
    /// Rule 3 of offers: a firm offer ignores the stamps that the replicas have named.
    FirmOfferTooLow,
    /// Rule 4 of offers: a repeat is acknowledged before a majority has counted its stamp.
    RepeatUncounted,
    /// Rule 6 of offers: a replica that may have lost the request id is trusted like any other.
    NewcomerBelieved,
    /// Rule 1 of consent: a replica consents to a quick offer although it knows the request id.
    QuickOfferTwice,
    /// Rule 2 of consent: a replica consents to a firm offer although it has counted a stamp.
    FirmOfferAfterCount,
    /// Rule 2 of consent: a replica consents to a firm offer below an earlier one.
    FirmOfferBelowOther,
    /// Rule 3 of consent: a replica acknowledges a stamp below one that it has firmly consented to.
    OverruledCounted,
    /// Rule 3 of consent: a replica shows such a version to gets.
    OverruledShown,
    /// Rule 5 of consent: after a restart, a replica consents to quick offers of old request ids.
    QuickOfferAfterRestart,
    /// Rule 5 of consent: after a restart, a replica consents to a firm offer below the bound of its clock.
    FirmOfferBelowBound,
    /// Rule 7 of consent: a version that a withdrawal lets gets see is not counted.
    WithdrawalUncounted,
    /// Rule 7 of consent: a withdrawal undoes the consent to another attempt that has the same stamp.
    WithdrawalOfOther,
    /// Rule 9 of consent: a replica consents to a rescue whatever its record is.
    RescueOfReplaced,
    /// A restore believes the date of a change whose coordinator was in doubt about the time.
    DoubtedDateCounts,
    /// A restore believes the dates between a jump of the clocks and the jump that takes it back.
    WrongEraCounts,
    /// Rule 1 for dead nodes: the nodes act during a hold.
    PersonIgnored,
    /// Rule 2 for dead nodes: they act although another node lacks data.
    UnsettledIgnored,
    /// Rule 3 for dead nodes: they remove a node although the plan has a warning.
    WarningIgnored,
    /// Rule 4 for dead nodes: they act while a member is overloaded.
    StrainIgnored,
    /// Rule 5 for dead nodes: they act although a member still hears from the node.
    DoubtIgnored,
    /// Rule 6 for dead nodes: they act while a second node does not answer.
    SecondNodeIgnored,
    /// Rule 7 for dead nodes: a contact does not start the time again.
    ContactIgnored,
    /// Rule 8 for dead nodes: they act on a second node within a day.
    RestIgnored,
    /// The removal of a dead node goes on after it has returned.
    ReturnIgnored,
    /// A dead node is removed only together with all staged requests.
    RemovalTakesAll,
    /// The autopilot leaves a proposal in doubt with the voters.
    VoteLeftOpen,
    /// Only a starting node is stopped by a refusal, no directory has a rank, and a node trusts each process
    /// that it calls. So a disk that was replaced or removed can serve again.
    RetiredDiskServes,
}

impl Canary {
    /// The canaries for the rules of `src/feed/mod.rs`. Only a reader of a feed can notice them.
    pub const FEED: [Canary; 15] = [
        Canary::RepairUnlisted,
        Canary::PositionTwice,
        Canary::PurgedKeyUnsent,
        Canary::WitnessBelieved,
        Canary::WitnessUnheard,
        Canary::FormerOwnerAsked,
        Canary::MarkOfTooFew,
        Canary::MarkOfIncomplete,
        Canary::MarkOfOtherEpoch,
        Canary::PointerIgnored,
        Canary::TrimUnnoticed,
        Canary::IncarnationIgnored,
        Canary::EndsNotedLate,
        Canary::MissedPageIgnored,
        Canary::LookBackOff,
    ];

    /// The canaries that the swarm of `tests/sim` must find. The others are planted by the tests of their subjects.
    pub const ALL: [Canary; 26] = [
        Canary::AckBeforeSync,
        Canary::UnsyncedRead,
        Canary::NotFoundWins,
        Canary::WriteBackOff,
        Canary::SupersededIgnored,
        Canary::ClockBoundForgotten,
        Canary::DotTwice,
        Canary::TombstoneDropped,
        Canary::ForwardRetried,
        Canary::FailureSaidNo,
        Canary::DeadlineIgnored,
        Canary::SiblingForgotten,
        Canary::VotesIgnored,
        Canary::StaleMap,
        Canary::BytesLeaked,
        Canary::HintDropped,
        Canary::KeyspaceIdReused,
        Canary::SessionForgotten,
        Canary::PurgedUnasked,
        Canary::PurgedAtOnce,
        Canary::PurgedBlindly,
        Canary::FallbacksNotAwaited,
        Canary::ExchangeOneWay,
        Canary::RecordForgotten,
        Canary::LostDiskAnswers,
        Canary::ExpiryForgotten,
    ];
}

#[cfg(any(debug_assertions, quoral_canaries))]
mod switch {
    use std::sync::atomic::{AtomicU8, Ordering};

    use super::Canary;

    static PLANTED: AtomicU8 = AtomicU8::new(0);

    /// Whether this canary is switched on.
    #[inline]
    pub fn is_on(canary: Canary) -> bool {
        PLANTED.load(Ordering::Relaxed) == canary as u8
    }

    /// Switches this canary on in this process. `None` switches all canaries off. Returns false if the build
    /// has no canaries.
    pub fn plant(canary: Option<Canary>) -> bool {
        PLANTED.store(canary.map_or(0, |canary| canary as u8), Ordering::Relaxed);
        true
    }
}

#[cfg(not(any(debug_assertions, quoral_canaries)))]
mod switch {
    use super::Canary;

    /// Always false, because this build has no canaries.
    #[inline(always)]
    pub const fn is_on(_: Canary) -> bool {
        false
    }

    /// This build has no canaries, so none can be switched on. Returns false unless the argument is `None`.
    pub fn plant(canary: Option<Canary>) -> bool {
        canary.is_none()
    }
}

pub use switch::{is_on, plant};
