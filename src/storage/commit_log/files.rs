//! The files of the commit log together, and how they are read at a start.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

use super::segment::{Mark, Place, Segment};
use super::tables::Table;
use crate::storage::{Batch, StorageError, failed_at, file_ops};

/// The name of the file that has the mark of the last segment.
const MARK: &str = "synced";

/// The files of the log, and what is not written to them yet.
#[derive(Default)]
pub(super) struct Log {
    /// The segments with writes that the engine may lack, the oldest first. New records go to the last one.
    pub live: Vec<Segment>,
    /// Empty segments, which are used again.
    pub free: Vec<Segment>,
    /// The name of the newest file. Names are not used again.
    pub files: u64,
    /// Encoded records that belong to the end of the last segment.
    pub buffer: Vec<u8>,
    /// The file `synced`, which has the mark of the last segment.
    pub mark: Option<Arc<File>>,
    /// The last mark that was made durable.
    durable_mark: Option<Mark>,
}

/// The part of a sync that waits for the disk. It does not borrow the [`Log`], so writes can fill the buffer meanwhile.
pub(super) struct PendingSync {
    place: Place,
    mark_file: Option<Arc<File>>,
    durable_mark: Option<Mark>,
}

impl PendingSync {
    /// Writes the records to the last segment, and syncs it.
    pub fn write(&mut self, records: &[u8]) -> Result<(), StorageError> {
        self.place.fill(records)?;
        let Some(file) = &self.mark_file else { return Ok(()) };
        // An older mark does no harm. It only proves less. So errors are ignored, and a second sync is spent only
        // on the first mark of a file: then even a power cut leaves proof that the file was there.
        let mark = self.place.mark;
        let is_first = self.durable_mark.is_none_or(|durable| !durable.has_file_of(&mark));
        if file_ops::write_at(file, &mark.encode(), 0).is_ok() && is_first {
            let _ = file_ops::sync(file);
            self.durable_mark = Some(mark);
        }
        Ok(())
    }
}

impl Log {
    /// How many bytes the files take on the disk.
    pub fn bytes(&self) -> u64 {
        self.live.iter().chain(&self.free).map(Segment::bytes).sum()
    }

    /// Swaps the buffer with the empty `records`, and says where they go. Returns `None` if there are none. [`Log::end_sync`] must
    /// follow before the next sync begins.
    pub fn begin_sync(&mut self, records: &mut Vec<u8>) -> Option<PendingSync> {
        let last = self.live.last_mut().filter(|_| !self.buffer.is_empty())?;
        std::mem::swap(&mut self.buffer, records);
        Some(PendingSync {
            place: last.take_place(records.len()),
            mark_file: self.mark.clone(),
            durable_mark: self.durable_mark,
        })
    }

    /// Notes that [`PendingSync::write`] has succeeded.
    pub fn end_sync(&mut self, sync: PendingSync) {
        self.live.last_mut().expect("the last segment is never freed").filled(&sync.place);
        self.durable_mark = sync.durable_mark;
    }

    /// Makes the file `synced`, durably. It is not left empty, because a start takes an empty one for lost.
    pub fn make_mark(&mut self, dir: &Path) -> Result<(), StorageError> {
        let path = dir.join(MARK);
        let newest = self.live.iter().rfind(|segment| !segment.is_empty());
        let make = || {
            let file = File::options().write(true).create(true).truncate(false).open(&path)?;
            file_ops::write_at(&file, &newest.map_or(Mark::NONE, |newest| newest.mark().encode()), 0)?;
            file_ops::sync(&file)?;
            file_ops::sync_folder(dir).map(|()| file)
        };
        self.mark = Some(Arc::new(make().map_err(failed_at(&path))?));
        Ok(())
    }

    /// Makes the file `synced` name no segment. The numbers of segments may begin again after that.
    pub fn clear_mark(&mut self, dir: &Path) -> Result<(), StorageError> {
        self.durable_mark = None;
        let Some(file) = &self.mark else { return Ok(()) };
        let cleared = file_ops::write_at(file, &Mark::NONE, 0).and_then(|()| file_ops::sync(file));
        cleared.map_err(failed_at(&dir.join(MARK)))
    }
}

/// Makes the folder of the log durable. An earlier attempt may have made it, and failed before the sync.
pub(super) fn make_folder(dir: &Path) -> Result<(), StorageError> {
    let parent = dir.parent().unwrap_or(Path::new("."));
    std::fs::create_dir_all(dir).and_then(|()| file_ops::sync_folder(parent)).map_err(failed_at(dir))?;
    overwrite_in_place(dir);
    Ok(())
}

/// Asks btrfs not to copy the blocks of new files in this folder when they are overwritten, because that needs free space.
/// Other file systems refuse the flag.
fn overwrite_in_place(dir: &Path) {
    if let Ok(dir) = File::open(dir)
        && let Ok(flags) = ioctl_getflags(&dir)
        && !flags.contains(IFlags::NOCOW)
    {
        let _ = ioctl_setflags(&dir, flags | IFlags::NOCOW);
    }
}

