//! Encodes and decodes the messages of clients.
//!
//! tonic's own codec allocates two buffers of 8 KiB for each call, on both sides. Most puts and gets have a few hundred bytes,
//! so the buffers here begin small. They grow when a message needs more.
//!
//! A decoded request must not take much more memory than a node counts for it:
//! 1. The items of a batch are counted before they are decoded. An item can have 2 bytes as encoded, and takes hundreds in memory.
//!    So are the rights of a user, the records of an import, the endpoints of a site, the keyspaces of a restore,
//!    and the keys that a backup reads again.
//!    The only other repeated field has the ids of a backup's keyspaces, which take at most four times their encoded size.
//! 2. Keys and values point into the buffer in which they have arrived, and keep all of it in memory. So a message that consists
//!    mostly of unknown or overwritten fields is copied without them.
//! 3. The requests of a session are copied, because they would share their buffer with the requests before them.

use std::any::TypeId;
use std::marker::PhantomData;

use bytes::{Buf as _, Bytes};
use prost::encoding::{DecodeContext, WireType, decode_key, skip_field};
use prost::{DecodeError, Message, decode_length_delimiter};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder};
use tonic_prost::ProstEncoder;

use crate::{
    AddUserRequest, BatchRequest, BeginRestoreRequest, CatchUpRequest, ChangeSitesRequest,
    ImportFromSiteRequest, ImportRequest, RightsRequest, SessionRequest, TransactGetRequest, TransactRequest,
};

/// The most items in a batch. The server asserts that this is its own limit.
pub const BATCH_ITEMS: usize = 1_000;
/// The most keys of a transaction. Only errors use it here, because the server checks it.
pub const TRANSACTION_KEYS: usize = 100;
/// A message may keep this many bytes in memory that belong to none of its fields.
const UNUSED_BYTES: usize = 16 << 10;
/// The size with which a buffer begins, in bytes.
const BUFFER_BYTES: usize = 512;
/// The messages of a stream are collected up to this many bytes before they are sent, as in tonic's own codec.
const COLLECTED_BYTES: usize = 32 << 10;

/// The codec for a call that sends `T` and receives `U`.
pub struct SmallBuffers<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for SmallBuffers<T, U> {
    fn default() -> SmallBuffers<T, U> {
        SmallBuffers(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> Codec for SmallBuffers<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = BoundedDecoder<U>;

    fn encoder(&mut self) -> ProstEncoder<T> {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, COLLECTED_BYTES))
    }

    fn decoder(&mut self) -> BoundedDecoder<U> {
        BoundedDecoder(PhantomData)
    }
}

/// Decodes messages by the rules at the top of this file. Its errors have the codes that tonic uses for a message that is too
/// large (`OUT_OF_RANGE`) or malformed (`INTERNAL`).
pub struct BoundedDecoder<U>(PhantomData<U>);

impl<U: Message + Default + 'static> Decoder for BoundedDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        decode(buffer.copy_to_bytes(buffer.remaining())).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, COLLECTED_BYTES)
    }
}

/// A list of a request that has more than [`BATCH_ITEMS`] items.
///
/// tonic turns the error of a decoder into headers before the server sees it. So the fields travel in the metadata of the status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LongList {
    /// The name by which errors call the list.
    pub field: String,
    /// How many items it has.
    pub items: usize,
}

impl LongList {
    const FIELD_KEY: &str = "quoral-list";
    const ITEMS_KEY: &str = "quoral-list-items";

    /// Returns the list if the decoder has made this status because of it.
    #[cfg(any(feature = "server", test))]
    pub fn of_status(status: &Status) -> Option<LongList> {
        let value = |key: &str| status.metadata().get(key)?.to_str().ok();
        Some(LongList { field: value(Self::FIELD_KEY)?.into(), items: value(Self::ITEMS_KEY)?.parse().ok()? })
    }

    /// What is wrong with the list, without its name.
    pub fn problem(&self) -> String {
        match self.field.as_str() {
            "actions" | "keys" => {
                format!("is {} keys, over the limit of {TRANSACTION_KEYS} keys", self.items)
            }
            _ => format!("is {} items, over the limit of {BATCH_ITEMS} items", self.items),
        }
    }

