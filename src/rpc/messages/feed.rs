//! The peer requests of feeds and backups (`src/feed/mod.rs`). Each body is one `postcard` encoding, which the checksum
//! covers whole.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::cas::encode;
use super::peer_request::{PeerRefusal, PeerRequest, on_keyspace};
use crate::api::feed::Marks;
use crate::feed::entry::{After, FeedKey, JournalId, Listing};
use crate::proto::{self, answer, operation};
use crate::quorum::whole::census::Noted;
use crate::quorum::whole::notes::{NotesId, Order};
use crate::types::ids::{KeyspaceId, LinkId, MapVersion};
use crate::types::limits::{FEED_CURSOR_BYTES, FEED_LISTED_BYTES, MESSAGE_BYTES_MAX};
use crate::types::time::WallMs;

/// Lists take much more memory than their encoding, so the length is checked first.
pub(super) fn decode<T: DeserializeOwned>(body: &[u8], most: usize) -> Option<T> {
    let (decoded, rest) = postcard::take_from_bytes(Some(body).filter(|body| body.len() <= most)?).ok()?;
    rest.is_empty().then_some(decoded)
}

pub(super) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, PeerRefusal> {
    decode(body, FEED_CURSOR_BYTES).ok_or_else(|| {
        PeerRefusal::bad_request("the body of a question about a feed or an index can't be decoded")
    })
}

/// Asks for the next entries of a node's journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListJournal {
    pub keyspace: KeyspaceId,
    pub feed: MapVersion,
    pub after: After,
    /// The prefix of one partition key.
    pub only: Option<FeedKey>,
}

/// Asks a witness for its encoded record. Unlike the request of a get, this is answered from an incomplete copy too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchListed {
    pub keyspace: KeyspaceId,
    pub key: FeedKey,
}

/// The marks of the last backups. The other node keeps those that are newer than its own, and answers with all that it has.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BackupMarks(pub BTreeMap<KeyspaceId, WallMs>);

/// Asks a replica of the ledger for its notes (`src/quorum/whole/mod.rs`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskNotes {
    pub id: NotesId,
    pub order: Order,
}

/// The marks of mirrors that a node knows. The request and its answer both carry them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SiteMarks(pub BTreeMap<LinkId, Marks>);

macro_rules! postcard_request {
    ($request:ident, $answer:ty, $answer_bytes:expr) => {
        impl PeerRequest for $request {
            type Answer = $answer;
            type Context = ();

            fn context(&self) {}

            fn into_wire(self) -> proto::Operation {
                on_keyspace(KeyspaceId(0), operation::Kind::$request(encode(&self)))
            }

            fn write_answer((): (), answer: $answer) -> answer::Kind {
                answer::Kind::Feed(encode(&answer))
            }

            fn read_answer((): (), answer: answer::Kind) -> Option<$answer> {
                let answer::Kind::Feed(body) = answer else { return None };
                decode(&body, $answer_bytes)
            }
        }
    };
}

pub(super) use postcard_request;

postcard_request!(ListJournal, Listing, 4 * FEED_LISTED_BYTES);
postcard_request!(FetchListed, (JournalId, Option<Bytes>), MESSAGE_BYTES_MAX);
postcard_request!(BackupMarks, BackupMarks, FEED_CURSOR_BYTES);
postcard_request!(SiteMarks, SiteMarks, FEED_CURSOR_BYTES);
postcard_request!(AskNotes, Option<Noted>, 2 * FEED_LISTED_BYTES);