/// Reads the log in the folder `dir`. Returns its files, and the writes in them that the engine may lack. `start` is the first
/// segment that is needed, as the engine knows it; `None` if the engine has everything. `largest` is the planned room of the
/// largest segments.
///
/// Returns [`StorageError::Corrupt`] if acknowledged writes may be missing.
pub(super) fn read(dir: &Path, start: Option<u64>, largest: u64) -> Result<(Log, Table), StorageError> {
    let mut log = Log::default();
    let mut active = Table::default();
    overwrite_in_place(dir);
    let mark_bytes = std::fs::read(dir.join(MARK)).unwrap_or_default();
    let mark = Mark::decode(&mark_bytes);
    let newest = mark.map_or(0, |mark| mark.number);
    let largest = mark.is_none_or(|mark| mark.number > 0).then_some(largest);
    for (mut segment, batches) in read_segments(dir, mark, &mut log.files)? {
        // The node may have crashed after the engine had all writes of a segment, and before the segment was freed.
        if segment.number > 0 && start.is_some_and(|start| segment.number < start) {
            segment.name_as(0)?;
        } else {
            batches.iter().for_each(|batch| active.apply(batch));
        }
        if segment.number == 0 { log.free.push(segment) } else { log.live.push(segment) }
    }
    // Zeros are also what the file has until the first sync has ended. Only a second one shows that they are damage.
    let is_mark_lost = mark.is_none()
        && (mark_bytes != Mark::NONE || log.live.iter().any(Segment::was_synced_before_last_write));
    if let Some(problem) = problem(&log, &active, start, newest, largest, is_mark_lost) {
        return Err(StorageError::Corrupt(format!("the commit log {}: {problem}", dir.display())));
    }
    // The last segments may be empty. Only the first one is needed then.
    let used = log.live.iter().rposition(|segment| !segment.is_empty()).map_or(0, |last| last + 1);
    for mut empty in log.live.split_off(used.max(usize::from(start.is_some()))) {
        empty.name_as(0)?;
        log.free.push(empty);
    }
    if let Some(last) = log.live.last_mut() {
        last.continue_after()?;
    }
    active.first_segment = log.live.first().map_or(0, |first| first.number);
    if mark.is_some() || (mark_bytes == Mark::NONE && used == 0) {
        log.mark = File::options().write(true).open(dir.join(MARK)).ok().map(Arc::new);
    } else if start.is_some() {
        // Otherwise the next crash could look like a broken copy. On a full disk the node must start, so the first write tries again.
        let _ = log.make_mark(dir);
    }
    if start.is_none() && newest > 0 {
        log.clear_mark(dir)?;
    }
    Ok((log, active))
}

/// Reads all segments, in the order in which they were written. `newest` becomes the name of the newest file.
fn read_segments(
    dir: &Path,
    mark: Option<Mark>,
    newest: &mut u64,
) -> Result<Vec<(Segment, Vec<Batch>)>, StorageError> {
    let mut segments = Vec::new();
    if !dir.exists() {
        return Ok(segments);
    }
    let failed = |error| StorageError::Io(format!("{}: {error}", dir.display()));
    // A process that was killed may have named a new segment without a sync. A power cut would take it away with its later writes.
    file_ops::sync_folder(dir).map_err(failed)?;
    for entry in std::fs::read_dir(dir).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        // Other names belong to segments that were not finished.
        let name = path.file_name().and_then(|name| name.to_str()?.parse::<u64>().ok());
        if let Some(name) = name {
            *newest = name.max(*newest);
            segments.push(Segment::open(path, mark)?);
        }
    }
    segments.sort_by_key(|(segment, _)| segment.number);
    Ok(segments)
}

/// What is missing or damaged in the log; `None` if it is whole. Each segment was checked by itself already. `newest` is the
/// number of the last segment that is known to have had records.
fn problem(
    log: &Log,
    active: &Table,
    start: Option<u64>,
    newest: u64,
    largest: Option<u64>,
    is_mark_lost: bool,
) -> Option<String> {
    // When a segment begins, the one before is closed and synced. So no crash can have torn its end.
    let with_successor = log.live.len().saturating_sub(1);
    if let Some(damaged) = log.live[..with_successor].iter().find(|segment| !segment.ends_properly(largest)) {
        return Some(format!("the end of file {} is damaged", damaged.number));
    }
    let Some(start) = start else {
        return (!active.is_empty()).then(|| "the storage engine's files were lost or replaced".into());
    };
    // Without the mark, an end that a crash has torn can't be told from one that a broken copy has cut off.
    if is_mark_lost && log.live.last().is_some_and(|last| !last.has_open_end()) {
        return Some(format!("its end is cut off or damaged, and its file `{MARK}` is lost"));
    }
    let expected = start..start.saturating_add(log.live.len().max(1) as u64);
    let is_whole = newest < expected.end && log.live.iter().map(|live| live.number).eq(expected);
    (!is_whole).then(|| "a file of it is missing, and acknowledged writes with it".into())
}
