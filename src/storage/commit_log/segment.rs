//! The files of the commit log.
//!
//! The log is a row of files, the *segments*. Each file is filled with zeros when it is made. So it keeps its length while
//! records are written to it, and the file system has less to store at each sync. When a segment is not needed any more, it
//! becomes *free*, and is used again later.
//!
//! A segment begins with a header. The header has a marker, a format version, the segment's number, and an id. The numbers
//! say in which order the segments were written; a free segment has the number 0. The records follow, one after the other. A
//! record has
//!
//! | bytes | |
//! | --- | --- |
//! | 4 | the length of its body |
//! | 4 | a checksum of everything else in the record |
//! | 8 | the id of the segment. When a segment is used again it gets a new one, so older records behind the new ones don't count |
//! | 8 | up to which position the segment was synced when the record was written |
//! | | the body: the writes of a batch |
//!
//! After each sync, the file `synced` beside the segments gets a [`Mark`], which says how far the segment was synced. Before the
//! next segment begins, the last one is *closed* with a record without a body.
//!
//! How the end is found after a crash: the first record that is damaged is the end. A power cut damages only what was not
//! synced. But if a later record or the mark says that the log was synced beyond the damage, then acknowledged writes are
//! lost, and the segment is refused. The id is random, so that no client can put such a record into a value.
//!
//! Invariants:
//! 1. What was synced is found again, or the segment is refused.
//! 2. A record is found only if all records before it are.
//!
//! If the file `synced` is lost, the last segment must end with whole records and free room, or the log is refused.
//!
//! Caveats:
//! - A start can't notice that `synced` is lost and the last records, from exactly the beginning of one, have become zeros.
//! - A record that is encoded during a sync does not prove that sync. So if a power cut leaves an older mark, damage to the records of
//!   the last two syncs may look like a torn end.

use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use memchr::memmem;
use rustix::io::Errno;

use crate::storage::{Batch, StorageError, Write, failed_at, file_ops, forget_cached};

const MARKER: [u8; 2] = [b'L', 1];
/// Marker and version, number, id, and a checksum of these.
const HEADER_BYTES: usize = 2 + 8 + 8 + 4;
/// The records begin at this position. A disk writes the header as a whole, because nothing else is in its sector.
const FIRST: u64 = 512;
const RECORD_HEADER_BYTES: usize = 4 + 4 + 8 + 8;
/// Where the segment's id begins in the header of a record.
const ID_POSITION: usize = 4 + 4;
/// If a segment becomes longer than planned, it grows by this many bytes at a time.
const GROW_BYTES: u64 = 1 << 20;
/// How many zeros are written at a time.
const ZEROS: usize = 256 << 10;

/// One file of the log.
pub(super) struct Segment {
    path: PathBuf,
    file: Arc<File>,
    /// Its number in the row; 0 if it is free.
    pub number: u64,
    id: u64,
    /// The size of the file. Everything up to there is allocated.
    len: u64,
    /// Where the next record begins.
    end: u64,
    synced: u64,
    /// Whether a crash may have left records behind the end.
    has_leftovers: bool,
    /// Whether the last record that the start has read is one without a body.
    was_closed: bool,
}

/// The bytes of a segment into which the next records go. They are written without the segment, so that other threads can go on
/// with it.
pub(super) struct Place {
    path: PathBuf,
    file: Arc<File>,
    at: u64,
    /// What the file `synced` may say when the place is filled.
    pub mark: Mark,
}

impl Place {
    /// Writes the records, and syncs them.
    pub fn fill(&self, records: &[u8]) -> Result<(), StorageError> {
        let written = file_ops::write_at(&self.file, records, self.at);
        written.and_then(|()| file_ops::sync(&self.file)).map_err(failed_at(&self.path))
    }
}

/// What the file `synced` says about the newest segment that has synced records. It is encoded as a record of that segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    id: u64,
    synced: u64,
    /// The segment's number and the size of its file, which are the record's body. Both are 0 in a mark of release 0.1.0,
    /// which writes no body and ignores one.
    pub number: u64,
    len: u64,
}

impl Mark {
    const BYTES: usize = RECORD_HEADER_BYTES + 8 + 8;
    /// What the file has while it names no segment.
    pub const NONE: [u8; Mark::BYTES] = [0; Mark::BYTES];

