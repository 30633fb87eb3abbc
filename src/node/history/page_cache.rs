//! The pages that readers have lately got from this node. A page never changes, so none is ever out of date. The cache saves the
//! reads of consumers that take a page in small steps, that follow each other, or that poll behind the last page.
//!
//! Invariant: the pages take at most `PAGE_CACHE_BYTES`. Each new one pushes out the oldest that have no room. Of a page that is
//! larger than that, the cache only notes that it exists, which is all that a poll behind it needs.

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

#[derive(Debug)]
struct Known {
    is_seal: bool,
    page: Option<Arc<Page>>,
}

#[derive(Debug, Default)]
pub(super) struct PageCache {
    pages: BTreeMap<PageName, Known>,
    /// With the bytes of each. The oldest is first. A page that was noted before it was kept comes twice, and leaves with the first.
    arrivals: VecDeque<(PageName, usize)>,
    bytes: usize,
}

impl PageCache {
    pub fn get(&self, name: PageName) -> Option<Arc<Page>> {
        self.pages.get(&name)?.page.clone()
    }

    /// `None` if the page is not known to exist.
    pub fn is_seal(&self, name: PageName) -> Option<bool> {
        self.pages.get(&name).map(|known| known.is_seal)
    }

    /// The last page of a shard that is known here.
    pub fn last_of(&self, log: LogId, shard: Shard) -> Option<PageId> {
        let [first, last] = [VolumeNumber(0), VolumeNumber(u32::MAX)].map(PageId::first_of);
        self.pages.range((log, shard, first)..(log, shard, last)).next_back().map(|((_, _, id), _)| *id)
    }

    /// Notes that a page exists.
    pub fn note(&mut self, name: PageName, is_seal: bool) {
        if !self.pages.contains_key(&name) {
            self.add(name, Known { is_seal, page: None }, OVERHEAD_BYTES);
        }
    }

    /// The page loses its list of untrimmed keys, which readers don't need. Readers that have got it at the same time share one copy.
    pub fn keep(&mut self, name: PageName, page: Page) -> Arc<Page> {
        if let Some(kept) = self.get(name) {
            return kept;
        }
        let page = Arc::new(Page { untrimmed: Vec::new(), ..page });
        let changes = page.changes.iter().map(|(key, change)| OVERHEAD_BYTES + change_bytes(key, change));
        let bytes = OVERHEAD_BYTES + changes.sum::<usize>();
        if bytes > PAGE_CACHE_BYTES {
            self.note(name, page.is_seal);
        } else {
            self.add(name, Known { is_seal: page.is_seal, page: Some(page.clone()) }, bytes);
        }
        page
    }

    fn add(&mut self, name: PageName, known: Known, bytes: usize) {
        self.pages.insert(name, known);
        self.arrivals.push_back((name, bytes));
        self.bytes += bytes;
        while self.bytes > PAGE_CACHE_BYTES
            && let Some((oldest, bytes)) = self.arrivals.pop_front()
        {
            self.pages.remove(&oldest);
            self.bytes -= bytes;
        }
    }
}
