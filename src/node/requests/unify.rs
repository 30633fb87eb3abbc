//! Makes all copies of a `cas` keyspace agree, page by page, for rule 11 of `src/history/mod.rs`.
//!
//! An ordinary scan reads a majority. It can miss an undecided version on another replica, which a later round may still adopt.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::Coordinator;
use super::read_driver::Repairs;
use super::readings::PageReading;
use crate::quorum::read::Plan;
use crate::replica::scan::PageRequest;
use crate::ring::route::Route;
use crate::types::error::Failure;
use crate::types::limits::SCAN_PAGE_ITEMS;
use crate::types::policy::Level;
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

/// A page in which no replica has an undecided version from before the call any more.
pub struct Unified {
    /// Where the next page begins. `None` at the end of the partition.
    pub after: Option<Bytes>,
    /// Tombstones count too.
    pub greatest_stamp: Stamp,
}

impl Coordinator {
    /// Reads a page of the route's partition from all its owners, stores the newest version of each key on all, and has it decided.
    pub async fn unify_page(
        self: &Arc<Self>,
        route: &Route,
        after: Option<Bytes>,
        deadline: Mono,
    ) -> Result<Unified, Failure> {
        let request = PageRequest {
            partition: route.partition,
            keyspace: route.keyspace.id,
            from: after.map_or(Bound::Unbounded, |after| Bound::Excluded(after.into())),
            to: Bound::Unbounded,
            reverse: false,
            items: SCAN_PAGE_ITEMS,
        };
        let reading = PageReading {
            request,
            owners: route.owners(),
            compares_leaves: false,
            omission: None,
            skipped: None,
            fallbacks: Vec::new(),
            own_hints: None,
        };
        let plan = self.read_plan(route, Some(Level::All), 0, &[], deadline)?;
        // Otherwise the round that settles a key could ask only those replicas that lack its newest version.
        let plan = Plan { holders: plan.r, ..plan };
        let merged = self.read_records(plan, reading, Repairs::Always).await?.answer;
        let page = self.settle_page(route, merged, deadline).await?;
        let greatest_stamp = page.entries.iter().map(|(_, record)| record.stamp()).max().unwrap_or_default();
        let last = page.entries.last().map(|(suffix, _)| suffix.clone());
        Ok(Unified { after: if page.more { last } else { None }, greatest_stamp })
    }
}