    /// `None` if the bytes are no mark.
    pub fn decode(bytes: &[u8]) -> Option<Mark> {
        let number_at = |bytes: &[u8], at: usize| Some(u64::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
        let id = number_at(bytes, ID_POSITION)?;
        let Record { synced, body } = Record::read(bytes, id)?;
        Some(Mark {
            id,
            synced,
            number: number_at(body, 0).unwrap_or(0),
            len: number_at(body, 8).unwrap_or(0),
        })
    }

    pub fn encode(&self) -> [u8; Mark::BYTES] {
        let mut bytes = Mark::NONE;
        bytes[RECORD_HEADER_BYTES..][..8].copy_from_slice(&self.number.to_be_bytes());
        bytes[RECORD_HEADER_BYTES..][8..].copy_from_slice(&self.len.to_be_bytes());
        seal(&mut bytes, self.id, self.synced);
        bytes
    }

    /// Whether both marks name the same segment with the same size.
    pub fn has_file_of(&self, other: &Mark) -> bool {
        (self.id, self.len) == (other.id, other.len)
    }
}

impl Segment {
    /// Makes a free segment with room for `bytes` bytes. Its name is durable when this returns.
    pub fn create(path: PathBuf, bytes: u64) -> Result<Segment, StorageError> {
        let failed = failed_at(&path);
        // The file gets its name when it is complete. So a crash leaves no segment without a header.
        let unfinished = path.with_extension("new");
        let made = File::options().read(true).write(true).create(true).truncate(true).open(&unfinished);
        let file = made.map_err(&failed)?;
        let mut segment = Segment::free(path, file);
        let finished = segment.fill(FIRST + bytes).and_then(|()| {
            file_ops::rename(&unfinished, &segment.path).map_err(&failed)?;
            let dir = segment.path.parent().unwrap_or(Path::new("."));
            file_ops::sync_folder(dir).map_err(&failed)
        });
        if let Err(error) = finished {
            // If the file can't be removed, the next one with this name replaces it.
            let _ = file_ops::remove(&unfinished);
            return Err(error);
        }
        Ok(segment)
    }

    fn free(path: PathBuf, file: File) -> Segment {
        Segment {
            path,
            file: Arc::new(file),
            number: 0,
            id: 0,
            len: 0,
            end: FIRST,
            synced: FIRST,
            has_leftovers: false,
            was_closed: false,
        }
    }

    fn fill(&mut self, len: u64) -> Result<(), StorageError> {
        self.zero(0, len)?;
        self.len = len;
        self.name_as(0)
    }

    fn zero(&self, from: u64, to: u64) -> Result<(), StorageError> {
        let zeros = vec![0; ZEROS];
        let mut at = from;
        while at < to {
            let some = usize::try_from(to - at).map_or(zeros.len(), |left| left.min(zeros.len()));
            file_ops::write_at(&self.file, &zeros[..some], at).map_err(failed_at(&self.path))?;
            // Without this, another segment would wait until the disk has taken all of it.
            file_ops::sync(&self.file).map_err(failed_at(&self.path))?;
            at += some as u64;
        }
        Ok(())
    }

    /// Opens a segment. Returns it with the batches in it. `mark` is what the file `synced` has.
    pub fn open(path: PathBuf, mark: Option<Mark>) -> Result<(Segment, Vec<Batch>), StorageError> {
        let failed = failed_at(&path);
        let file = File::options().read(true).write(true).open(&path).map_err(&failed)?;
        // After a kill the file may have records that are not on stable storage. Readers are about to see them.
        file_ops::sync(&file).map_err(&failed)?;
        forget_cached(&file);
        let bytes = std::fs::read(&path).map_err(crate::storage::unreadable_at(&path))?;
        let len = bytes.len() as u64;
        let (number, id) = read_header(&bytes).ok_or_else(|| damaged(&path, "its header can't be read"))?;
        let mark = mark.filter(|mark| mark.id == id);
        // After a power cut the mark may not know of the last records. But it knows the size of the file.
        if let Some(mark) = mark.filter(|mark| len < mark.len) {
            return Err(damaged(&path, &format!("it was cut from {} to {len} bytes", mark.len)));
        }
        let mut segment = Segment { number, id, len: len.max(FIRST), ..Segment::free(path, file) };
        let batches = if number > 0 { segment.replay(&bytes, mark)? } else { Vec::new() };
        Ok((segment, batches))
    }

    fn replay(&mut self, bytes: &[u8], mark: Option<Mark>) -> Result<Vec<Batch>, StorageError> {
        let mut batches = Vec::new();
        let at = |position: u64| usize::try_from(position).ok().and_then(|at| bytes.get(at..)).unwrap_or(&[]);
        while let Some(record) = Record::read(at(self.end), self.id) {
            self.synced = self.synced.max(record.synced);
            self.was_closed = record.body.is_empty();
            let batch = decode(record.body);
            batches.push(batch.ok_or_else(|| damaged(&self.path, "a batch can't be decoded"))?);
            self.end += (RECORD_HEADER_BYTES + record.body.len()) as u64;
        }
        // Every record has the segment's id, so the search needs to look only there.
        let behind = at(self.end);
        let id = self.id.to_be_bytes();
        let mut ids = memmem::find_iter(behind, &id).peekable();
        self.has_leftovers = ids.peek().is_some();
        let later = ids.filter_map(|found| Record::read(&behind[found.checked_sub(ID_POSITION)?..], self.id));
        let synced = later.map(|record| record.synced).chain(mark.map(|mark| mark.synced));
        let synced = synced.max().unwrap_or(0).max(self.synced);
        match synced > self.end {
            true => Err(damaged(
                &self.path,
                &format!("it was synced up to byte {synced}, and can be read up to byte {}", self.end),
            )),
            false => Ok(batches),
        }
    }

