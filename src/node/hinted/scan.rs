//! Answers a scan of one partition key as a fallback. Each row is what a get of its key would find among the hints.

use super::Hints;
use crate::hinted::ranges;
use crate::replica::scan::{PageBytes, PageRequest};
use crate::replica::stored::LoadError;
use crate::storage::span::successor;
use crate::storage::{Storage, schema};
use crate::types::limits::{SCAN_PAGE_BYTES, SCAN_PAGE_ITEMS};
use crate::version::codec;

impl Hints {
    /// One page of the records that this node keeps as a fallback. It leaves out no dead rows.
    pub fn kept_in_range(
        &self,
        storage: &dyn Storage,
        request: &PageRequest,
    ) -> Result<PageBytes, LoadError> {
        let prefix = schema::range_prefix(request.partition, request.keyspace);
        let mut span = request.span(&prefix);
        let mut page = PageBytes::default();
        let mut bytes = 0;
        while let Some(key) = ranges::first_key(storage, &span, request.reverse)? {
            if page.entries.len() >= request.items.clamp(1, SCAN_PAGE_ITEMS) || bytes > SCAN_PAGE_BYTES {
                page.more = true;
                break;
            }
            if let Some(record) = self.kept_for_key(storage, &key)? {
                let record = codec::encode_record(&record);
                bytes += key.len() + record.len();
                page.entries.push((key[prefix.len()..].to_vec().into(), record.into()));
            }
            if request.reverse {
                span.to = key;
            } else {
                span.from = successor(&key);
            }
        }
        Ok(page)
    }
}
