//! A *segment* is one file of a chain: a Zstandard frame with a line of JSON, and then events.
//!
//! An event is one byte (1 for the scan, 0 for the feed), and then the key, the sort key and the record. Each of the three has
//! its length before it, as a varint. The new image of a change (`changes.rs`) has the byte 2, and then its time as a varint.

use std::io::{self, Write as _};

use prost::encoding::{decode_varint, encode_varint};
use serde::{Deserialize, Serialize};

use super::manifest::{FORMAT, Tip, from_json};
use super::names::{SegmentName, check_hash, hash};
use crate::types::limits::{MESSAGE_BYTES_MAX, PARTITION_KEY_BYTES, SORT_KEY_BYTES};
use crate::types::time::WallMs;

/// A segment ends after the message that brings it to this size, before compression.
const USUAL_BYTES: usize = 4 << 20;
/// At this size it ends even in the middle of a message.
const FULL_BYTES: usize = 3 * USUAL_BYTES;
/// A reader needs 72 bytes for each event, however short it is.
const EVENTS_MAX: usize = 200_000;
/// The largest size of a segment in bytes, both compressed and uncompressed. An almost full segment still takes one
/// more record, which can be as large as a whole message from a node. `RECORD_BYTES_MAX` would be too small for it:
/// that limits only a client's write, and siblings from several replicas or sites can merge into a larger record.
pub const SEGMENT_BYTES: usize = FULL_BYTES + MESSAGE_BYTES_MAX + USUAL_BYTES;
/// The fastest regular level, because the command may share its processors with a node.
const LEVEL: i32 = 1;
/// The first byte of an event that has a time.
const NEW_IMAGE: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Event<'a> {
    pub is_scanned: bool,
    /// Only the new image of a change has this time.
    pub changed_at: Option<WallMs>,
    pub key: &'a [u8],
    pub sort: &'a [u8],
    /// Empty if not even a tombstone was left.
    pub record: &'a [u8],
}

#[derive(Serialize, Deserialize)]
struct Header {
    format: u32,
    written_ms: WallMs,
    /// Its `segment` and `stored_bytes` are those from before this file, which can't hold its own hash.
    tip: Tip,
}

/// The events that wait for their file.
#[derive(Default)]
pub struct Draft {
    bytes: Vec<u8>,
    events: usize,
}

impl Draft {
    /// Returns the size of the event.
    pub fn push(&mut self, event: Event<'_>) -> u64 {
        let before = self.bytes.len();
        if let Some(time) = event.changed_at {
            self.bytes.push(NEW_IMAGE);
            encode_varint(time.0, &mut self.bytes);
        } else {
            self.bytes.push(event.is_scanned.into());
        }
        for field in [event.key, event.sort, event.record] {
            encode_varint(field.len() as u64, &mut self.bytes);
            self.bytes.extend_from_slice(field);
        }
        self.events += 1;
        (self.bytes.len() - before) as u64
    }

    pub fn is_empty(&self) -> bool {
        self.events == 0
    }

    pub fn is_worth_a_file(&self) -> bool {
        self.bytes.len() >= USUAL_BYTES || self.events >= EVENTS_MAX / 2
    }

    pub fn is_full(&self) -> bool {
        self.bytes.len() >= FULL_BYTES || self.events >= EVENTS_MAX
    }

    /// Makes the file that follows `tip.segment`.
    pub fn encode(self, tip: Tip, written_ms: WallMs) -> io::Result<(SegmentName, Vec<u8>)> {
        let number = tip.segment.map_or(1, |previous| previous.number.saturating_add(1));
        let mut header = serde_json::to_vec(&Header { format: FORMAT, written_ms, tip })?;
        header.push(b'\n');
        let size = (header.len() + self.bytes.len()) as u64;
        // A backup must fail now, rather than its restore later.
        super::folder::check_size(size, SEGMENT_BYTES - USUAL_BYTES / 2)?;
        let mut encoder =
            zstd::Encoder::new(Vec::with_capacity(zstd::zstd_safe::compress_bound(size as usize)), LEVEL)?;
        encoder.set_pledged_src_size(Some(size))?;
        encoder.write_all(&header)?;
        encoder.write_all(&self.bytes)?;
        let bytes = encoder.finish()?;
        Ok((SegmentName { number, hash: hash(&bytes) }, bytes))
    }
}

/// A file whose hash and header are good. Errors continue a sentence that begins with the file.
pub struct Segment {
    pub previous: Option<SegmentName>,
    pub written: WallMs,
    /// The chain with this file as its last one.
    pub tip: Tip,
    bytes: Vec<u8>,
    events_from: usize,
}