    /// Prepares a segment that was opened for more records.
    pub fn continue_after(&mut self) -> Result<(), StorageError> {
        // Behind the end there may be whole records that were never synced. They must not follow on new ones.
        if self.has_leftovers {
            self.zero(self.end, self.len)?;
            self.has_leftovers = false;
        }
        self.sync()
    }

    /// Gives the segment its place in the row, or makes it free with the number 0. Its records don't count any more. This
    /// is durable when it returns.
    pub fn name_as(&mut self, number: u64) -> Result<(), StorageError> {
        // Each `RandomState` has new random keys.
        let id = RandomState::new().hash_one(number);
        let mut header = [&MARKER[..], &number.to_be_bytes(), &id.to_be_bytes()].concat();
        header.extend_from_slice(&crc32fast::hash(&header).to_be_bytes());
        let written = file_ops::write_at(&self.file, &header, 0).and_then(|()| file_ops::sync(&self.file));
        written.map_err(failed_at(&self.path))?;
        (self.number, self.id, self.end, self.synced) = (number, id, FIRST, FIRST);
        Ok(())
    }

    /// By how many bytes the file must grow so that `bytes` more bytes fit, and the record that closes it.
    pub fn missing(&self, bytes: usize) -> u64 {
        let needed = self.end + (bytes + RECORD_HEADER_BYTES) as u64;
        needed.saturating_sub(self.len).next_multiple_of(GROW_BYTES)
    }

    /// Makes the file `more` bytes longer. Returns [`StorageError::Full`] if the disk has no room.
    pub fn grow(&mut self, more: u64) -> Result<(), StorageError> {
        match file_ops::allocate(&self.file, self.len, more) {
            Ok(()) => {}
            // Some file systems can't allocate ahead. There a write of zeros does the same.
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::OPNOTSUPP | Errno::NOSYS)) => {
                self.zero(self.len, self.len + more)?;
            }
            Err(error) => return Err(failed_at(&self.path)(error)),
        }
        self.len += more;
        Ok(())
    }

    /// Adds the record of a batch to `buffer`, which is written to the segment later.
    pub fn encode(&self, batch: &Batch, buffer: &mut Vec<u8>) {
        let start = buffer.len();
        buffer.resize(start + RECORD_HEADER_BYTES, 0);
        for write in &batch.writes {
            let (key, value) = match write {
                Write::Put(key, value) => (key, Some(value)),
                Write::Delete(key) => (key, None),
            };
            buffer.push(u8::from(value.is_some()));
            buffer.extend_from_slice(&length(key));
            buffer.extend_from_slice(key);
            if let Some(value) = value {
                buffer.extend_from_slice(&length(value));
                // Without some spare room, the next write after a large value would double the buffer.
                buffer.reserve(value.len() + value.len() / 64);
                buffer.extend_from_slice(value);
            }
        }
        seal(&mut buffer[start..], self.id, self.synced);
    }

    /// Sets the next `bytes` bytes aside for encoded records. [`Segment::filled`] must follow before the next place is taken.
    pub fn take_place(&mut self, bytes: usize) -> Place {
        let at = self.end;
        self.end += bytes as u64;
        let mark = Mark { synced: self.end, ..self.mark() };
        Place { path: self.path.clone(), file: self.file.clone(), at, mark }
    }

    /// Notes that [`Place::fill`] has succeeded.
    pub fn filled(&mut self, place: &Place) {
        assert_eq!((self.id, self.end), (place.mark.id, place.mark.synced), "two syncs of the log overlap");
        self.synced = self.end;
    }

    /// Adds a last record without a body, before the next segment begins. It proves how far the segment was synced, so that
    /// damage near the end is noticed.
    pub fn close(&mut self) -> Result<(), StorageError> {
        if self.missing(0) > 0 {
            // It is closed already, or release 0.1.0 has filled it.
            return Ok(());
        }
        let mut record = [0; RECORD_HEADER_BYTES];
        seal(&mut record, self.id, self.synced);
        let place = self.take_place(record.len());
        place.fill(&record).map(|()| self.filled(&place))
    }

    /// Whether the start has found the segment as it must be if it has a successor. `largest` is the planned room of the
    /// largest segments; `None` if release 0.1.0 has written last, whose plan may have been another.
    pub fn ends_properly(&self, largest: Option<u64>) -> bool {
        // Release 0.1.0 does not close a segment that is full. The size tells that from a file which was cut short.
        let has_planned_size =
            largest.is_none_or(|largest| [0, largest % GROW_BYTES].contains(&(self.room() % GROW_BYTES)));
        let is_full = self.missing(0) > 0 && !self.is_empty() && has_planned_size;
        !self.has_leftovers && (self.was_closed || is_full)
    }

    /// Whether the start has found no sign that more was written: no part of a record, no closing record, and no end of the file
    /// where a record could have been.
    pub fn has_open_end(&self) -> bool {
        !self.has_leftovers && !self.was_closed && self.missing(0) == 0
    }

    /// Whether a record that the start has read says that earlier ones were synced.
    pub fn was_synced_before_last_write(&self) -> bool {
        self.synced > FIRST
    }

    /// What the file `synced` must say.
    pub fn mark(&self) -> Mark {
        Mark { id: self.id, synced: self.synced, number: self.number, len: self.len }
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        file_ops::sync(&self.file).map_err(failed_at(&self.path))?;
        self.synced = self.end;
        Ok(())
    }

    /// Where the file is.
    #[cfg(test)]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Where the next record begins.
    #[cfg(test)]
    pub fn end(&self) -> u64 {
        self.end
    }

    /// How many bytes its records take.
    pub fn used(&self) -> u64 {
        self.end - FIRST
    }

    /// Whether the segment has no record.
    pub fn is_empty(&self) -> bool {
        self.end == FIRST
    }

    /// How many bytes of records the file has room for.
    pub fn room(&self) -> u64 {
        self.len - FIRST
    }

    /// How many bytes the file takes on the disk.
    pub fn bytes(&self) -> u64 {
        self.len
    }

    /// Deletes the file. The segment must be free.
    pub fn remove(self) -> Result<(), StorageError> {
        assert_eq!(self.number, 0, "a segment is deleted that the next start would read");
        file_ops::remove(&self.path).map_err(failed_at(&self.path))
    }
}

