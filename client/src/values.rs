//! What requests take and return: keys, levels, contexts and values.

use std::time::{Duration, SystemTime};

use bytes::Bytes;

use crate::error::Conflict;
use crate::proto;

/// The key of a value: a partition key, and a sort key that may be empty.
///
/// All sort keys of one partition key are stored together, in byte order, and can be read with
/// [`Keyspace::scan_key`](crate::Keyspace::scan_key).
///
/// A string or bytes make a key without a sort key, and a pair makes a key with one:
///
/// ```
/// use quoral_client::Key;
/// let cart = Key::from("cart:42");
/// let message = Key::from(("room:7", "2026-01-01"));
/// assert_eq!((&cart.sort[..], &message.sort[..]), (&b""[..], &b"2026-01-01"[..]));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The partition key: 1 to 1 024 bytes.
    pub partition: Bytes,
    /// The sort key: 0 to 1 024 bytes.
    pub sort: Bytes,
}

macro_rules! key_from {
    ($($from:ty),*) => {$(
        impl From<$from> for Key {
            fn from(partition: $from) -> Key {
                Key { partition: to_bytes(partition), sort: Bytes::new() }
            }
        }
        impl<S: AsRef<[u8]>> From<($from, S)> for Key {
            fn from((partition, sort): ($from, S)) -> Key {
                Key { partition: to_bytes(partition), sort: to_bytes(sort) }
            }
        }
    )*};
}

fn to_bytes(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}

key_from!(&str, String, &String, &[u8], Vec<u8>, Bytes);

/// How many replicas must answer a read or acknowledge a write. `n` is the keyspace's number of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// Exactly this number of replicas, from 1 to `n`.
    Count(u32),
    /// One replica is enough.
    One,
    /// More than half of the `n` replicas.
    Quorum,
    /// All `n` replicas.
    All,
}

impl From<u32> for Level {
    fn from(count: u32) -> Level {
        Level::Count(count)
    }
}

impl Level {
    /// The level in the form of a protobuf message, which has one field for a count and another for a name.
    fn message<T>(self, count_field: fn(u32) -> T, name_field: fn(i32) -> T) -> T {
        match self {
            Level::Count(count) => count_field(count),
            Level::One => name_field(proto::Level::One.into()),
            Level::Quorum => name_field(proto::Level::Quorum.into()),
            Level::All => name_field(proto::Level::All.into()),
        }
    }

    pub(crate) fn for_put(self) -> proto::put_request::Acks {
        self.message(proto::put_request::Acks::W, proto::put_request::Acks::WLevel)
    }

    pub(crate) fn for_delete(self) -> proto::delete_request::Acks {
        self.message(proto::delete_request::Acks::W, proto::delete_request::Acks::WLevel)
    }

    pub(crate) fn for_get(self) -> proto::get_request::Answers {
        self.message(proto::get_request::Answers::R, proto::get_request::Answers::RLevel)
    }

    pub(crate) fn for_scan(self) -> proto::scan_request::Answers {
        self.message(proto::scan_request::Answers::R, proto::scan_request::Answers::RLevel)
    }

    pub(crate) fn for_query(self) -> proto::query_request::Answers {
        self.message(proto::query_request::Answers::R, proto::query_request::Answers::RLevel)
    }
}

/// Opaque bytes that say which versions of one key a client has seen.
///
/// In a `siblings` keyspace a write with a context replaces these versions and no others. A context belongs
/// to its key; a write of another key with it is refused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Context(Bytes);

impl Context {
    /// The bytes of the context. A program may store them and make the context from them again later.
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }

    /// Whether the context covers no version. That is so when no replica that answered had ever seen the key.
    pub fn is_empty(&self) -> bool {
        // kv.proto describes the second form, at the context of a get.
        self.0.is_empty() || self.0 == "none"
    }
}

impl From<Bytes> for Context {
    fn from(bytes: Bytes) -> Context {
        Context(bytes)
    }
}

impl From<Context> for Bytes {
    fn from(context: Context) -> Bytes {
        context.0
    }
}

/// When a version was written, by a hybrid logical clock.
///
/// The upper 48 bits are milliseconds since 1970, the lower 16 bits a counter. Of two stamps of one key the
/// greater is the later one, as far as the nodes' clocks can tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp(pub u64);

impl Stamp {
    /// The time of the stamp, with a precision of one millisecond.
    pub fn time(self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.0 >> 16)
    }
}

/// One of the concurrent values of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sibling {
    /// The bytes of the value.
    pub value: Bytes,
    /// When the value was written.
    pub stamp: Stamp,
    /// When the value expires. `None` if it has no time to live.
    pub expires_at: Option<SystemTime>,
}

impl From<proto::Sibling> for Sibling {
    fn from(sibling: proto::Sibling) -> Sibling {
        let time = |ms| SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(ms));
        Sibling {
            value: sibling.value,
            stamp: Stamp(sibling.stamp),
            expires_at: Some(sibling.expires_at_ms).filter(|ms| *ms > 0).and_then(time),
        }
    }
}

/// The answer to a get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The concurrent values of the key. Empty if the key has no value, and at most one in an `lww` or `cas` keyspace.
    pub siblings: Vec<Sibling>,
    /// The context that covers all these values. It also covers deletes, so it may have content although the
    /// key has no value.
    pub context: Context,
    /// How many replicas had to answer the get.
    pub r: u32,
    /// How many replicas answered the get.
    pub replies: u32,
    /// Whether some of the answers came from fallbacks.
    pub sloppy: bool,
    /// How many attempts the get took, including the first.
    pub attempts: u32,
}