    fn into_status(self) -> Status {
        let mut status = Status::out_of_range(format!("{}: {}", self.field, self.problem()));
        let field = self.field.parse().expect("the names of the lists are ASCII");
        status.metadata_mut().insert(Self::FIELD_KEY, field);
        status.metadata_mut().insert(Self::ITEMS_KEY, self.items.into());
        status
    }
}

fn decode<U: Message + Default + 'static>(mut bytes: Bytes) -> Result<U, Status> {
    let malformed = |error: DecodeError| Status::internal(error.to_string());
    let lists: [(TypeId, &str, &[u32]); 10] = [
        (TypeId::of::<BatchRequest>(), "items", &[2]),
        (TypeId::of::<TransactRequest>(), "actions", &[2]),
        (TypeId::of::<TransactGetRequest>(), "keys", &[2]),
        (TypeId::of::<AddUserRequest>(), "items", &[2]),
        (TypeId::of::<RightsRequest>(), "items", &[2]),
        (TypeId::of::<ImportRequest>(), "records", &[2]),
        (TypeId::of::<ImportFromSiteRequest>(), "records", &[3]),
        (TypeId::of::<ChangeSitesRequest>(), "endpoints", &[3, 3]),
        (TypeId::of::<CatchUpRequest>(), "read", &[3]),
        (TypeId::of::<BeginRestoreRequest>(), "keyspaces", &[2]),
    ];
    if let Some((_, field, path)) = lists.iter().find(|(request, ..)| *request == TypeId::of::<U>()) {
        let items = count_items(&bytes, path).map_err(malformed)?;
        if items > BATCH_ITEMS {
            return Err(LongList { field: (*field).into(), items }.into_status());
        }
    } else if TypeId::of::<U>() == TypeId::of::<SessionRequest>() {
        bytes = Bytes::copy_from_slice(&bytes);
    }
    let length = bytes.len();
    let message = U::decode(bytes).map_err(malformed)?;
    if length > UNUSED_BYTES && length - UNUSED_BYTES > message.encoded_len() {
        return U::decode(Bytes::from(message.encode_to_vec())).map_err(malformed);
    }
    Ok(message)
}

/// `path` has the numbers of the fields that lead to the list.
fn count_items(mut message: &[u8], path: &[u32]) -> Result<usize, DecodeError> {
    let Some((wanted, inner)) = path.split_first() else { return Ok(1) };
    let mut items = 0;
    while !message.is_empty() {
        let (field, wire_type) = decode_key(&mut message)?;
        let mut value = message;
        skip_field(wire_type, field, &mut message, DecodeContext::default())?;
        if field == *wanted && wire_type == WireType::LengthDelimited {
            let length = decode_length_delimiter(&mut value)?;
            items += count_items(&value[..length], inner)?;
        }
    }
    Ok(items)
}

#[cfg(test)]
mod tests {
    use prost_types::FileDescriptorSet;
    use prost_types::field_descriptor_proto::Label;

    use super::*;
    use crate::change_sites_request::Change;
    use crate::{BatchItem, GetRequest, NewSite, session_request};

    #[test]
    fn the_items_of_a_batch_are_counted_before_they_are_decoded() {
        let items = vec![BatchItem::default(); BATCH_ITEMS];
        let full = BatchRequest { items, keyspace: "carts".into(), timeout_ms: 7 };
        assert_eq!(decode(full.encode_to_vec().into()).ok(), Some(full.clone()));
        let malformed_item = vec![0x12, 1, 0xff];
        let over = [malformed_item, full.encode_to_vec()].concat();
        let refusal = decode::<BatchRequest>(over.into()).expect_err("one item too many");
        assert_eq!(refusal.message(), "items: is 1001 items, over the limit of 1000 items");
        let sent = Status::from_header_map(refusal.into_http::<()>().headers()).expect("a status");
        assert_eq!(LongList::of_status(&sent), Some(LongList { field: "items".into(), items: 1001 }));
    }

