//! The encoded form of records and contexts: a marker, a format version, then the body.
//!
//! Records have the same form on disk and on the network. So a record is encoded only once, by the node that
//! makes it, and then travels as bytes. The body is encoded with `postcard`. A stored record also gets a
//! checksum around it (see `storage::schema`). A context has a checksum of its own at its end, because it is
//! sent to clients and comes back from them.
//!
//! A decoder refuses a format version that it does not know, and says which version it found.

use bytes::Bytes;
use postcard::ser_flavors::Size;
use serde::{Deserialize, Serialize};

use super::cas::receipts::Receipts;
use super::cas::version::{CasBallot, CasVersion};
use super::dvv::{Context, Dot};
use super::hlc::Stamp;
use super::large;
use super::record::{LwwOrder, LwwVersion, Payload, Record};
use crate::types::error::Invalid;
use crate::types::hash;
use crate::types::ids::{NodeId, RequestId};
use crate::types::key::Position;
use crate::types::limits;
use crate::types::time::WallMs;

/// First byte of an encoded record.
pub const RECORD_MARKER: u8 = b'R';
/// First byte of an encoded context.
pub const CONTEXT_MARKER: u8 = b'C';
/// First byte of an encoded session token.
pub const SESSION_MARKER: u8 = b'S';
/// The format version that is written, and the newest that can be read.
pub const FORMAT_VERSION: u8 = 1;

