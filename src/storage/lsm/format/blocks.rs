//! Reads a file block after block, without its index and past the block cache. So a merge does not push out what clients need,
//! and a check sees what the disk has.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use lsm_tree::CompressionType;
use lsm_tree::table::block::Header;
use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::{Block, DataBlock};
use rustix::fs::Advice;

use super::file::{Opened, TableFile, handles};
use super::filter::PartitionedFilter;
use super::item::Item;
use crate::storage::StorageError;

const READ_BYTES: u64 = 512 << 10;
/// Linux may cache a file in pieces of up to this size, and drops only whole pieces.
const FOLIO_BYTES: u64 = 2 << 20;

/// Opens its file anew for each read. So a merge of many runs needs only one file descriptor.
struct Reader {
    path: PathBuf,
    at: u64,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = File::open(&self.path)?.read_at(buffer, self.at)?;
        self.at += bytes as u64;
        Ok(bytes)
    }
}

/// The items of each block. It must not be read beyond an error.
pub struct Blocks<'a> {
    file: &'a TableFile,
    reader: BufReader<Reader>,
    /// The bytes that are left. After an error they begin with the block that has failed.
    pub rest: Range<u64>,
}

impl Iterator for Blocks<'_> {
    type Item = Result<Vec<Item>, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let block = match Block::from_reader(&mut self.reader, self.file.compression()) {
            Ok(block) => block,
            Err(error) => return Some(Err(self.file.unreadable(error))),
        };
        self.rest.start += Header::serialized_len() as u64 + u64::from(block.header.data_length);
        let block = DataBlock::new(block);
        let mut items = Vec::with_capacity(block.len());
        items.extend(block.iter().map(|item| Item(item.materialize(block.as_slice()))));
        Some(Ok(items))
    }
}

impl TableFile {
    /// The blocks that begin within `bytes`. The first one must begin at its start.
    pub fn blocks(&self, bytes: Range<u64>) -> Blocks<'_> {
        let reader = Reader { path: self.folder.path_of(self.info.id), at: bytes.start };
        let buffer = READ_BYTES.min(bytes.end.saturating_sub(bytes.start)) as usize;
        Blocks { file: self, reader: BufReader::with_capacity(buffer, reader), rest: bytes }
    }

    /// Whether another table lies under the name of this one. Its blocks would have the right checksums.
    pub fn is_replaced(&self) -> bool {
        Opened::read(&self.folder, self.info.id).is_ok_and(|opened| opened.table.id() != self.info.id)
    }

    /// Reads about `bytes` bytes from the block at `from` on, and after the last block the rest of the file. Returns where it has ended.
    pub fn check(&self, from: u64, bytes: u64) -> Result<u64, StorageError> {
        self.opened(false)?;
        let file =
            File::open(self.folder.path_of(self.info.id)).map_err(|error| self.unreadable(error.into()))?;
        // This fails only for files that have no cache.
        let forget =
            |from, bytes| _ = rustix::fs::fadvise(&file, from, NonZeroU64::new(bytes), Advice::DontNeed);
        let to = from.saturating_add(bytes.max(1)).min(self.info.item_bytes);
        // The step before has dropped the piece in which this one begins. The last block may end some pieces after `to`.
        forget(from.next_multiple_of(FOLIO_BYTES), to.saturating_sub(from) + 3 * FOLIO_BYTES);
        let mut blocks = self.blocks(from..to);
        blocks.try_for_each(|block| block.map(drop))?;
        if blocks.rest.start < self.info.item_bytes {
            return Ok(blocks.rest.start);
        }
        forget(to.next_multiple_of(FOLIO_BYTES), 0);
        self.check_end(&file).map_err(|error| self.unreadable(error))?;
        Ok(self.info.size.bytes)
    }

    fn check_end(&self, file: &File) -> lsm_tree::Result<()> {
        let Opened { table, index, filter } = Opened::read_own(&self.folder, self.info.id)?;
        let of_index = table.regions.index.iter().flat_map(|_| handles(&index));
        for part in of_index.chain(filter.iter().flat_map(PartitionedFilter::handles)) {
            Block::from_file(file, part.into_inner(), CompressionType::None)?;
        }
        Ok(())
    }
}
