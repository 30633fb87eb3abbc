//! Encodes and decodes the messages between nodes.
//!
//! An element of a repeated field can have 2 bytes as encoded, and take hundreds in memory. So the elements are counted before
//! a message is decoded, as [`crate::codec`] does with the items of a batch. A message over a limit ends its stream.
//!
//! Only `Operations` and `Answers` have repeated fields. Each is an *envelope* with a list of entries. The other limits hold for
//! each entry, over all occurrences of a field in it, because protobuf merges those. No release sends more than the limits here.

use std::any::TypeId;
use std::marker::PhantomData;

use bytes::Buf as _;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use self::Unit::{Bytes, Elements, Numbers};
use crate::{Answers, Operations};

/// The most entries in an envelope, and in its frame. The server asserts that it keeps to this limit, and to the next ones.
pub const ENTRIES: usize = 256;
/// The most roots of Merkle trees in an entry.
pub const ROOTS: usize = 512;
/// The most nodes of a Merkle tree in an entry.
pub const TREE_NODES: usize = 64;
/// The most trees in a question about copies.
pub const TREES: usize = 10_000;
/// The most dead records in a question.
pub const DEAD_RECORDS: usize = 256;
/// The most records in an answer.
pub const RECORDS: usize = 8_192;
/// The most elements of a list that has one for each node. It has room for nodes that have left.
pub const NODES: usize = 4_096;
/// The most elements of a list that has one for each partition.
pub const PARTITIONS: usize = 65_536;
/// The most elements of a list that has one for each keyspace. It has room for those of a newer cluster map.
pub const KEYSPACES: usize = 2_048;
/// The most partitions in all gaps of a node. Keyspaces with equal gaps share one list, so there are only a few lists.
const GAP_PARTITIONS: usize = 32 * PARTITIONS;
/// The most background jobs in a report, and the most steps of a histogram.
const REPORTED: usize = 256;
/// The most records that an entry lists by their fingerprints. A partition key needs a billion sort keys to reach this.
const LISTED: usize = 4 << 20;
/// An entry with at most this many bytes is within all limits. Most puts and gets are spared the counting by this.
const SHORT_ENTRY_BYTES: usize = 2 * TREE_NODES;
/// A stream keeps a buffer of up to this many bytes for its next messages. The buffer of a larger message is freed.
pub const KEPT_BUFFER_BYTES: usize = 4 << 20;

/// What is counted of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    /// Messages, strings or byte strings.
    Elements,
    /// Varints, which may be packed.
    Numbers,
    /// The length of a byte string that the server unpacks into a list.
    Bytes,
}

struct Limit {
    /// The numbers of the fields that lead from the entry to the limited one.
    path: &'static [u32],
    name: &'static str,
    unit: Unit,
    most: usize,
}

const fn limit(path: &'static [u32], name: &'static str, most: usize, unit: Unit) -> Limit {
    Limit { path, name, unit, most }
}