/// Bytes that can't be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadBytes {
    /// The first byte is not the expected marker.
    #[error("not a {0}: wrong marker")]
    Marker(&'static str),
    /// The format version is unknown: the bytes were written by a newer release.
    #[error("a {what} of format {got}, this release reads up to {FORMAT_VERSION}")]
    Version {
        /// What the bytes should have been: a record, a context or a session.
        what: &'static str,
        /// The format version of the bytes.
        got: u8,
    },
    /// The body can't be parsed, or has additional bytes at its end.
    #[error("a damaged {0}")]
    Body(&'static str),
    /// The body can be parsed but breaks an invariant of a record.
    #[error("a damaged record: {0}")]
    Invariant(&'static str),
}

/// A usual record has no more bytes than this besides its values.
const OTHER_BYTES: usize = 64;

/// Encodes `body` with its marker and the format version.
pub fn encode(marker: u8, body: &impl Serialize) -> Vec<u8> {
    append(marker, body, Vec::with_capacity(OTHER_BYTES))
}

fn append(marker: u8, body: &impl Serialize, mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend([marker, FORMAT_VERSION]);
    // Encoding can't fail: a Vec grows as needed, and serializing these types never returns an error.
    postcard::to_io(body, bytes).expect("a Vec takes any serializable body")
}

fn decode<'a, T: Deserialize<'a>>(what: &'static str, marker: u8, bytes: &'a [u8]) -> Result<T, BadBytes> {
    let [found, version, body @ ..] = bytes else { return Err(BadBytes::Marker(what)) };
    if *found != marker {
        return Err(BadBytes::Marker(what));
    }
    if *version != FORMAT_VERSION {
        return Err(BadBytes::Version { what, got: *version });
    }
    match postcard::take_from_bytes(body) {
        Ok((value, [])) => Ok(value),
        _ => Err(BadBytes::Body(what)),
    }
}

/// Encodes a record for the network. Its stored form is the same with a checksum around it.
pub fn encode_record(record: &Record) -> Vec<u8> {
    encode_record_after(&[], record)
}

/// Encodes a record into a buffer that begins with `head`.
pub fn encode_record_after(head: &[u8], record: &Record) -> Vec<u8> {
    // The decoder refuses a record that has no version. If such a record were stored, the key would be
    // unreadable.
    assert!(record.versions() > 0, "a record without a version can't be decoded again");
    // A buffer that grows would copy the values again.
    let values = record.payload_bytes();
    let mut bytes = Vec::with_capacity(head.len() + large::room_for(record, values, values) + OTHER_BYTES);
    bytes.extend_from_slice(head);
    append(RECORD_MARKER, record, bytes)
}

/// Decodes a record and checks its invariants.
pub fn decode_record(bytes: &[u8]) -> Result<Record, BadBytes> {
    let record: Record = decode("record", RECORD_MARKER, bytes)?;
    match record.problem() {
        Some(problem) => Err(BadBytes::Invariant(problem)),
        None => Ok(record),
    }
}

/// `BorrowedPayload` has the encoding of [`Payload`], and `Borrowed` that of [`LwwVersion`]. They must change together.
#[derive(Deserialize)]
enum BorrowedPayload<'a> {
    Value(&'a [u8]),
    Tombstone,
}
type Borrowed<'a> = (Stamp, NodeId, BorrowedPayload<'a>, Option<WallMs>, Option<RequestId>);

/// Whether the first version of an encoded record has a value that has not expired by `now`. A `cas` value counts even if it has. This
/// copies no value, so a scan finds out cheaply that it need not decode a row.
pub fn surely_has_value(bytes: &[u8], now: WallMs) -> bool {
    /// The number of siblings, and the fields of the first one.
    type First<'a> = (usize, Dot, Context, Option<RequestId>, Stamp, BorrowedPayload<'a>, Option<WallMs>);
    match bytes {
        [RECORD_MARKER, FORMAT_VERSION, LWW, version @ ..] => matches!(
            postcard::from_bytes::<Borrowed<'_>>(version),
            Ok((_, _, BorrowedPayload::Value(_), expires_at, _)) if expires_at.is_none_or(|at| now < at)
        ),
        [RECORD_MARKER, FORMAT_VERSION, SIBLINGS, set @ ..] => matches!(
            postcard::from_bytes::<First<'_>>(set),
            Ok((.., BorrowedPayload::Value(_), expires_at)) if expires_at.is_none_or(|at| now < at)
        ),
        [RECORD_MARKER, FORMAT_VERSION, CAS, version @ ..] => matches!(
            postcard::from_bytes::<(CasBallot, bool, Stamp, BorrowedPayload<'_>)>(version),
            Ok((.., BorrowedPayload::Value(_)))
        ),
        _ => false,
    }
}

/// Decodes an `lww` record without copying its value, which keeps all of `bytes` in memory. `None` if it is another kind of record.
pub fn decode_lww(bytes: &Bytes) -> Result<Option<LwwVersion>, BadBytes> {
    let [RECORD_MARKER, FORMAT_VERSION, LWW, ..] = bytes[..] else {
        // `postcard` also accepts the kind `LWW` written with two bytes, so this can still be an `lww` record.
        return Ok(match decode_record(bytes)? {
            Record::Lww(version) => Some(version),
            Record::Siblings(_) | Record::Cas(_) => None,
        });
    };
    let (_kind, version): (u8, Borrowed<'_>) = decode("record", RECORD_MARKER, bytes)?;
    let (stamp, node, payload, expires_at, request) = version;
    let payload = match payload {
        BorrowedPayload::Value(value) => Payload::Value(bytes.slice_ref(value)),
        BorrowedPayload::Tombstone => Payload::Tombstone,
    };
    Ok(Some(LwwVersion { stamp, node, payload, expires_at, request }))
}

/// Does the same as [`decode_record`], but the value of an `lww` record is not copied, and keeps all of `bytes` in memory.
pub fn decode_shared(bytes: &Bytes) -> Result<Record, BadBytes> {
    let lww = if lww_head(bytes).is_some() { decode_lww(bytes)? } else { None };
    lww.map_or_else(|| decode_record(bytes), |version| Ok(Record::Lww(version)))
}

/// How `postcard` encodes the first variant of [`Record`]. The fields of the version follow in their order.
const LWW: u8 = 0;
/// How `postcard` encodes the second variant of [`Record`].
const SIBLINGS: u8 = 1;
/// How `postcard` encodes the third variant of [`Record`].
const CAS: u8 = 2;

/// Leaves out the receipts of a `cas` version, which are most of its bytes. Such a record must never be stored.
pub fn decode_for_get(bytes: &[u8]) -> Result<Record, BadBytes> {
    let [RECORD_MARKER, FORMAT_VERSION, CAS, version @ ..] = bytes else { return decode_record(bytes) };
    let (ballot, is_vote, register) = postcard::from_bytes(version).map_err(|_| BadBytes::Body("record"))?;
    Ok(Record::Cas(CasVersion { ballot, is_vote, register, receipts: Receipts::default() }.into()))
}

/// An encoded record as a backup gets it. A restore drops receipts, holds and outboxes anyway.
pub fn for_backup(bytes: Bytes) -> Result<Bytes, BadBytes> {
    let [RECORD_MARKER, FORMAT_VERSION, CAS, ..] = bytes[..] else { return Ok(bytes) };
    let mut record = decode_for_get(&bytes)?;
    if let Record::Cas(version) = &mut record {
        let register = &mut std::sync::Arc::make_mut(version).register;
        register.hold = None;
        register.outbox = None;
    }
    Ok(encode_record(&record).into())
}

/// Reads only the stamp and the node of an encoded record. Returns `None` if it is not an `lww` record.
pub fn lww_order(bytes: &[u8]) -> Option<LwwOrder> {
    let [RECORD_MARKER, FORMAT_VERSION, LWW, version @ ..] = bytes else { return None };
    postcard::take_from_bytes(version).ok().map(|(order, _)| order)
}

/// The bytes of the stamp and the node in an encoded record. Returns `None` if it is not an `lww` record.
pub fn lww_head(bytes: &[u8]) -> Option<&[u8]> {
    let [RECORD_MARKER, FORMAT_VERSION, LWW, version @ ..] = bytes else { return None };
    let (_, rest) = postcard::take_from_bytes::<LwwOrder>(version).ok()?;
    Some(&version[..version.len() - rest.len()])
}

/// Decodes the result of [`lww_head`].
pub fn order_of_head(head: &[u8]) -> Option<LwwOrder> {
    postcard::from_bytes(head).ok()
}

/// The context of a client that has read a `siblings` key, and has found no version. An empty context says that it has not read the key.
pub const NO_VERSIONS: &[u8] = b"none";

/// Whether two contexts cover the same versions. For those before and after a put, this means that an earlier attempt has stored it.
pub fn cover_the_same(before: &[u8], after: &[u8]) -> bool {
    let decode = |bytes: &[u8]| decode_with_checksum::<ClientContext>("context", CONTEXT_MARKER, bytes);
    let (Ok(before), Ok(after)) = (decode(before), decode(after)) else { return false };
    before.dots.vector() == after.dots.vector() && before.dots.dots() == after.dots.dots()
}

/// The content of a client's context. A `siblings` keyspace uses the dots, an `lww` keyspace the stamp.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientContext {
    /// A hash of the key. The node compares it, to refuse a context that belongs to another key.
    pub key_tag: u32,
    /// The versions that the client has seen.
    pub dots: Context,
    /// The greatest stamp that the client has seen.
    pub stamp: Stamp,
}

/// The hash of a key. A context contains it, to show which key the context belongs to.
pub fn key_tag(position: Position, sort_key: &[u8]) -> u32 {
    u32::from_be_bytes(hash::Hasher::new().update(&position.0.to_be_bytes()).update(sort_key).finish())
}

const CHECKSUM_BYTES: usize = 8;

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    hash::of(bytes)
}

