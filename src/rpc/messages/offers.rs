//! The peer requests of strict `lww` puts (`src/quorum/put/offers.rs`).

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::cas::encode;
use super::feed::{decode, postcard_request};
use super::peer_request::{PeerRequest, on_keyspace};
use crate::proto::{self, answer, operation};
use crate::quorum::consent::{FirmConsents, Kind};
use crate::replica::requests::Fingerprint;
use crate::replica::sealed::SealedVersion;
use crate::types::ids::{KeyspaceId, RequestId, TreeId};
use crate::types::limits::MESSAGE_BYTES_MAX;
use crate::version::hlc::Stamp;

/// What an offer says, besides its key and its version. The order of the fields belongs to the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    pub kind: Kind,
    pub stamp: Stamp,
    pub id: RequestId,
    pub fingerprint: Fingerprint,
    /// The request id is no older than this, if that is known.
    pub age: Option<Duration>,
}

/// Asks a home replica for its vote on a stamp. It travels in a frame (`frames.rs`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    pub storage_key: Bytes,
    pub terms: Terms,
    /// The version with that stamp.
    pub version: Option<SealedVersion>,
}

/// Asks for a node's open firm consents in these trees.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListConsents(pub Vec<TreeId>);

/// Is answered when the puts that the node coordinates now have an outcome (`src/node/store/open_puts.rs`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitPuts;

postcard_request!(ListConsents, Vec<FirmConsents>, MESSAGE_BYTES_MAX);
postcard_request!(AwaitPuts, (), 0);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::PartitionId;

    /// A node also stores its firm consents like this.
    #[test]
    fn the_bytes_of_level_11_stay() {
        let tree = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(4) };
        let consents = FirmConsents { id: RequestId(7), tree, stamps: vec![Stamp(5), Stamp(6)] };
        assert_eq!(encode(&consents), [7, 3, 4, 2, 5, 6][..]);
    }
}