impl Found {
    pub(crate) fn new(answer: proto::GetResponse, attempts: u32) -> Found {
        Found {
            siblings: answer.siblings.into_iter().map(Sibling::from).collect(),
            context: Context(answer.context),
            r: answer.r,
            replies: answer.replies,
            sloppy: answer.sloppy,
            attempts,
        }
    }

    /// Whether the key has no value.
    pub fn is_empty(&self) -> bool {
        self.siblings.is_empty()
    }

    /// The concurrent values of the key, without their stamps.
    pub fn values(&self) -> impl Iterator<Item = &Bytes> {
        self.siblings.iter().map(|sibling| &sibling.value)
    }

    /// The single value of the key, or `None` if it has none.
    ///
    /// Several concurrent values are an error. That can't happen in an `lww` or `cas` keyspace.
    pub fn one(&self) -> Result<Option<&Bytes>, Conflict> {
        match self.siblings.as_slice() {
            [] => Ok(None),
            [one] => Ok(Some(&one.value)),
            several => Err(Conflict { siblings: several.len() }),
        }
    }
}

/// An acknowledged put or delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// The context that covers this write and the versions that it replaced. With this context the client can
    /// write the key again without reading it first.
    pub context: Context,
    /// How many replicas had to acknowledge the write.
    pub w: u32,
    /// How many replicas had acknowledged the write when the node answered.
    pub acks: u32,
    /// Whether some of the acknowledgements came from fallbacks.
    pub sloppy: bool,
    /// When the new version was written.
    pub stamp: Stamp,
    /// How many attempts the write took, including the first.
    pub attempts: u32,
}

impl Written {
    pub(crate) fn from_put(answer: proto::PutResponse, attempts: u32) -> Written {
        let proto::PutResponse { context, w, acks, sloppy, stamp, session: _, clock: _ } = answer;
        Written { context: Context(context), w, acks, sloppy, stamp: Stamp(stamp), attempts }
    }

    pub(crate) fn from_delete(answer: proto::DeleteResponse, attempts: u32) -> Written {
        let proto::DeleteResponse { context, w, acks, sloppy, stamp, session: _, clock: _ } = answer;
        Written { context: Context(context), w, acks, sloppy, stamp: Stamp(stamp), attempts }
    }
}

/// The answer to a conditional write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a failed condition is no error, so look at `applied`"]
#[non_exhaustive]
pub struct Verdict {
    /// False if the condition failed, the sum was out of bounds, or there was nothing to touch. Then the write has changed nothing,
    /// and never will.
    pub applied: bool,
    /// The stamp of the write, if it was applied. It is greater than that of each earlier write of the key.
    pub stamp: Option<Stamp>,
    /// What the key holds, if it has a value, and the write was not applied or was sent by [`Touch::and_get`](crate::Touch::and_get).
    /// After a retry, also one between nodes, this may be newer than the value that the write has found.
    pub current: Option<Sibling>,
    /// `hash`, `list`, `set` or `zset`, if `current` is the encoding of a collection that Redis commands have stored. A `modify`
    /// that writes nothing does not tell it.
    pub current_type: Option<String>,
    /// The sum of an `add` that was applied, and otherwise the number that it found. 0 for other writes.
    pub number: i64,
    /// How many attempts the write took, including the first.
    pub attempts: u32,
}

impl Verdict {
    pub(crate) fn new(answer: proto::ConditionalResponse, attempts: u32) -> Verdict {
        let proto::ConditionalResponse { applied, stamp, current, number } = answer;
        let stamp = applied.then_some(Stamp(stamp));
        let current_type =
            current.as_ref().map(|current| current.r#type.clone()).filter(|name| !name.is_empty());
        Verdict { applied, stamp, current: current.map(Sibling::from), current_type, number, attempts }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_made_from_strings_and_bytes() {
        let both = Key { partition: "room".into(), sort: "1".into() };
        assert_eq!(Key::from(("room", "1")), both);
        assert_eq!(Key::from((String::from("room"), b"1")), both);
        assert_eq!(Key::from(b"room".as_slice()), Key { sort: Bytes::new(), ..both });
    }

    #[test]
    fn one_is_an_error_if_there_are_several_values() {
        let sibling =
            |value: &'static str| Sibling { value: value.into(), stamp: Stamp(1), expires_at: None };
        let mut found = Found::new(proto::GetResponse::default(), 1);
        assert_eq!(found.one(), Ok(None));
        found.siblings.push(sibling("a"));
        assert_eq!(found.one(), Ok(Some(&Bytes::from("a"))));
        found.siblings.push(sibling("b"));
        assert_eq!(found.one(), Err(Conflict { siblings: 2 }));
    }

    #[test]
    fn stamps_and_expiry_are_converted_to_times() {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(7);
        assert_eq!(Stamp(7_000 << 16 | 5).time(), time);
        let message = proto::Sibling { expires_at_ms: 7_000, ..Default::default() };
        assert_eq!(Sibling::from(message).expires_at, Some(time));
        assert_eq!(Sibling::from(proto::Sibling::default()).expires_at, None);
    }
}