struct Envelope {
    /// The number and the name of the field with the entries.
    field: (u32, &'static str),
    limits: &'static [Limit],
}

const OPERATIONS: Envelope = Envelope {
    field: (5, "operations"),
    limits: &[
        limit(&[13, 1], "compare_roots.roots", ROOTS, Elements),
        limit(&[14, 2], "compare_nodes.nodes", TREE_NODES, Elements),
        limit(&[14, 2, 3], "compare_nodes.nodes.prints", 4 * LISTED, Bytes),
        limit(&[15, 2], "compare_items.nodes", TREE_NODES, Elements),
        limit(&[15, 2, 3], "compare_items.nodes.prints", 4 * LISTED, Bytes),
        limit(&[16, 2], "fetch_items.nodes", TREE_NODES, Elements),
        limit(&[16, 2, 3], "fetch_items.nodes.prints", 4 * LISTED, Bytes),
        limit(&[18, 1], "ask_copies.trees", TREES, Elements),
        limit(&[31, 2], "purge_dead.records", DEAD_RECORDS, Elements),
        limit(&[34, 2], "judge_dead.records", DEAD_RECORDS, Elements),
    ],
};

const ANSWERS: Envelope = Envelope {
    field: (2, "answers"),
    limits: &[
        limit(&[5, 1], "page.entries", RECORDS, Elements),
        limit(&[6, 4, 3, 6], "forwarded.failed.failure.silent", NODES, Elements),
        limit(&[9, 1], "hints.targets", NODES, Elements),
        limit(&[11, 1], "roots.verdicts", ROOTS, Elements),
        limit(&[11, 2], "roots.damaged", ROOTS, Numbers),
        limit(&[11, 3], "roots.empty_keyspace_ids", KEYSPACES, Numbers),
        limit(&[12, 1], "nodes.differ", TREE_NODES, Elements),
        limit(&[13, 1], "items.lists", TREE_NODES, Elements),
        limit(&[13, 1, 1], "items.lists.extra", 16 * RECORDS, Bytes),
        limit(&[13, 1, 2], "items.lists.lacking", LISTED / 8, Bytes),
        limit(&[14, 1], "records.entries", RECORDS, Elements),
        limit(&[15, 1], "transferred.entries", RECORDS, Elements),
        limit(&[16, 1], "copies.reports", TREES, Elements),
        limit(&[20, 12], "repair.problems", NODES, Elements),
        limit(&[21, 1], "proofs.proved_ms", PARTITIONS, Numbers),
        limit(&[21, 2, 4], "proofs.refill.waits_for", NODES, Elements),
        limit(&[21, 4, 2], "proofs.tombstones.waits_for", NODES, Elements),
        limit(&[21, 6, 1], "proofs.finished.writes", REPORTED, Numbers),
        limit(&[21, 6, 2], "proofs.finished.reads", REPORTED, Numbers),
        limit(&[21, 7, 1], "proofs.gaps.gaps", KEYSPACES, Elements),
        limit(&[21, 7, 1, 1], "proofs.gaps.gaps.keyspace_ids", KEYSPACES, Numbers),
        limit(&[21, 7, 1, 2], "proofs.gaps.gaps.unreadable", GAP_PARTITIONS, Numbers),
        limit(&[21, 7, 1, 3], "proofs.gaps.gaps.unwritable", GAP_PARTITIONS, Numbers),
        limit(&[21, 9, 2], "proofs.security.keys", REPORTED, Elements),
        limit(&[21, 10], "proofs.linked", NODES, Numbers),
        limit(&[21, 11, 1], "proofs.damaged.gaps", KEYSPACES, Elements),
        limit(&[21, 11, 1, 1], "proofs.damaged.gaps.keyspace_ids", KEYSPACES, Numbers),
        limit(&[21, 11, 1, 2], "proofs.damaged.gaps.unreadable", GAP_PARTITIONS, Numbers),
        limit(&[21, 11, 1, 3], "proofs.damaged.gaps.unwritable", GAP_PARTITIONS, Numbers),
        limit(&[21, 14, 1], "proofs.trends.backlogs", REPORTED, Elements),
        limit(&[21, 15], "proofs.holdings", KEYSPACES, Elements),
        limit(&[21, 16], "proofs.history_lags", KEYSPACES, Elements),
        limit(&[21, 17], "proofs.unreached", NODES, Numbers),
        limit(&[22, 5], "disk.newcomers", NODES, Elements),
        limit(&[23, 1], "workers.workers", REPORTED, Elements),
        limit(&[23, 1, 8], "workers.workers.waits_for", 4 * NODES, Elements),
    ],
};

/// The codec for a call that sends `T` and receives `U`.
pub struct CountedLists<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for CountedLists<T, U> {
    fn default() -> CountedLists<T, U> {
        CountedLists(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> Codec for CountedLists<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ExactEncoder<T>;
    type Decoder = CountingDecoder<U>;

    fn encoder(&mut self) -> ExactEncoder<T> {
        ExactEncoder(PhantomData)
    }

    fn decoder(&mut self) -> CountingDecoder<U> {
        CountingDecoder { large: None, message: PhantomData }
    }
}

/// Makes room for the whole message first. Otherwise the field behind a large record would double the buffer, and copy it.
pub struct ExactEncoder<T>(PhantomData<T>);

impl<T: Message> Encoder for ExactEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(message.encoded_len());
        message.encode_raw(buffer);
        Ok(())
    }
}

/// Its errors have the same codes as those of [`crate::codec::BoundedDecoder`].
pub struct CountingDecoder<U> {
    /// The last message, if it was large. While this refers to its buffer, tonic can't use that again, and begins a small one.
    large: Option<bytes::Bytes>,
    message: PhantomData<U>,
}

impl<U: Message + Default + 'static> Decoder for CountingDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let bytes = buffer.copy_to_bytes(buffer.remaining());
        self.large = (bytes.len() > KEPT_BUFFER_BYTES).then(|| bytes.clone());
        if TypeId::of::<U>() == TypeId::of::<Operations>() {
            OPERATIONS.check(&bytes)?;
        } else if TypeId::of::<U>() == TypeId::of::<Answers>() {
            ANSWERS.check(&bytes)?;
        }
        U::decode(bytes).map(Some).map_err(malformed)
    }
}

