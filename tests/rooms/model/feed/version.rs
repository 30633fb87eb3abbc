//! The versions of the key, in a form that is cheap to copy and to hash.

use std::sync::Arc;

use bytes::Bytes;
use quoral::feed::entry::ShortDigest;
use quoral::types::ids::{MapVersion, NodeId, Nonce};
use quoral::types::time::WallMs;
use quoral::version::cas::version::{BallotNumber, CasBallot, CasVersion, Register};
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    Put,
    /// A put with a time to live.
    Expiring,
    Delete,
}

/// The greater version replaces the smaller one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// Only the ballot of a `cas` version has one.
    pub epoch: Option<MapVersion>,
    pub number: u64,
    /// Counts the writes of clients. A `cas` get may store the same write under a new number.
    pub write: u64,
    pub kind: Kind,
}

impl Version {
    pub fn record(self) -> Arc<Record> {
        let stamp = Stamp(self.write);
        let payload =
            if self.kind == Kind::Delete { Payload::Tombstone } else { Payload::Value(Bytes::new()) };
        let expires_at = (self.kind == Kind::Expiring).then_some(WallMs(1));
        Arc::new(match self.epoch {
            None => Record::Lww(LwwVersion { stamp, node: NodeId(1), payload, expires_at, request: None }),
            Some(epoch) => Record::Cas(Arc::new(CasVersion {
                ballot: CasBallot { epoch, number: BallotNumber(self.number), process: Nonce(1), sequel: 0 },
                is_vote: false,
                register: Register { stamp, payload, expires_at, ..Register::ABSENT },
                receipts: Default::default(),
            })),
        })
    }

    pub fn of(record: &Record) -> Version {
        let ballot = record.cas().ok().map(|version| version.ballot);
        let write = record.stamp().0;
        let kind = match (record.has_value(), record.dead_since()) {
            (false, _) => Kind::Delete,
            (true, Some(_)) => Kind::Expiring,
            (true, None) => Kind::Put,
        };
        Version {
            epoch: ballot.map(|of| of.epoch),
            number: ballot.map_or(write, |of| of.number.0),
            write,
            kind,
        }
    }

    pub fn digest(self) -> ShortDigest {
        self.record().digest().into()
    }
}
