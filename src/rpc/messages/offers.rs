//! The peer requests of strict `lww` puts (`src/quorum/put/offers.rs`), from level 11 on.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::cas::encode;
use super::feed::{decode, postcard_request};
use super::peer_request::{PeerRefusal, PeerRequest, on_key, on_keyspace};
use crate::proto::{self, answer, operation};
use crate::quorum::consent::{self, FirmConsents, Kind};
use crate::replica::requests::Fingerprint;
use crate::types::ids::{KeyspaceId, RequestId, TreeId};
use crate::types::key::Key;
use crate::types::limits::MESSAGE_BYTES_MAX;
use crate::version::hlc::Stamp;

/// Neither the terms of an offer nor a vote have more bytes.
const SMALL_BODY_BYTES: usize = 96;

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

/// Asks a home replica for its vote on a stamp.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    pub keyspace: KeyspaceId,
    pub key: Key,
    pub terms: Terms,
    /// The version with that stamp, in the format of `src/version/codec.rs`.
    pub record: Option<Bytes>,
}

impl Offer {
    pub(super) fn read(keyspace: KeyspaceId, key: Key, offer: proto::Offer) -> Result<Offer, PeerRefusal> {
        let terms: Terms = decode(&offer.terms, SMALL_BODY_BYTES)
            .ok_or_else(|| PeerRefusal::bad_request("terms: can't be decoded"))?;
        if offer.record.is_empty() {
            return Ok(Offer { keyspace, key, terms, record: None });
        }
        match terms.kind {
            Kind::Quick | Kind::Count => Ok(Offer { keyspace, key, terms, record: Some(offer.record) }),
            Kind::Firm | Kind::Withdraw => {
                Err(PeerRefusal::bad_request("record: this kind of offer has none"))
            }
        }
    }
}

fn encode_small(body: &impl Serialize) -> Bytes {
    Bytes::copy_from_slice(postcard::to_slice(body, &mut [0; SMALL_BODY_BYTES]).expect("the body is small"))
}

impl PeerRequest for Offer {
    type Answer = consent::Answer;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        let offer =
            proto::Offer { terms: encode_small(&self.terms), record: self.record.unwrap_or_default() };
        on_key(self.keyspace, &self.key, operation::Kind::Offer(offer))
    }

    fn write_answer((): (), answer: consent::Answer) -> answer::Kind {
        answer::Kind::Vote(encode_small(&answer))
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<consent::Answer> {
        let answer::Kind::Vote(body) = answer else { return None };
        decode(&body, SMALL_BODY_BYTES)
    }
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
    use crate::quorum::consent::{Answer, Vote};
    use crate::quorum::recall::Memory;
    use crate::types::ids::PartitionId;

    #[test]
    fn the_bytes_of_level_11_stay() {
        let age = Some(Duration::from_millis(3_000));
        let terms = Terms {
            kind: Kind::Count,
            stamp: Stamp(5),
            id: RequestId(7),
            fingerprint: Fingerprint([9; 16]),
            age,
        };
        assert_eq!(encode_small(&terms), [&[2, 5, 7][..], &[9; 16], &[1, 3, 0]].concat());
        let vote = Vote {
            is_accepted: true,
            has_stored: false,
            firm: Some(Stamp(5)),
            counted: None,
            clock: Stamp(6),
            memory: Memory::Whole,
        };
        assert_eq!(encode_small(&Answer::Vote(vote)), [0, 1, 0, 1, 5, 0, 6, 2][..]);
        assert_eq!(encode_small(&Answer::IdTaken), [1][..]);
        // A node also stores its firm consents like this.
        let tree = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(4) };
        let consents = FirmConsents { id: RequestId(7), tree, stamps: vec![Stamp(5), Stamp(6)] };
        assert_eq!(encode(&consents), [7, 3, 4, 2, 5, 6][..]);
    }

    #[test]
    fn the_largest_offer_and_vote_fit_and_are_read_back() {
        let stamp = Stamp(u64::MAX);
        let fingerprint = Fingerprint([255; 16]);
        let terms = Terms {
            kind: Kind::Quick,
            stamp,
            id: RequestId(u128::MAX),
            fingerprint,
            age: Some(Duration::MAX),
        };
        let key = Key::new("k", "").expect("a key");
        let offer = Offer { keyspace: KeyspaceId(1), key: key.clone(), terms, record: Some("record".into()) };
        let Some(operation::Kind::Offer(wire)) = offer.clone().into_wire().kind else { panic!("an offer") };
        assert_eq!(Offer::read(KeyspaceId(1), key.clone(), wire.clone()), Ok(offer));
        let firm = proto::Offer { terms: encode_small(&Terms { kind: Kind::Firm, ..terms }), ..wire };
        assert!(Offer::read(KeyspaceId(1), key, firm).is_err(), "a firm offer has no version");
        let vote = Vote {
            is_accepted: true,
            has_stored: true,
            firm: Some(stamp),
            counted: Some(stamp),
            clock: stamp,
            memory: Memory::Lost,
        };
        assert_eq!(
            Offer::read_answer((), Offer::write_answer((), Answer::Vote(vote))),
            Some(Answer::Vote(vote))
        );
    }
}
