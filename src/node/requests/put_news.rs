//! What is sent to the loop that drives a put (`src/node/host/request_loop.rs`): the order to begin it, and everything that happens to it.

use std::time::Duration;

use tokio::sync::oneshot;

use super::turns::Turn;
use crate::mailbox::Answered;
use crate::node::host::request_loop::Order;
use crate::node::host::trace::Trace;
use crate::quorum::consent;
use crate::quorum::put;
use crate::quorum::rescue::Rescue;
use crate::replica::mint::{Mint, Minted};
use crate::ring::route::Route;
use crate::rpc::link::NoAnswer;
use crate::rpc::messages::records::StoreAnswer;
use crate::storage::schema::StoredKey;
use crate::types::error::{Cause, Failure};
use crate::types::ids::NodeId;
use crate::types::policy::Level;
use crate::types::time::Mono;
use crate::version::dvv::Dot;
use crate::version::hlc::Stamp;
use crate::version::record::LwwVersion;

/// What the client wants of a put.
#[derive(Debug, Clone, Copy)]
pub struct PutTerms {
    /// The level of acknowledgements. `None` means that of the keyspace.
    pub level: Option<Level>,
    /// Whether fallbacks may take the write. `None` means as in the keyspace.
    pub sloppy: Option<bool>,
    /// When the client must have its answer.
    pub deadline: Mono,
    /// The time from the first use of the request id to `deadline`, if it is known.
    pub id_span: Option<Duration>,
}

impl PutTerms {
    /// The request id is no older than this, if that is known.
    pub fn age(&self, now: Mono) -> Option<Duration> {
        let left = Duration::from_micros(self.deadline.micros_since(now));
        let overdue = Duration::from_micros(now.micros_since(self.deadline));
        self.id_span.map(|span| (span + overdue).saturating_sub(left))
    }
}

/// A put that is ready to run.
pub struct PreparedPut {
    pub plan: put::plan::Plan,
    pub key: StoredKey,
    /// The write for which a version is made.
    pub write: Mint,
    pub route: Route,
    pub terms: PutTerms,
    /// The stamp of a strict put without offers. It was drawn above the newest stamp of a majority.
    pub drawn: Option<Stamp>,
    /// Keeps other writes with the same request id waiting until the put has an outcome, even if its client goes away.
    pub turn: Option<Turn>,
    /// `None` if a client has asked for the put.
    pub rescued: Option<Box<Rescued>>,
}

/// The write that a put rescues (`src/quorum/rescue.rs`).
pub struct Rescued {
    pub rescue: Rescue,
    /// The hidden version. The new one differs only in its stamp and its node, so it expires at the same time.
    pub version: LwwVersion,
}

/// An acknowledged put.
pub struct PutDone {
    /// The result of the state machine.
    pub done: put::Done,
    pub stamp: Stamp,
    pub dot: Option<Dot>,
    /// The number of owners, by the map under which the put has ended. It may have begun under another one.
    pub n: u8,
    /// The acknowledgements that the client's level means under that map.
    pub w: u8,
}

/// How a put has ended that has not failed.
pub enum PutEnd {
    /// The put has stored its version.
    Stored(PutDone),
    /// See [`put::Effect::Repeated`]. A rescue also ends like this if the hidden stamp is final.
    Repeated { stamp: Stamp, is_final: bool },
}

/// A put, and who waits for it.
pub struct PutOrder {
    pub put: PreparedPut,
    pub trace: Trace,
    pub reply: oneshot::Sender<Result<PutEnd, Failure>>,
}

impl Order for PutOrder {
    type News = News;
}

/// What has happened to a put.
pub enum News {
    /// Another replica has answered the offer with this number.
    Voted(usize, Result<consent::Answer, NoAnswer>),
    /// A shard has answered the offer with this number.
    VotedHere(usize, Result<consent::Answer, Cause>),
    /// Another node has answered the version of a round.
    Answered { from: NodeId, round: u8, answer: Result<StoreAnswer, NoAnswer> },
    /// A shard has made a version, and syncs it now. Other nodes may have it already.
    Made(Box<Minted>),
    /// A shard has stored the own copy, or has failed to. If it has also made the version, this is the version.
    Stored(Result<Option<Box<Minted>>, Cause>),
    /// The wait for a newer cluster map has ended, with these owners or without any.
    Followed(Option<Box<Route>>),
}

impl From<Answered<Result<consent::Answer, NoAnswer>>> for News {
    fn from(Answered { question, answer }: Answered<Result<consent::Answer, NoAnswer>>) -> News {
        News::Voted(question, answer)
    }
}

impl From<Answered<Result<consent::Answer, Cause>>> for News {
    fn from(Answered { question, answer }: Answered<Result<consent::Answer, Cause>>) -> News {
        News::VotedHere(question, answer)
    }
}