/// Encodes a context for a client, with its checksum.
pub fn encode_context(context: &ClientContext) -> Vec<u8> {
    // A buffer without spare room becomes `Bytes` without a second allocation.
    let body = postcard::serialize_with_flavor(context, Size::default()).expect("counting can't fail");
    encode_context_in(
        Vec::with_capacity([CONTEXT_MARKER, FORMAT_VERSION].len() + body + CHECKSUM_BYTES),
        context,
    )
}

/// Encodes a context with its checksum into `buffer`, whose old content is dropped. This saves an allocation for each row of a scan.
pub fn encode_context_in(mut buffer: Vec<u8>, context: &ClientContext) -> Vec<u8> {
    assert!(context.dots.is_canonical(), "a client gets a context that every node refuses");
    buffer.clear();
    sealed_context(append(CONTEXT_MARKER, context, buffer))
}

/// Appends a checksum to `bytes`. Session tokens use it too.
pub fn sealed_context(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend_from_slice(&checksum(&bytes));
    bytes
}

/// Checks and decodes bytes that end with a checksum of their own.
pub fn decode_with_checksum<'a, T: Deserialize<'a>>(
    what: &'static str,
    marker: u8,
    bytes: &'a [u8],
) -> Result<T, BadBytes> {
    let (body, found) = bytes.split_last_chunk().ok_or(BadBytes::Body(what))?;
    let value = decode(what, marker, body)?;
    if *found != checksum(body) {
        return Err(BadBytes::Body(what));
    }
    Ok(value)
}

