//! Frames: the offers of puts and the reads of gets. They are most of what nodes send each other.
//!
//! A message has one frame, in which these requests lie one after the other, encoded with `postcard`. The frame of the answering
//! message has the votes. All other answers, also refusals, are protobuf messages with the id of their request.
//!
//! Unlike a protobuf message, an entry needs no memory of its own: it is written straight into the frame, and its key and value are
//! read where they are. It has the storage key, so the receiver does not hash the key again.
//!
//! The order of the fields and variants here belongs to the protocol.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::offers::{Offer, Terms};
use super::peer_request::PeerRefusal;
use crate::quorum::consent::{self, Kind};
use crate::replica::fetch::Have;
use crate::replica::sealed::{Hashes, SealedVersion};
use crate::ring::transition::owners_version::OwnersVersion;
use crate::storage::schema;
use crate::types::time::Mono;

/// Asks a home replica for its record, for a get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read {
    pub storage_key: Bytes,
    /// An equal record is not sent.
    pub have: Option<Have>,
}

/// A request that has arrived in a frame, and is valid.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each request an allocation")]
pub enum Framed {
    Offer(Offer),
    Read(Read),
}

/// What each request in a frame says about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub id: u64,
    pub owners: OwnersVersion,
    /// See [`crate::rpc::service::Sender::until`]. It is in microseconds.
    until_us: Option<u64>,
}

impl Head {
    /// The head of a request that is not carried out after `until`, by the sender's monotonic clock.
    pub fn new(id: u64, owners: OwnersVersion, until: Option<Mono>) -> Head {
        Head { id, owners, until_us: until.map(|until| until.0) }
    }

    /// The time that [`Head::new`] got.
    pub fn until(&self) -> Option<Mono> {
        self.until_us.map(Mono)
    }
}

/// A request after its head. It is written with `B = &Bytes` and read with `B = &[u8]`, because serde copies only these as a whole.
#[derive(Serialize, Deserialize)]
enum Body<B> {
    Offer { storage_key: B, terms: Terms, version: Option<(Hashes, B)> },
    Read { storage_key: B, have: Option<Have> },
}

/// The rest of a frame can't be answered, so the connection must end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a frame can't be decoded, or has too many entries")]
pub struct BadFrame;

fn append(frame: &mut Vec<u8>, entry: &impl Serialize) {
    *frame = postcard::to_extend(entry, std::mem::take(frame)).expect("a Vec takes any entry");
}

/// Adds an offer to a frame.
pub fn add_offer(frame: &mut Vec<u8>, head: Head, offer: &Offer) {
    let version = offer.version.as_ref().map(|version| (version.hashes, &version.value));
    append(frame, &(head, Body::Offer { storage_key: &offer.storage_key, terms: offer.terms, version }));
}

/// Adds a read to a frame.
pub fn add_read(frame: &mut Vec<u8>, head: Head, storage_key: &Bytes, have: Option<Have>) {
    append(frame, &(head, Body::Read { storage_key, have }));
}

/// Adds the vote on the offer with this id to a frame of answers.
pub fn add_vote(frame: &mut Vec<u8>, id: u64, vote: consent::Answer) {
    append(frame, &(id, vote));
}

/// Decodes one entry after the other. It ends after the first error.
fn entries<'a, T: Deserialize<'a>>(mut frame: &'a [u8]) -> impl Iterator<Item = Result<T, BadFrame>> {
    std::iter::from_fn(move || {
        let bytes = Some(std::mem::take(&mut frame)).filter(|bytes| !bytes.is_empty())?;
        let Ok((entry, rest)) = postcard::take_from_bytes(bytes) else { return Some(Err(BadFrame)) };
        frame = rest;
        Some(Ok(entry))
    })
}

/// The votes in a frame of answers, each with the id of its offer.
pub fn votes(frame: &[u8]) -> impl Iterator<Item = Result<(u64, consent::Answer), BadFrame>> {
    entries(frame)
}

/// The requests in a frame. One that is not valid comes as the refusal that its sender must get.
pub fn requests(
    frame: &Bytes,
) -> impl Iterator<Item = Result<(Head, Result<Framed, PeerRefusal>), BadFrame>> {
    entries(frame).map(|entry| entry.map(|(head, body)| (head, check(frame, body))))
}

fn check(frame: &Bytes, body: Body<&[u8]>) -> Result<Framed, PeerRefusal> {
    let (Body::Offer { storage_key, .. } | Body::Read { storage_key, .. }) = body;
    if !schema::has_form_of_record_key(storage_key) {
        return Err(PeerRefusal::bad_request("key: is not the storage key of a record"));
    }
    let storage_key = frame.slice_ref(storage_key);
    match body {
        Body::Read { have, .. } => Ok(Framed::Read(Read { storage_key, have })),
        Body::Offer { terms, version, .. } => {
            let version =
                version.map(|(hashes, value)| check_version(&terms, hashes, frame.slice_ref(value)));
            Ok(Framed::Offer(Offer { storage_key, terms, version: version.transpose()? }))
        }
    }
}

fn check_version(terms: &Terms, hashes: Hashes, value: Bytes) -> Result<SealedVersion, PeerRefusal> {
    let bad = |problem: &str| PeerRefusal::bad_request(format!("record: {problem}"));
    if !matches!(terms.kind, Kind::Quick | Kind::Count) {
        return Err(bad("this kind of offer has none"));
    }
    let version = SealedVersion::read(value, hashes).map_err(|error| bad(&error.to_string()))?;
    let (stamp, _) = version.order;
    if stamp != terms.stamp || version.request != Some(terms.id) {
        return Err(bad("is not the version that is offered"));
    }
    Ok(version)
}

#[cfg(test)]
#[path = "frames_tests.rs"]
mod tests;
