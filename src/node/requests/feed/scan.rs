//! Reads a page of a reader's first scan from all owners that answer (rule 8 of `src/feed/mod.rs`).
//!
//! A record that all of them have byte for byte is on a majority, so a get would return it, and it is passed on without being
//! decoded. Any other key gets a lookup.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use super::lookup::{Holds, PeerCall};
use crate::feed::cursor::Cursor;
use crate::feed::entry::{FeedKey, ShortDigest};
use crate::feed::lookup::{Found, Wanted};
use crate::feed::topology::owners_for_mark;
use crate::node::peers::refusals::Refusals;
use crate::node::requests::Coordinator;
use crate::quorum::omission::Omitted;
use crate::replica::scan::{PageBytes, PageRequest};
use crate::ring::route::Route;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::{FetchPage, PageAnswer};
use crate::storage::schema;
use crate::types::error::{Cause, Failure};
use crate::types::ids::NodeId;
use crate::types::limits::TIMEOUT_MAX;
use crate::types::policy::Conflicts;
use crate::types::time::WallMs;
use crate::version::codec;

/// Some records of one partition.
pub(super) struct ScannedPage {
    /// The suffix of each key, and its encoded record.
    pub records: Vec<(Bytes, Bytes)>,
    /// The records cover the copies of these nodes.
    pub covered: BTreeSet<NodeId>,
    /// The last suffix, if the partition goes on.
    pub more_after: Option<Bytes>,
}

/// The peer request for the page after `at`. It stays within `only`, whatever a forged cursor says.
pub(super) fn page_after(route: &Route, at: &FeedKey, only: Option<&FeedKey>, items: usize) -> PageRequest {
    let prefix = only.map_or(&[][..], |only| &only.suffix);
    let is_first = at.suffix.is_empty() || at.suffix[..] < *prefix;
    let from = if is_first { Bound::Included(prefix.to_vec()) } else { Bound::Excluded(at.suffix.to_vec()) };
    let to = schema::prefix_end(prefix).map_or(Bound::Unbounded, Bound::Excluded);
    PageRequest { partition: at.partition, keyspace: route.keyspace.id, from, to, reverse: false, items }
}

impl Coordinator {
    async fn pages(
        self: &Arc<Self>,
        route: &Route,
        request: PageRequest,
        cursor: &Cursor,
    ) -> Result<BTreeMap<NodeId, PageBytes>, Failure> {
        let call_to = |node: &NodeId| PeerCall {
            node: *node,
            request: BasedOn {
                owners: route.owners(),
                request: FetchPage {
                    page: request.clone(),
                    have: None,
                    leaf_sum: None,
                    omission: None,
                    as_fallback: false,
                },
            },
            is_patient: cursor.relies_on_scan(*node),
        };
        let calls = route.homes.iter().map(call_to).collect();
        let answers = self
            .ask_each(calls, |this, asked| async move {
                let page = this.own_page(asked.owners, asked.request.page).await;
                page.map(|page| PageAnswer::Page(page, Omitted::default()))
            })
            .await;
        let mut refusals = Refusals::default();
        let mut pages = BTreeMap::new();
        for (node, answer) in answers {
            match answer {
                Ok(PageAnswer::Page(page, _)) => drop(pages.insert(node, page)),
                Ok(PageAnswer::Same) => refusals.add(node, "it has confirmed a page that was not named"),
                Err(why) => refusals.add(node, &why),
            }
        }
        for list in route.replicas.lists() {
            let required = owners_for_mark(list.quorum).into();
            let received = list.nodes.iter().filter(|node| pages.contains_key(node)).count() as u32;
            if received < required {
                let failure = Failure { required, received, ..Failure::early(Cause::TooFewAcks) };
                return Err(refusals.explain(failure, &route.map));
            }
        }
        Ok(pages)
    }

    pub(super) async fn scan_whole(
        self: &Arc<Self>,
        route: &Route,
        request: PageRequest,
        cursor: &Cursor,
        holds: Holds,
    ) -> Result<ScannedPage, Failure> {
        let route = &route.in_partition(request.partition);
        let pages = self.pages(route, request, cursor).await?;
        let covered: BTreeSet<NodeId> = pages.keys().copied().collect();
        // A full page says nothing about the keys after its last one.
        let ends = pages.values().filter(|page| page.more).filter_map(|page| page.entries.last());
        let more_after = ends.map(|(suffix, _)| suffix.clone()).min();
        let mut copies: BTreeMap<Bytes, SmallVec<[(NodeId, Bytes); 3]>> = BTreeMap::new();
        for (node, page) in pages {
            for (suffix, record) in page
                .entries
                .into_iter()
                .filter(|(suffix, _)| more_after.as_ref().is_none_or(|end| suffix[..] <= **end))
            {
                copies.entry(suffix).or_default().push((node, record));
            }
        }
        let open_since = WallMs(self.clock.wall().0.saturating_sub(2 * TIMEOUT_MAX.as_millis() as u64));
        // The scan by which a restore checks its work only has to find each import on a majority.
        let is_filled = route.map.modes.restoring.contains_key(&route.keyspace.id);
        let is_settled = |record: &Bytes| match route.keyspace.conflicts {
            // A young version may belong to a write that gets a greater stamp, which only an owner that has not answered knows.
            Conflicts::Lww if covered.len() < route.homes.len() => {
                codec::lww_order(record).is_some_and(|(stamp, _)| stamp.wall() < open_since)
            }
            Conflicts::Lww | Conflicts::Siblings => true,
            Conflicts::Cas => codec::decode_record(record).is_ok_and(|record| {
                let is_imported = record.cas().is_ok_and(|version| version.is_imported());
                (is_filled && is_imported) || self.decided(route, &record).is_some()
            }),
        };
        let mut disputed = BTreeMap::new();
        for (suffix, copies) in &copies {
            let first = &copies[0].1;
            if copies.len() < covered.len()
                || copies.iter().any(|(_, record)| record != first)
                || !is_settled(first)
            {
                let digests = copies
                    .iter()
                    .map(|(node, record)| Ok((*node, codec::decode_record(record)?.digest().into())));
                let expected: Result<_, codec::BadBytes> = digests.collect();
                let expected = expected.map_err(|bad| Failure::early(Cause::Storage(bad.to_string())))?;
                disputed.insert(
                    suffix.clone(),
                    Wanted { key: FeedKey { partition: route.partition, suffix: suffix.clone() }, expected },
                );
            }
        }
        let (found, failure) = self.look_up_some(route, disputed.values().cloned().collect(), holds).await;
        let mut page = ScannedPage { records: Vec::with_capacity(copies.len()), covered, more_after };
        let mut last = None;
        for (suffix, mut copies) in copies {
            let record = match disputed.get(&suffix) {
                None => Some(copies.swap_remove(0).1),
                Some(wanted) => match found.get(&wanted.key).filter(|found| covers(found, wanted)) {
                    Some(found) => found.record.as_deref().map(|record| codec::encode_record(record).into()),
                    None if last.is_some() => return Ok(ScannedPage { more_after: last, ..page }),
                    None => return Err(failure.unwrap_or(Failure::early(Cause::TooFewAcks))),
                },
            };
            page.records.extend(record.map(|record| (suffix.clone(), record)));
            last = Some(suffix);
        }
        Ok(page)
    }
}

fn covers(found: &Found, wanted: &Wanted) -> bool {
    let is_covered = |(node, digest): &(NodeId, ShortDigest)| {
        found.digest() == Some(*digest) || found.witnesses.iter().any(|witness| witness.node == *node)
    };
    wanted.expected.iter().all(is_covered)
}