/// Decodes the context that a client sent. Returns an error if it is damaged, too long, or belongs to another
/// key than the one with the tag `key_tag`.
pub fn decode_context(bytes: &[u8], key_tag: u32) -> Result<ClientContext, Invalid> {
    Invalid::check_max("context", bytes.len(), limits::CONTEXT_BYTES, "bytes")?;
    let refused = |bad: BadBytes| Invalid::new("context", format!("{bad} ({} bytes)", bytes.len()));
    let context: ClientContext = decode_with_checksum("context", CONTEXT_MARKER, bytes).map_err(refused)?;
    if !context.dots.is_canonical() {
        return Err(Invalid::new("context", "a damaged context: not canonical"));
    }
    if context.key_tag != key_tag {
        return Err(Invalid::new("context", "is of another key"));
    }
    Ok(context)
}

#[cfg(test)]
mod tests {
    use super::super::dvv::{Actor, Dot};
    use super::super::record::tests::three_records;
    use super::*;
    use crate::types::ids::{ActorEpoch, Incarnation};
    use proptest::prelude::*;

    const TAG: u32 = 0x00c0_ffee;

    fn any_dot() -> impl Strategy<Value = Dot> {
        // Small counters often follow each other directly, and the greatest ones test for an overflow.
        let counter = prop_oneof![9 => 1..9u64, 1 => (u64::MAX - 3)..=u64::MAX];
        (0..4u64, 0..2u64, 0..3u64, counter).prop_map(|(node, incarnation, epoch, counter)| {
            let actor =
                Actor { node: NodeId(node), incarnation: Incarnation(incarnation), epoch: ActorEpoch(epoch) };
            Dot { actor, counter }
        })
    }

    fn any_context() -> impl Strategy<Value = ClientContext> {
        (proptest::collection::vec(any_dot(), 0..30), any::<u64>()).prop_map(|(dots, stamp)| {
            let mut context = Context::new();
            dots.iter().for_each(|d| context.insert(*d));
            ClientContext { key_tag: TAG, dots: context, stamp: Stamp(stamp) }
        })
    }

    /// Valid bytes that were damaged: cut short, with flipped bits, or with an additional byte.
    fn damaged(
        good: Vec<u8>,
        cut: &prop::sample::Index,
        flips: &[(prop::sample::Index, u8)],
    ) -> Vec<Vec<u8>> {
        let mut flipped = good.clone();
        for (at, bit) in flips {
            let at = at.index(flipped.len());
            flipped[at] ^= 1 << (bit % 8);
        }
        let mut longer = good.clone();
        longer.push(0);
        vec![good[..cut.index(good.len())].to_vec(), flipped, longer]
    }