fn damaged(path: &Path, what: &str) -> StorageError {
    StorageError::Corrupt(format!("the commit log {}: {what}", path.display()))
}

fn read_header(bytes: &[u8]) -> Option<(u64, u64)> {
    let (header, checksum) = bytes.get(..HEADER_BYTES)?.split_last_chunk::<4>()?;
    let (marker, rest) = header.split_first_chunk::<2>()?;
    let (number, id) = rest.split_first_chunk::<8>()?;
    let is_sound = *marker == MARKER && *checksum == crc32fast::hash(header).to_be_bytes();
    is_sound.then_some((u64::from_be_bytes(*number), u64::from_be_bytes(id.try_into().ok()?)))
}

fn length(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).expect("keys and values are shorter than 4 GiB").to_be_bytes()
}

/// Writes the header of a record whose body is complete.
fn seal(record: &mut [u8], id: u64, synced: u64) {
    let body = length(&record[RECORD_HEADER_BYTES..]);
    record[..4].copy_from_slice(&body);
    record[8..16].copy_from_slice(&id.to_be_bytes());
    record[16..24].copy_from_slice(&synced.to_be_bytes());
    let checksum = checksum(record);
    record[4..8].copy_from_slice(&checksum);
}

/// The checksum of a record, which covers everything but itself.
fn checksum(record: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&record[..4]);
    hasher.update(&record[8..]);
    hasher.finalize().to_be_bytes()
}

/// A record as it is in the file.
struct Record<'a> {
    synced: u64,
    body: &'a [u8],
}

impl Record<'_> {
    /// The record at the start of `bytes`; `None` if it is damaged, or does not belong to the segment with this id.
    fn read(bytes: &[u8], id: u64) -> Option<Record<'_>> {
        let header = bytes.first_chunk::<RECORD_HEADER_BYTES>()?;
        if header[8..16] != id.to_be_bytes() {
            return None;
        }
        let len = usize::try_from(u32::from_be_bytes(*header.first_chunk()?)).ok()?;
        let record = bytes.get(..RECORD_HEADER_BYTES + len)?;
        let synced = u64::from_be_bytes(*header.last_chunk()?);
        (header[4..8] == checksum(record)).then_some(Record { synced, body: &record[RECORD_HEADER_BYTES..] })
    }
}

fn decode(mut body: &[u8]) -> Option<Batch> {
    let mut batch = Batch::new();
    let bytes = |body: &mut &[u8]| {
        let (len, rest) = body.split_first_chunk::<4>()?;
        let (taken, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*len)).ok()?)?;
        *body = rest;
        Some(taken.to_vec())
    };
    while let [kind, rest @ ..] = body {
        body = rest;
        let key = bytes(&mut body)?;
        match kind {
            0 => batch.delete(key),
            1 => batch.put(key, bytes(&mut body)?),
            _ => return None,
        }
    }
    Some(batch)
}
