//! The pages that readers have lately got from this node. A page never changes, so none is ever out of date. The cache saves the
//! reads of consumers that take a page in small steps, that follow each other, or that poll behind the last page.
//!
//! Invariant: the pages take at most `PAGE_CACHE_BYTES`. Each new one pushes out the oldest that have no room.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::api::history::change_bytes;
use crate::history::page::Page;
use crate::types::ids::LogId;
use crate::types::limits::PAGE_CACHE_BYTES;
use crate::types::log_position::{PageId, Shard, VolumeNumber};

/// The memory of a page or a change without its keys and values, in bytes.
const OVERHEAD_BYTES: usize = 320;

pub(super) type PageName = (LogId, Shard, PageId);

#[derive(Debug, Default)]
pub(super) struct PageCache {
    pages: BTreeMap<PageName, Arc<Page>>,
    /// With the bytes of each. The oldest is first.
    arrivals: VecDeque<(PageName, usize)>,
    bytes: usize,
}

impl PageCache {
    pub fn get(&self, name: PageName) -> Option<Arc<Page>> {
        self.pages.get(&name).cloned()
    }

    /// The last page of a shard that is here.
    pub fn last_of(&self, log: LogId, shard: Shard) -> Option<PageId> {
        let [first, last] = [VolumeNumber(0), VolumeNumber(u32::MAX)].map(PageId::first_of);
        self.pages.range((log, shard, first)..(log, shard, last)).next_back().map(|((_, _, id), _)| *id)
    }

    /// The page loses its list of untrimmed keys, which readers don't need.
    pub fn keep(&mut self, name: PageName, page: Page) -> Arc<Page> {
        let page = Arc::new(Page { untrimmed: Vec::new(), ..page });
        if self.pages.insert(name, page.clone()).is_none() {
            let changes = page.changes.iter().map(|(key, change)| OVERHEAD_BYTES + change_bytes(key, change));
            let bytes = OVERHEAD_BYTES + changes.sum::<usize>();
            self.arrivals.push_back((name, bytes));
            self.bytes += bytes;
        }
        while self.bytes > PAGE_CACHE_BYTES
            && let Some((oldest, bytes)) = self.arrivals.pop_front()
        {
            self.pages.remove(&oldest);
            self.bytes -= bytes;
        }
        page
    }
}