    /// If the bytes can be decoded, nothing that readers and merges do with the record may panic.
    fn use_record(bytes: &[u8]) {
        let version_of = |record| if let Record::Lww(version) = record { Some(version) } else { None };
        let without_copy = decode_lww(&Bytes::copy_from_slice(bytes));
        assert_eq!(without_copy.ok().flatten(), decode_record(bytes).ok().and_then(version_of));
        let Ok(record) = decode_record(bytes) else { return };
        assert_eq!(record.problem(), None);
        assert_eq!(decode_record(&encode_record(&record)).as_ref(), Ok(&record));
        let mut twice = record.clone();
        assert_eq!(twice.merge(&record), Ok(false));
        let context = record.context();
        assert!(context.is_canonical());
        let _ = (record.digest(), record.stamp(), record.live(WallMs(1)));
    }

    #[test]
    fn an_lww_record_whose_kind_takes_two_bytes_is_decoded() {
        let bytes = [RECORD_MARKER, FORMAT_VERSION, 0x80, 0, 10, 5, 1, 0, 0];
        assert!(matches!(decode_record(&bytes), Ok(Record::Lww(_))));
        use_record(&bytes);
    }

    fn use_context(bytes: &[u8], tag: u32) {
        let Ok(context) = decode_context(bytes, tag) else { return };
        assert!(context.dots.is_canonical());
        assert_eq!(context.key_tag, tag);
        let mut joined = context.dots.clone();
        joined.join(&context.dots);
        assert_eq!(joined, context.dots);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1_000))]

        #[test]
        fn an_encoded_record_decodes_to_the_same_record([a, b, c] in three_records()) {
            for record in [a, b, c] {
                let bytes = encode_record(&record);
                prop_assert_eq!(&bytes[..2], &[RECORD_MARKER, FORMAT_VERSION]);
                prop_assert_eq!(decode_record(&bytes), Ok(record));
                use_record(&bytes);
            }
        }

        #[test]
        fn an_encoded_context_decodes_to_the_same_context(context in any_context()) {
            prop_assert_eq!(decode_context(&encode_context(&context), TAG), Ok(context));
        }

        #[test]
        fn damaged_bytes_never_panic_and_break_no_invariant(
            [record, _, _] in three_records(),
            context in any_context(),
            cut in any::<prop::sample::Index>(),
            flips in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        ) {
            let bytes = encode_record(&record);
            prop_assert!(decode_record(&bytes[..cut.index(bytes.len())]).is_err(), "cut short");
            damaged(bytes, &cut, &flips).iter().for_each(|bytes| use_record(bytes));
            let bytes = encode_context(&context);
            prop_assert!(decode_context(&bytes[..cut.index(bytes.len())], TAG).is_err(), "cut short");
            for damaged in damaged(bytes.clone(), &cut, &flips) {
                prop_assert!(damaged == bytes || decode_context(&damaged, TAG).is_err(), "bad checksum");
            }
        }

        /// Random bodies after a valid marker and version. No encoder produces such bytes, but a hostile
        /// client can send them.
        #[test]
        fn random_bytes_never_panic_and_break_no_invariant(
            body in proptest::collection::vec(prop_oneof![3 => 0..4u8, 1 => any::<u8>()], 0..120),
        ) {
            use_record(&body);
            use_context(&body, TAG);
            use_record(&[&[RECORD_MARKER, FORMAT_VERSION][..], &body].concat());
            let mut forged = [&[CONTEXT_MARKER, FORMAT_VERSION, 0][..], &body].concat();
            forged.extend_from_slice(&checksum(&forged));
            use_context(&forged, 0);
        }
    }

    #[test]
    fn a_wrong_marker_or_version_has_its_own_error() {
        let context = ClientContext { key_tag: TAG, dots: Context::new(), stamp: Stamp(1) };
        let bytes = encode_context(&context);
        assert_eq!(decode_record(&bytes), Err(BadBytes::Marker("record")));
        assert_eq!(decode_record(b""), Err(BadBytes::Marker("record")));
        assert_eq!(decode_record(b"R"), Err(BadBytes::Marker("record")));
        let newer = BadBytes::Version { what: "record", got: FORMAT_VERSION + 1 };
        assert_eq!(decode_record(&[RECORD_MARKER, FORMAT_VERSION + 1, 0]), Err(newer));
        assert_eq!(decode_record(&[RECORD_MARKER, 0]), Err(BadBytes::Version { what: "record", got: 0 }));
        assert_eq!(decode_record(&[RECORD_MARKER, FORMAT_VERSION]), Err(BadBytes::Body("record")));
        let left_over = [&bytes[..], b"x"].concat();
        assert!(decode_context(&left_over, TAG).is_err(), "an additional byte at the end");
    }

    /// An encoded `siblings` record without a version can be parsed, but breaks the invariant that a record
    /// has at least one version.
    #[test]
    fn a_record_that_breaks_an_invariant_is_refused() {
        let empty = encode(RECORD_MARKER, &Record::Siblings(Vec::new()));
        assert_eq!(decode_record(&empty), Err(BadBytes::Invariant("a record without a version")));
    }

    #[test]
    fn a_context_is_refused_with_the_field_and_the_reason() {
        let context = ClientContext { key_tag: TAG, dots: Context::new(), stamp: Stamp(1) };
        let bytes = encode_context(&context);
        let refused = |bytes: &[u8], tag| decode_context(bytes, tag).expect_err("refused").to_string();
        assert_eq!(refused(&bytes, TAG + 1), "context: is of another key");
        let long = refused(&vec![0; limits::CONTEXT_BYTES + 1], TAG);
        assert!(long.contains("context") && long.contains("65537") && long.contains("65536"), "{long}");
        let mut flipped = bytes.clone();
        flipped[4] ^= 1;
        assert!(refused(&flipped, TAG).contains("a damaged context"));
        let short = refused(&bytes[..3], TAG);
        assert!(short.starts_with("context: ") && short.contains("3 bytes"), "{short}");

        // A context that is encoded by hand: a vector with one actor and the counter 0, then no dots, no
        // request ids and no stamp.
        let sealed = |body: &[u8]| [body, &checksum(body)].concat();
        let zero = [CONTEXT_MARKER, FORMAT_VERSION, 5, 1, 1, 1, 1, 0, 0, 0, 0];
        assert_eq!(refused(&sealed(&zero), 5), "context: a damaged context: not canonical");
        let one = [CONTEXT_MARKER, FORMAT_VERSION, 5, 1, 1, 1, 1, 1, 0, 0, 0];
        assert!(decode_context(&sealed(&one), 5).is_ok(), "the same with the counter 1 is valid");
    }

    /// This size is stated in the comment above the limit `CONTEXT_BYTES`.
    #[test]
    fn the_context_of_100_siblings_by_100_actors_is_under_4_kib() {
        let mut dots = Context::new();
        for n in 0..100 {
            let actor = Actor {
                node: NodeId(u64::MAX - n),
                incarnation: Incarnation(u64::MAX),
                epoch: ActorEpoch(u64::MAX),
            };
            dots.insert(Dot { actor, counter: u64::MAX });
        }
        let stamp = Stamp(u64::MAX);
        let bytes = encode_context(&ClientContext { key_tag: u32::MAX, dots, stamp });
        assert!(bytes.len() < 4 << 10, "{} bytes", bytes.len());
    }

    #[test]
    fn keys_with_another_sort_key_or_position_have_another_tag() {
        let tag = key_tag(Position(1), b"a");
        assert_ne!(tag, key_tag(Position(1), b"b"));
        assert_ne!(tag, key_tag(Position(2), b"a"));
        assert_eq!(tag, key_tag(Position(1), b"a"));
    }
}
