//! Damages records in the commit log of a killed node.
//!
//! A changed byte alone would keep the node from starting. So the checksum of the log is made right again, and only that of the record
//! stays wrong. The formats are those of the server's `src/storage/commit_log/segment.rs` and `src/storage/schema.rs`. If they
//! change, no record is found, and the run says that its nemesis never acted.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

const MARKER: &[u8] = b"L\x01";
const SEGMENT_NUMBER: Range<usize> = 2..10;
const SEGMENT_ID: Range<usize> = 10..18;
const FIRST_BATCH: usize = 512;
/// Length (4), checksum (4), id of the segment (8), synced position (8).
const BATCH_HEADER: usize = 24;
/// Partition, keyspace and slot stand between the tag and the key.
const KEY_PREFIX: usize = 8;

/// The segments that the next start will read, the oldest first.
pub struct CommitLog(Vec<Segment>);

struct Segment {
    path: PathBuf,
    bytes: Vec<u8>,
    records: Vec<Record>,
}

/// One stored version of a key. The positions are those in the file.
struct Record {
    key: String,
    last_byte: usize,
    batch: Range<usize>,
}

impl CommitLog {
    /// Reads the log of a data directory. Blocks.
    pub fn read(data: &Path) -> io::Result<CommitLog> {
        let mut segments = Vec::new();
        for entry in std::fs::read_dir(data.join("storage/log"))? {
            let path = entry?.path();
            let bytes = std::fs::read(&path)?;
            if bytes.len() > FIRST_BATCH && bytes.starts_with(MARKER) && bytes[SEGMENT_NUMBER] != [0; 8] {
                let mut records = Vec::new();
                let mut next = Some(FIRST_BATCH);
                while let Some(start) = next {
                    next = read_batch(&bytes, start, &mut records);
                }
                segments.push(Segment { path, bytes, records });
            }
        }
        segments.sort_by_key(|segment| segment.bytes[SEGMENT_NUMBER].to_vec());
        Ok(CommitLog(segments))
    }

    /// The partition keys of all records, the last written one first. A key may come several times.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|segment| &segment.records).rev().map(|record| record.key.as_str())
    }

    /// Changes one byte in each record of these keys. Blocks.
    pub fn damage(self, keys: &[String]) -> io::Result<()> {
        for Segment { path, mut bytes, records } in self.0 {
            let file = File::options().write(true).open(path)?;
            for record in records.into_iter().filter(|record| keys.contains(&record.key)) {
                bytes[record.last_byte] = bytes[record.last_byte].wrapping_add(1);
                let batch = &mut bytes[record.batch.clone()];
                let checksum = checksum(batch);
                batch[4..8].copy_from_slice(&checksum);
                file.write_all_at(batch, record.batch.start as u64)?;
            }
            // A power cut may follow, and half of a change would be damage of the log.
            file.sync_data()?;
        }
        Ok(())
    }
}

fn checksum(batch: &[u8]) -> [u8; 4] {
    crc32fast::hash(&[&batch[..4], &batch[8..]].concat()).to_be_bytes()
}

/// Returns where the next batch begins, or `None` at the end of the segment.
fn read_batch(bytes: &[u8], start: usize, records: &mut Vec<Record>) -> Option<usize> {
    let length = |at: usize| Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
    let end = start + BATCH_HEADER + length(start)?;
    let batch = bytes.get(start..end)?;
    if batch[8..16] != bytes[SEGMENT_ID] || batch[4..8] != checksum(batch) {
        return None;
    }
    let mut at = start + BATCH_HEADER;
    while at < end {
        let has_value = bytes[at] == 1;
        let key = bytes.get(at + 5..at + 5 + length(at + 1)?)?;
        at += 5 + key.len();
        if has_value {
            at += 4 + length(at)?;
            if let [b'd', name @ .., 0, 1] = key {
                let key = String::from_utf8_lossy(name.get(KEY_PREFIX..)?).into_owned();
                records.push(Record { key, last_byte: at - 1, batch: start..end });
            }
        }
    }
    Some(end)
}
