//! What this node tells a reader about its journal and its copies. All of it is synced before it is told.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::feed::entry::{JournalId, Listing};
use crate::node::requests::Coordinator;
use crate::node::store::job::copy_cause;
use crate::replica::journal;
use crate::replica::partition_copies::Condition;
use crate::replica::refill::REFILLING;
use crate::replica::scan::{self, PageBytes, PageRequest};
use crate::ring::transition::owners_version::OwnersVersion;
use crate::rpc::messages::feed::{FetchListed, ListJournal};
use crate::storage::schema;
use crate::types::error::Cause;
use crate::types::ids::TreeId;
use crate::types::limits::FEED_ANSWER_WITHIN;

impl Coordinator {
    /// Fails if the map here does not have this feed.
    pub async fn list_journal(&self, request: ListJournal) -> Result<Listing, Cause> {
        let ListJournal { keyspace, feed, after, only } = request;
        let mut incomplete = BTreeSet::new();
        if self.refill.is_filling() {
            let all = self.maps.current().partitions.all();
            incomplete.extend(
                all.filter(|partition| self.refill.lacks(TreeId { partition: *partition, keyspace })),
            );
        }
        let (map, end) = self.committer.with_copies(|copies| {
            incomplete.extend(copies.gaps_in(keyspace));
            (copies.map().version, copies.journal_end(keyspace, feed))
        });
        let end = end.ok_or_else(|| Cause::NotServing("without this feed".into()))?;
        let end = self.committer.once_all_synced(end).wait().await?;
        let journal = self.links.journal();
        let read = self.committer.read(FEED_ANSWER_WITHIN, move |_, storage| {
            journal::answer(storage, feed, &after, journal.incarnation, end, only.as_ref())
        });
        let (entries, reached) = read.await?.map_err(|error| Cause::Storage(error.to_string()))?;
        Ok(Listing { journal, entries, reached, end, map, incomplete })
    }

    /// The reader may store the record elsewhere. So both nodes must agree on the owners, as in anti-entropy.
    pub async fn fetch_listed(
        &self,
        owners: OwnersVersion,
        request: FetchListed,
    ) -> Result<(JournalId, Option<Bytes>), Cause> {
        let FetchListed { keyspace, key } = request;
        let condition = Condition::Agrees(TreeId { partition: key.partition, keyspace }, owners);
        let storage_key = [&schema::range_prefix(key.partition, keyspace)[..], &key.suffix].concat();
        let read = self.committer.read(FEED_ANSWER_WITHIN, move |committer, storage| {
            let check = || committer.with_copies(|copies| copies.check(condition)).map_err(copy_cause);
            check()?;
            let copy = committer
                .fetch(storage, &storage_key)
                .inspect_err(|error| committer.suspect(&storage_key, error));
            check().and(copy.map_err(|error| Cause::Storage(error.to_string())))
        });
        Ok((self.links.journal(), read.await??.wait().await?.map(|copy| copy.bytes)))
    }

    /// The records stay encoded.
    pub(super) async fn own_page(
        &self,
        owners: OwnersVersion,
        request: PageRequest,
    ) -> Result<PageBytes, Cause> {
        let tree = TreeId { partition: request.partition, keyspace: request.keyspace };
        if self.refill.lacks(tree) {
            return Err(Cause::Storage(REFILLING.into()));
        }
        let read = self.committer.read_disk(FEED_ANSWER_WITHIN, move |committer, storage| {
            let check =
                || committer.with_copies(|copies| copies.check_read(tree, owners.epoch)).map_err(copy_cause);
            check()?;
            let page = scan::page(storage, &request).map_err(|bad| {
                bad.storage_key.iter().for_each(|key| committer.suspect(key, &bad.error));
                Cause::Storage(bad.to_string())
            })?;
            check().map(|()| committer.once_all_synced(page))
        });
        read.await??.wait().await
    }
}