fn malformed(error: prost::DecodeError) -> Status {
    Status::internal(error.to_string())
}

fn over(name: &str, most: usize, unit: Unit) -> Status {
    let unit = if unit == Bytes { "bytes" } else { "elements" };
    Status::out_of_range(format!("{name}: is over the limit of {most} {unit}"))
}

/// Takes the next field off a message. Returns its number, and its content without key and length.
fn next_field<'a>(message: &mut &'a [u8]) -> Result<(u32, &'a [u8]), Status> {
    let (number, wire_type) = decode_key(message).map_err(malformed)?;
    let rest = *message;
    skip_field(wire_type, number, message, DecodeContext::default()).map_err(malformed)?;
    let mut content = &rest[..rest.len() - message.len()];
    if wire_type == WireType::LengthDelimited {
        decode_varint(&mut content).map_err(malformed)?;
    }
    Ok((number, content))
}

impl Envelope {
    fn check(&self, mut message: &[u8]) -> Result<(), Status> {
        let (field, name) = self.field;
        let mut entries = 0;
        while !message.is_empty() {
            let (number, entry) = next_field(&mut message)?;
            if number != field {
                continue;
            }
            entries += 1;
            if entries > ENTRIES {
                return Err(over(name, ENTRIES, Elements));
            }
            if entry.len() > SHORT_ENTRY_BYTES {
                self.check_entry(entry)?;
            }
        }
        Ok(())
    }

    fn check_entry(&self, entry: &[u8]) -> Result<(), Status> {
        let mut rest = entry;
        // The limits that are counted already, a bit for each. So the work does not grow with the square of the fields.
        let mut counted = 0u64;
        while !rest.is_empty() {
            let (number, _) = next_field(&mut rest)?;
            for (index, limit) in self.limits.iter().enumerate() {
                if limit.path[0] == number && counted & (1 << index) == 0 {
                    counted |= 1 << index;
                    if count(entry, limit.path, limit.unit)? > limit.most {
                        return Err(over(limit.name, limit.most, limit.unit));
                    }
                }
            }
        }
        Ok(())
    }
}

