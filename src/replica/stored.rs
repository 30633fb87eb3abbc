//! How a node stores a record: the local mark, then the record as it is sent to other nodes.
//!
//! The body of the stored value is a `postcard` encoding of `Option<Line>`, then the bytes of
//! `version::codec`. The bytes of the record are sent to peers without decoding them.
//!
//! If a record was found damaged and set aside, the body begins with the byte 2, which no mark begins with.
//! Then follows a record with everything that has arrived for the key since, or nothing. Reads of such a key
//! fail as damaged until it is healed (`replica::quarantine`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::storage::schema;
use crate::storage::{Peeked, Reach, Storage, StorageError};
use crate::types::ids::{ActorEpoch, Incarnation};
use crate::types::time::WallMs;
use crate::version::codec::{self, BadBytes};
use crate::version::record::{LwwOrder, Record};

/// The local mark of a record. It says that this node has issued the dots (unique names of versions) of this
/// line for the key, and how many.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// The incarnation of the data directory in which the line began.
    pub incarnation: Incarnation,
    /// The number of the line, which is unique within the incarnation.
    pub epoch: ActorEpoch,
    /// How many dots the node has issued in all lanes of the line (`src/replica/lines.rs`).
    pub counter: u64,
}

/// The decoded form of a stored record.
#[derive(Debug, Clone, PartialEq)]
pub struct Stored {
    /// The local mark, if this node has issued a dot for the record.
    pub line: Option<Line>,
    /// The record as other nodes have it too.
    pub record: Record,
}

/// Why a stored record can't be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The storage engine returned an error.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The stored bytes are damaged. Such a record is never sent to anybody, and never treated as "not
    /// found".
    #[error("a stored record is damaged: {0}")]
    Damaged(String),
}

/// What is stored under a record's key.
#[derive(Debug, Clone, PartialEq)]
pub enum RecordState {
    /// The key has no record.
    Nothing,
    /// The key has a readable record.
    Sound(Stored),
    /// The key has a damaged record.
    Damaged(Damage),
}

/// A damaged record, which can't be read any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// A description of the damage.
    pub why: String,
    /// The damaged bytes; `None` if they were set aside already.
    pub found: Option<Vec<u8>>,
    /// The merge of all records that have arrived for the key since the damaged record was set aside.
    pub since: Option<Record>,
}

impl From<BadBytes> for LoadError {
    fn from(bad: BadBytes) -> LoadError {
        LoadError::Damaged(bad.to_string())
    }
}

/// The value to store for a record under `key`. `record_bytes` is the record as `version::codec` encodes it.
pub fn encode(key: &[u8], line: Option<Line>, record_bytes: &[u8]) -> Vec<u8> {
    assert_eq!(record_bytes.first(), Some(&codec::RECORD_MARKER), "what is stored could not be read again");
    let mut room = [0; LINE_BYTES_MAX];
    let mark = postcard::to_slice(&line, &mut room).expect("there is room for any line");
    schema::seal_parts(key, &[mark, record_bytes])
}

/// The number of bytes before the record in a stored value without a local mark. `postcard` encodes `None` as one zero.
const UNMARKED_HEAD_BYTES: usize = schema::SEAL_BYTES + 1;

/// Does the same as [`encode`] for a record without a local mark that is not encoded yet, so its values are copied only once.
/// The checksum is XXH3.
pub fn encode_unmarked(key: &[u8], record: &Record) -> Vec<u8> {
    let mut value = codec::encode_record_after(&[0; UNMARKED_HEAD_BYTES], record);
    schema::seal_in_place(schema::XXH3_VALUE_VERSION, key, &mut value);
    value
}

/// Does the same as [`encode`] for a record without a local mark, with this format version of the stored value.
pub fn encode_as(version: u8, key: &[u8], record_bytes: &[u8]) -> Vec<u8> {
    assert_eq!(record_bytes.first(), Some(&codec::RECORD_MARKER), "what is stored could not be read again");
    let mut value = [&[0; UNMARKED_HEAD_BYTES], record_bytes].concat();
    schema::seal_in_place(version, key, &mut value);
    value
}

/// The encoded record in a value of [`encode_unmarked`]; `None` if the value has another form. Its checksum is not tested.
pub fn unmarked_record(value: &Bytes) -> Option<Bytes> {
    let head = value.first_chunk::<UNMARKED_HEAD_BYTES>()?;
    matches!(head, [schema::VALUE_MARKER, schema::XXH3_VALUE_VERSION, .., 0])
        .then(|| value.slice(head.len()..))
}

/// Splits a stored value into the local mark and the encoded record.
pub fn split<'a>(key: &[u8], value: &'a [u8]) -> Result<(Option<Line>, &'a [u8]), LoadError> {
    let body = schema::open(key, value).map_err(|damaged| LoadError::Damaged(damaged.to_string()))?;
    split_body(body)
}

/// The encoded record in a stored value. Its checksum is not tested, so it may only be compared with another one.
pub fn unchecked_record(value: &[u8]) -> Result<&[u8], LoadError> {
    let body = value.get(schema::SEAL_BYTES..).ok_or_else(|| LoadError::Damaged("it is cut short".into()))?;
    split_body(body).map(|(_, record)| record)
}

/// Whether a stored value has only tombstones, and waits for nothing but the purge. Its checksum is not tested.
pub fn is_tombstone(value: &[u8]) -> bool {
    let Ok(bytes) = unchecked_record(value) else { return false };
    let is_bare = |record: Record| !record.has_value() && record.dead_since().is_some();
    !codec::surely_has_value(bytes, WallMs(0)) && codec::decode_for_get(bytes).is_ok_and(is_bare)
}

