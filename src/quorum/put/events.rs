//! What the machine of a put and its driver say to each other.

use super::plan::Plan;
use crate::quorum::consent::{Offer, Vote};
use crate::types::error::{Cause, Failure};
use crate::types::ids::NodeId;
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

/// How a replica answered a version that the coordinator sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The replica durably holds the version, or a newer one.
    Acked,
    /// The replica surely did not store the version.
    Refused,
    /// The connection to the replica broke. It is unknown whether the version was stored.
    Lost,
}

/// What can happen to a put.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Begins the put.
    Start,
    /// The driver has drawn this stamp, as the effect `Draw` asks.
    Drawn(Stamp),
    /// A replica, which may be the coordinator, has answered an offer.
    Voted {
        /// The replica that answered.
        from: NodeId,
        /// The offer that it answers.
        offer: Offer,
        /// `None` if the replica has refused to vote, or if the connection to it broke.
        vote: Option<Vote>,
    },
    /// A replica remembers the request id for another key or value.
    IdTaken,
    /// The time that the effect `ArmPatience` has set has come. The driver first reports the replicas that are silent.
    PatienceOver,
    /// The coordinator has made the version of this round, and syncs its own copy now. The version may be sent already.
    Made,
    /// The coordinator has durably stored its own copy of the version of this round.
    Stored,
    /// The coordinator could not store its own copy, or could not vote. If the cause is `InDoubt`, the copy may have been
    /// stored nevertheless.
    StoreFailed(Cause),
    /// A replica answered the version that it was sent in `round`.
    Answered {
        /// The replica that answered.
        from: NodeId,
        /// The round of the message that the replica answers.
        round: u8,
        /// What the replica answered.
        answer: Answer,
    },
    /// The time that the effect `ArmStandIn` has set has come: the put no longer waits for silent home replicas, and
    /// fallbacks may take their place.
    StandInDue,
    /// This replica has answered no peer request at all for a while (`src/quorum/silence.rs`).
    Silent(NodeId),
    /// There is a newer map, and these are its home replicas. The driver must not send this event while the
    /// coordinator stores its own copy. But it sends it if the storing was refused because of the newer map.
    MapChanged(Box<Plan>),
    /// The deadline of the put has passed.
    Deadline,
}

/// The result of a successful put.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Done {
    /// The number of acknowledgements at the time of the reply to the client. Those of fallbacks count only if the put
    /// needed them.
    pub acks: u32,
    /// The round whose version was acknowledged.
    pub round: u8,
    /// Whether the put needed acknowledgements of fallbacks, or has stored a stamp to which no majority had consented.
    pub sloppy: bool,
    /// Whether the put needed its acknowledgements in two lists of home replicas.
    pub is_joint: bool,
}

/// What a put asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send the event `Deadline` to the machine at this time.
    Arm(Mono),
    /// Send the event `StandInDue` to the machine at this time.
    ArmStandIn(Mono),
    /// Send the event `PatienceOver` to the machine at this time. It replaces an earlier time.
    ArmPatience(Mono),
    /// Give the version a new stamp, but store nothing. Then send the event `Drawn`.
    Draw {
        /// The stamp must be greater than this one.
        above: Stamp,
    },
    /// Send an offer to a home replica, which may be the coordinator itself. If the offer has a version, it is the one drawn last.
    ///
    /// All offers of a put to one replica must use the same connection. After a break the replica may have lost its disk, and with it a
    /// consent that forbids it to count the stamp.
    Offer {
        /// The home replica.
        to: NodeId,
        /// The offer.
        offer: Offer,
    },
    /// Make the version of a put without offers, and store the coordinator's own copy.
    Mint {
        /// The number of the present round.
        round: u8,
    },
    /// Store the coordinator's own copy of the same version again, as a home replica under the newer map. Then
    /// send the event `Stored`.
    StoreAgain {
        /// The number of the round that begins.
        round: u8,
    },
    /// Send the version of `round` to a home replica.
    Send {
        /// The home replica to send the version to.
        to: NodeId,
        /// The round whose version is sent.
        round: u8,
    },
    /// Send the version of `round` to a fallback, which stores it as a hint for a home replica.
    StandIn {
        /// The fallback to send the version to.
        to: NodeId,
        /// The home replica that the hint is for.
        home: NodeId,
        /// The round whose version is sent.
        round: u8,
    },
    /// Store a hint for this home replica, with the latest version.
    Hint(NodeId),
    /// Send this answer to the client.
    Reply(Result<Done, Failure>),
    /// This comes in place of `Reply`: an earlier attempt has stored the write. The client gets that stamp when `w` replicas hold its
    /// version or a newer one.
    Repeated {
        /// The stamp of the earlier attempt.
        stamp: Stamp,
        /// Whether a majority has counted it. Otherwise the answer must say `sloppy`.
        is_final: bool,
    },
    /// The put is finished: no more effects will come.
    Finished,
}