impl Segment {
    pub fn decode(name: SegmentName, file: &[u8]) -> Result<Segment, String> {
        check_hash(file, name.hash)?;
        let size = zstd::zstd_safe::get_frame_content_size(file)
            .ok()
            .flatten()
            .filter(|size| *size <= SEGMENT_BYTES as u64);
        let size =
            size.ok_or_else(|| format!("is not a Zstandard frame of at most {SEGMENT_BYTES} bytes"))?;
        let bytes =
            zstd::bulk::decompress(file, size as usize).map_err(|error| format!("is not valid: {error}"))?;
        let events_from = bytes.iter().position(|byte| *byte == b'\n').ok_or("has no header")? + 1;
        let Header { tip, written_ms, .. } = from_json(&bytes[..events_from], FORMAT)?;
        let previous = tip.segment;
        if name.number.checked_sub(1) != Some(previous.map_or(0, |previous| previous.number)) {
            return Err("was renamed: its number does not follow that of the file before it".into());
        }
        let tip = Tip {
            segment: Some(name),
            stored_bytes: tip.stored_bytes.saturating_add(file.len() as u64),
            ..tip
        };
        Ok(Segment { previous, written: written_ms, tip, bytes, events_from })
    }

    /// The oldest event comes first.
    pub fn events(&self) -> Result<Vec<Event<'_>>, String> {
        let mut rest = &self.bytes[self.events_from..];
        let mut events = Vec::new();
        while !rest.is_empty() {
            let event = take_event(&mut rest).filter(|_| events.len() < EVENTS_MAX);
            events.push(event.ok_or_else(|| {
                format!("is not valid: event {} is cut short, or over a limit", events.len() + 1)
            })?);
        }
        Ok(events)
    }
}

fn take_event<'a>(rest: &mut &'a [u8]) -> Option<Event<'a>> {
    let (is_scanned, changed_at) = match *rest.split_off_first()? {
        0 => (false, None),
        1 => (true, None),
        NEW_IMAGE => (false, Some(WallMs(decode_varint(rest).ok()?))),
        _ => return None,
    };
    let mut field = |limit: usize| {
        let length = decode_varint(rest).ok().filter(|length| *length <= limit as u64)?;
        rest.split_off(..length as usize)
    };
    let key = field(PARTITION_KEY_BYTES).filter(|key| !key.is_empty())?;
    Some(Event { is_scanned, changed_at, key, sort: field(SORT_KEY_BYTES)?, record: field(SEGMENT_BYTES)? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    #[test]
    fn events_come_back_and_each_flipped_bit_is_found() {
        let events = [
            Event { is_scanned: true, changed_at: None, key: b"\n", sort: b"", record: &[7; 300] },
            Event { is_scanned: false, changed_at: None, key: b"k", sort: b"\xff", record: b"" },
        ];
        let mut draft = Draft::default();
        assert_eq!(events.map(|event| draft.push(event)), [306, 6]);
        let (name, file) = draft.encode(Tip::default(), WallMs(1)).expect("small");
        assert_eq!(Segment::decode(name, &file).expect("whole").events(), Ok(events.to_vec()));
        for bit in 0..file.len() * 8 {
            let mut flipped = file.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(
                Segment::decode(name, &flipped).is_err() && Segment::decode(name, &file[..bit / 8]).is_err()
            );
        }
    }

    #[test]
    fn a_frame_that_announces_too_much_is_not_unpacked() {
        let file = [&[0x28, 0xb5, 0x2f, 0xfd, 0xe0][..], &(SEGMENT_BYTES as u64 + 1).to_le_bytes()].concat();
        assert!(
            Segment::decode(SegmentName { number: 1, hash: hash(&file) }, &file)
                .is_err_and(|why| why.contains("at most"))
        );
    }

    proptest! {
        #[test]
        fn any_bytes_are_refused_or_begin_with_a_whole_event(bytes in vec(prop_oneof![0..3_u8, any::<u8>()], 0..30)) {
            let mut rest = &bytes[..];
            if let Some(event) = take_event(&mut rest) {
                let mut draft = Draft::default();
                // The encoder writes each length in its shortest form.
                prop_assert!(draft.push(event) as usize + rest.len() <= bytes.len());
                prop_assert!(!event.key.is_empty() && bytes.ends_with(&[event.record, rest].concat()));
                prop_assert_eq!(take_event(&mut &draft.bytes[..]), Some(event));
            }
        }
    }
}