/// Sums up all fields to which `path` leads from `content`.
fn count(mut content: &[u8], path: &[u32], unit: Unit) -> Result<usize, Status> {
    let Some((first, deeper)) = path.split_first() else {
        return Ok(match unit {
            Elements => 1,
            // Only the last byte of a varint lacks the high bit.
            Numbers => content.iter().filter(|byte| **byte < 0x80).count(),
            Bytes => content.len(),
        });
    };
    let mut sum = 0;
    while !content.is_empty() {
        let (number, inner) = next_field(&mut content)?;
        if number == *first {
            sum += count(inner, deeper, unit)?;
        }
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use prost::encoding::{encode_key, encode_varint};
    use prost_types::field_descriptor_proto::{Label, Type};
    use prost_types::{FieldDescriptorProto, FileDescriptorSet};

    use super::*;

    /// A message that has only the field at `path`.
    fn nested(path: &[u32], content: Vec<u8>) -> Vec<u8> {
        path.iter().rev().fold(content, |content, number| {
            let mut outer = Vec::new();
            encode_key(*number, WireType::LengthDelimited, &mut outer);
            encode_varint(content.len() as u64, &mut outer);
            [outer, content].concat()
        })
    }

    /// An entry with this much of a limited field.
    fn entry(limit: &Limit, amount: usize) -> Vec<u8> {
        let (outer, last) = limit.path.split_at(limit.path.len() - 1);
        match limit.unit {
            Elements => nested(outer, nested(last, Vec::new()).repeat(amount)),
            Numbers | Bytes => nested(limit.path, vec![1; amount]),
        }
    }

    #[test]
    fn each_limit_is_exact_and_holds_over_fields_that_are_merged() {
        for envelope in [OPERATIONS, ANSWERS] {
            let (field, name) = envelope.field;
            let refusal =
                |message: &[u8]| envelope.check(message).err().map(|status| status.message().to_owned());
            assert_eq!(refusal(&nested(&[field], Vec::new()).repeat(ENTRIES)), None);
            let too_many = refusal(&nested(&[field], Vec::new()).repeat(ENTRIES + 1));
            assert_eq!(too_many, Some(format!("{name}: is over the limit of 256 elements")));
            for limit in envelope.limits {
                let full = entry(limit, limit.most);
                assert!(full.len() > SHORT_ENTRY_BYTES, "{}", limit.name);
                assert_eq!(refusal(&nested(&[field], full.clone()).repeat(2)), None, "{}", limit.name);
                let merged = nested(&[field], [full, entry(limit, 1)].concat());
                assert_eq!(refusal(&merged), Some(over(limit.name, limit.most, limit.unit).message().into()));
            }
        }
    }

    /// All fields in and below a message, with their paths as numbers and as names.
    fn fields(files: &FileDescriptorSet, message: &str) -> Vec<(Vec<u32>, String, FieldDescriptorProto)> {
        let mut messages = files.file.iter().flat_map(|file| &file.message_type);
        let message = messages.find(|known| message.strip_prefix(".quoral.v1.") == Some(known.name()));
        let mut all = Vec::new();
        for field in message.iter().flat_map(|message| &message.field) {
            let number = field.number().unsigned_abs();
            all.push((vec![number], field.name().to_owned(), field.clone()));
            for (path, name, inner) in fields(files, field.type_name()) {
                all.push(([vec![number], path].concat(), format!("{}.{name}", field.name()), inner));
            }
        }
        all
    }

    #[test]
    fn each_repeated_field_between_nodes_has_a_limit() {
        let files = FileDescriptorSet::decode(crate::DESCRIPTORS).expect("valid");
        let service =
            files.file.iter().flat_map(|file| &file.service).find(|service| service.name() == "Peer");
        let calls = &service.expect("the service").method;
        for message in calls.iter().flat_map(|call| [call.input_type(), call.output_type()]) {
            let envelope = match message {
                ".quoral.v1.Operations" => Some(OPERATIONS),
                ".quoral.v1.Answers" => Some(ANSWERS),
                _ => None,
            };
            let mut limited = Vec::new();
            if let Some(Envelope { field: (field, name), limits }) = envelope {
                limited.push((vec![field], name.to_owned(), Elements));
                let whole = |limit: &Limit| {
                    ([&[field], limit.path].concat(), format!("{name}.{}", limit.name), limit.unit)
                };
                limited.extend(limits.iter().map(whole));
            }
            for (path, name, field) in fields(&files, message) {
                let unit = match (field.label(), field.r#type()) {
                    (Label::Repeated, Type::Message | Type::String | Type::Bytes) => Elements,
                    (Label::Repeated, _) => Numbers,
                    _ => Bytes,
                };
                let wanted = (path, name, unit);
                assert!(unit == Bytes || limited.contains(&wanted), "{message} needs a limit: {wanted:?}");
                limited.retain(|limit| *limit != wanted);
            }
            assert_eq!(limited, [], "these are no fields of {message}");
        }
    }
}