    #[test]
    fn the_lists_of_sites_are_counted_before_they_are_decoded() {
        let records = vec![Default::default(); BATCH_ITEMS + 1];
        let import = ImportFromSiteRequest { records, ..Default::default() }.encode_to_vec();
        let refusal = decode::<ImportFromSiteRequest>(import.into()).expect_err("one too many");
        assert_eq!(refusal.message(), "records: is 1001 items, over the limit of 1000 items");

        // The lists of a field that comes twice are joined.
        let site = NewSite { endpoints: vec![String::new(); 600], ..Default::default() };
        let add =
            ChangeSitesRequest { change: Some(Change::Add(site)), ..Default::default() }.encode_to_vec();
        assert!(decode::<ChangeSitesRequest>(add.clone().into()).is_ok());
        let refusal = decode::<ChangeSitesRequest>(add.repeat(2).into()).expect_err("too many");
        assert_eq!(refusal.message(), "endpoints: is 1200 items, over the limit of 1000 items");
    }

    #[test]
    fn the_keys_of_a_backup_are_counted_before_they_are_decoded() {
        let request =
            CatchUpRequest { read: vec![Default::default(); BATCH_ITEMS + 1], ..Default::default() };
        let refusal = decode::<CatchUpRequest>(request.encode_to_vec().into()).expect_err("one too many");
        assert_eq!(refusal.message(), "read: is 1001 items, over the limit of 1000 items");
    }

    #[test]
    fn the_keyspaces_of_a_restore_are_counted_before_they_are_decoded() {
        let keyspaces = vec![Default::default(); BATCH_ITEMS + 1];
        let request = BeginRestoreRequest { keyspaces, ..Default::default() }.encode_to_vec();
        let refusal = decode::<BeginRestoreRequest>(request.into()).expect_err("one too many");
        assert_eq!(refusal.message(), "keyspaces: is 1001 items, over the limit of 1000 items");
    }

    #[test]
    fn a_small_request_does_not_keep_a_large_buffer_in_memory() {
        let get = |key: Vec<u8>| GetRequest { key: key.into(), ..Default::default() };
        // Of a field that comes twice, the second one counts.
        let buffer =
            Bytes::from([get(vec![7; 1 << 20]).encode_to_vec(), get(vec![7]).encode_to_vec()].concat());
        let decoded: GetRequest = decode(buffer.clone()).expect("valid");
        assert!(buffer.is_unique());
        assert_eq!(decoded, get(vec![7]));

        let request = SessionRequest { id: 1, request: Some(session_request::Request::Get(decoded)) };
        let buffer = Bytes::from([vec![0; 1 << 20], request.encode_to_vec()].concat());
        let decoded: SessionRequest = decode(buffer.slice(1 << 20..)).expect("valid");
        assert!(buffer.is_unique());
        assert_eq!(decoded, request);
    }

    /// A new repeated field of a request must be counted like the items of a batch.
    #[test]
    fn no_other_request_of_a_client_has_a_repeated_field() {
        let files =
            FileDescriptorSet::decode(&include_bytes!("generated/descriptors.bin")[..]).expect("valid").file;
        let services = files.iter().flat_map(|file| &file.service).filter(|service| service.name() != "Peer");
        let mut types: Vec<&str> =
            services.flat_map(|service| &service.method).map(|call| call.input_type()).collect();
        let mut repeated = Vec::new();
        while let Some(name) = types.pop() {
            let mut messages = files.iter().flat_map(|file| &file.message_type);
            let message = messages.find(|message| name.strip_prefix(".quoral.v1.") == Some(message.name()));
            for field in message.iter().flat_map(|message| &message.field) {
                types.extend(field.type_name.as_deref());
                if field.label() == Label::Repeated {
                    repeated.push((name, field.number().unsigned_abs()));
                }
            }
        }
        repeated.sort_unstable();
        repeated.dedup();
        let counted = [
            (".quoral.v1.AddUserRequest", 2),
            (".quoral.v1.BatchRequest", 2),
            (".quoral.v1.BeginRestoreRequest", 2),
            (".quoral.v1.CatchUpRequest", 1),
            (".quoral.v1.CatchUpRequest", 3),
            (".quoral.v1.ImportFromSiteRequest", 3),
            (".quoral.v1.ImportRequest", 2),
            (".quoral.v1.NewSite", 3),
            (".quoral.v1.RightsRequest", 2),
            (".quoral.v1.TransactGetRequest", 2),
            (".quoral.v1.TransactRequest", 2),
        ];
        assert_eq!(repeated, counted);
    }
}