/// The head of a stored value (`HeadOf`): the stamp and the node of a sound `lww` record.
///
/// A record with a wrong checksum must get no head. A Merkle tree that was rebuilt does not count it, so an overwrite must not subtract it.
pub fn head_of<'a>(key: &[u8], value: &'a [u8]) -> Option<&'a [u8]> {
    let head = match split_body(value.get(schema::SEAL_BYTES..)?) {
        Ok((None, bytes)) => codec::lww_head(bytes)?,
        _ => return None,
    };
    schema::open(key, value).is_ok().then_some(head)
}

/// The stamp and the node of the version in a value that was just encoded. Its checksum is not tested. Returns `None` if the
/// value is not a sound `lww` record.
pub fn lww_order(value: &[u8]) -> Option<LwwOrder> {
    match split_body(value.get(schema::SEAL_BYTES..)?) {
        Ok((None, bytes)) => codec::lww_order(bytes),
        _ => None,
    }
}

/// Does the same as [`split`] for a body whose checksum is right.
fn split_body(body: &[u8]) -> Result<(Option<Line>, &[u8]), LoadError> {
    if body.first() == Some(&SET_ASIDE) {
        return Err(LoadError::Damaged(SET_ASIDE_TEXT.into()));
    }
    postcard::take_from_bytes(body).map_err(|_| LoadError::Damaged("its local mark can't be decoded".into()))
}

/// An encoded `Option<Line>` has a tag and three numbers of at most ten bytes.
const LINE_BYTES_MAX: usize = 1 + 3 * 10;
/// The first byte of the stored body if the record was damaged and set aside.
const SET_ASIDE: u8 = 2;
const SET_ASIDE_TEXT: &str = "it was set aside, and waits for its other replicas";

/// The value to store under the key of a record that was set aside. `since` is the merge of all that has
/// arrived since then.
pub fn encode_set_aside(key: &[u8], since: Option<&Record>) -> Vec<u8> {
    let mut body = vec![SET_ASIDE];
    body.extend(since.map(codec::encode_record).unwrap_or_default());
    schema::seal(key, &body)
}

/// Reads what is stored under `key`. If the checksum is right and the bytes still can't be decoded, a newer
/// release has written them: that is an error, not damage.
pub fn place(storage: &dyn Storage, key: &[u8]) -> Result<RecordState, LoadError> {
    storage.get(key)?.map_or(Ok(RecordState::Nothing), |value| slot(key, &value))
}

/// What a new `lww` version would replace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Previous {
    /// This `lww` version, whose record was not read.
    Version(LwwOrder),
    /// The stored value, if there is one. It is not checked yet.
    Value(Option<Vec<u8>>),
}

/// Finds out what is stored under `key`, as cheaply as it can. `cached` is what the stamp cache knows.
pub fn previous(
    storage: &dyn Storage,
    key: &[u8],
    cached: Option<LwwOrder>,
) -> Result<Previous, StorageError> {
    if let Some(order) = cached {
        return Ok(Previous::Version(order));
    }
    Ok(match storage.peek(key, Reach::Disk)? {
        Some(Peeked::Head(head)) => match codec::order_of_head(&head) {
            Some(order) => Previous::Version(order),
            None => Previous::Value(storage.get(key)?),
        },
        Some(Peeked::Value(value)) => Previous::Value(Some(value)),
        None => Previous::Value(None),
    })
}

impl Previous {
    /// The stored value, which is read now if only its version is known.
    pub fn into_value(self, storage: &dyn Storage, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        match self {
            Previous::Version(_) => storage.get(key),
            Previous::Value(value) => Ok(value),
        }
    }

    /// Does the same as [`load`].
    pub fn load(self, storage: &dyn Storage, key: &[u8]) -> Result<Option<Stored>, LoadError> {
        self.into_value(storage, key)?.map(|value| decode(key, &value)).transpose()
    }
}

/// Does the same as [`place`] for a value that is at hand.
pub fn slot(key: &[u8], value: &[u8]) -> Result<RecordState, LoadError> {
    let body = match schema::open(key, value) {
        Ok(body) => body,
        Err(newer @ schema::Damaged::Version(_)) => return Err(LoadError::Damaged(newer.to_string())),
        Err(damaged) => {
            let why = damaged.to_string();
            return Ok(RecordState::Damaged(Damage { why, found: Some(value.to_vec()), since: None }));
        }
    };
    match body {
        [SET_ASIDE, since @ ..] => {
            let since = if since.is_empty() { None } else { Some(codec::decode_record(since)?) };
            Ok(RecordState::Damaged(Damage { why: SET_ASIDE_TEXT.into(), found: None, since }))
        }
        _ => {
            let (line, bytes) = split_body(body)?;
            Ok(RecordState::Sound(Stored { line, record: codec::decode_record(bytes)? }))
        }
    }
}

/// Decodes the stored value of a record.
pub fn decode(key: &[u8], value: &[u8]) -> Result<Stored, LoadError> {
    let (line, bytes) = split(key, value)?;
    Ok(Stored { line, record: codec::decode_record(bytes)? })
}

/// Reads and decodes the record under `key`.
pub fn load(storage: &dyn Storage, key: &[u8]) -> Result<Option<Stored>, LoadError> {
    storage.get(key)?.map(|value| decode(key, &value)).transpose()
}
