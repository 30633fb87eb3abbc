//! The session token of one request. It says what the request must see at least, and goes back to the client
//! with what the request has seen and written.

use bytes::Bytes;

use crate::replica::requests::WriteOutcome;
use crate::ring::route::Route;
use crate::types::error::Invalid;
use crate::types::ids::{NodeId, RequestId};
use crate::types::policy::Conflicts;
use crate::types::time::WallMs;
use crate::version::dvv::Context;
use crate::version::record::Record;
use crate::version::session::{Floor, KeyMark, Need, Session};

/// A request's token, and the key that it is about.
#[derive(Clone)]
pub struct RequestSession {
    session: Session,
    key: KeyMark,
    n: u8,
}

/// A write that was acknowledged.
pub struct Wrote<'a> {
    /// Its coordinator.
    pub by: NodeId,
    /// Its request id, if it has one.
    pub id: Option<RequestId>,
    /// Its version.
    pub outcome: WriteOutcome,
    /// What it replaced.
    pub past: &'a Context,
    /// At least this many home replicas have it.
    pub holders: u32,
}

impl RequestSession {
    /// The token that a request carries, if it carries one.
    pub fn of(
        bytes: Option<&Bytes>,
        route: &Route,
        storage_key: &[u8],
    ) -> Result<Option<RequestSession>, Invalid> {
        let Some(bytes) = bytes else { return Ok(None) };
        Ok(Some(RequestSession {
            session: Session::decode(bytes)?,
            key: KeyMark::of(storage_key),
            n: route.n(),
        }))
    }

    /// The same token, for a request that has ended among `n` owners. Holders are counted among these.
    pub fn among(self, n: u8) -> RequestSession {
        RequestSession { n, ..self }
    }

    /// What the answer to the request must contain at least.
    pub fn need(&self) -> Need {
        self.session.need(self.key)
    }

    fn missing(&self, holders: u32) -> u8 {
        // A fallback that is counted here could make a later read of the session find something older.
        assert!(holders <= u32::from(self.n), "{holders} home replicas hold a version, of {}", self.n);
        self.n.saturating_sub(u8::try_from(holders).unwrap_or(u8::MAX))
    }

    /// The token after a write.
    pub fn wrote(mut self, now: WallMs, conflicts: Conflicts, wrote: &Wrote<'_>) -> Bytes {
        let WriteOutcome { stamp, dot, .. } = wrote.outcome;
        let floor = match conflicts {
            Conflicts::Lww | Conflicts::Cas => Floor::Lww(stamp, wrote.by),
            Conflicts::Siblings => Floor::Siblings(dot.map(|dot| (dot, wrote.id)).into_iter().collect()),
        };
        let missing = self.missing(wrote.holders);
        self.session.wrote(now, self.key, stamp, floor, wrote.past, missing);
        self.session.encode().into()
    }

    /// The token after a read.
    pub fn read(mut self, now: WallMs, record: Option<&Record>, holders: u32) -> Bytes {
        if let Some(record) = record {
            let missing = self.missing(holders);
            self.session.read(now, self.key, record, missing);
        }
        self.session.encode().into()
    }
}
