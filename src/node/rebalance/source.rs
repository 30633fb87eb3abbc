//! Gives other nodes the records that they lack, page by page.
//!
//! Rules:
//! 1. A node gives only records of trees that it owns and that are complete on it. While it is refilled itself, it
//!    refuses, so that the other node asks a better source. Only for a lost range does it give a partial page
//!    (`src/replica/salvage.rs`).
//! 2. A page is sent when everything in it is durable here.
//! 3. Only a few pages are read at a time, because reading them slows down clients. Other peer requests wait.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::node::admission::Admission;
use crate::node::cluster::ownership::check_tree;
use crate::node::host::env::CommitMode;
use crate::node::host::tasks::spawn_boxed;
use crate::node::peers::links::Links;
use crate::node::store::Committer;
use crate::replica::partition_copies::Condition;
use crate::replica::refill::{REFILLING, Refill};
use crate::replica::salvage::{self, SalvagePage};
use crate::replica::transfer;
use crate::ring::layout::ClusterMap;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::rpc::messages::salvage::Salvage;
use crate::rpc::messages::transfer::{TransferRecords, Transferred};
use crate::rpc::messages::{PeerRefusal, Reason, Reply};
use crate::types::limits::TRANSFERS_OF_SOURCE;

/// This node as a source of transfers.
pub struct Source {
    links: Arc<Links>,
    committer: Committer,
    refill: Arc<Refill>,
    admission: Arc<Admission>,
    mode: CommitMode,
    turns: Semaphore,
}

impl Source {
    /// A source that reads no page yet.
    pub fn new(
        links: Arc<Links>,
        committer: Committer,
        refill: Arc<Refill>,
        admission: Arc<Admission>,
        mode: CommitMode,
    ) -> Arc<Source> {
        let turns = Semaphore::new(TRANSFERS_OF_SOURCE);
        Arc::new(Source { links, committer, refill, admission, mode, turns })
    }

    /// Answers a peer request for a page.
    pub fn answer(
        self: &Arc<Source>,
        map: &ClusterMap,
        request: TransferRecords,
        reply: Reply<TransferRecords>,
    ) {
        if let Err(refusal) = check_tree(map, self.links.journal().node, request.tree) {
            return reply.refuse(refusal);
        }
        if self.refill.lacks(request.tree) {
            return reply.refuse(PeerRefusal::new(Reason::Refilling, REFILLING));
        }
        let source = self.clone();
        spawn_boxed(async move { reply.finish(source.read(request).await) });
    }

    /// Answers a peer request for a page of a lost range.
    pub fn salvage(
        self: &Arc<Source>,
        owners: Option<OwnersVersion>,
        request: Salvage,
        reply: Reply<Salvage>,
    ) {
        let Some(owners) = owners else {
            return reply.refuse(PeerRefusal::bad_request("owners: a salvage must name them"));
        };
        let source = self.clone();
        spawn_boxed(async move { reply.finish(source.read_salvage(owners, request).await) });
    }

    async fn read_salvage(
        &self,
        owners: OwnersVersion,
        request: Salvage,
    ) -> Result<SalvagePage, PeerRefusal> {
        let Salvage { tree, span } = request;
        let storage_failed = || PeerRefusal::storage("the records can't be read");
        let is_complete = || {
            let checked = self.committer.with_copies(|copies| {
                copies.check(Condition::Agrees(tree, owners)).map(|()| copies.report(tree).is_complete)
            });
            checked
                .map(|is_complete| is_complete && !self.refill.lacks(tree))
                .map_err(|refusal| PeerRefusal::new(Reason::NotServing, refusal.to_string()))
        };
        self.committer.open_puts.wait().await;
        let _turn = self.turns.acquire().await.map_err(|_| storage_failed())?;
        let was_complete = is_complete()?;
        let committer = self.committer.clone();
        let read = self.mode.run_apart(move || salvage::page(committer.storage(), &span)).await;
        let mut page =
            read.ok_or_else(storage_failed)?.map_err(|error| PeerRefusal::storage(error.to_string()))?;
        // The owners may have changed during the read, and this node may have deleted its copy.
        page.is_partial |= !(is_complete()? && was_complete);
        self.committer.once_all_synced(page).wait().await.map_err(|_| storage_failed())
    }

    async fn read(&self, request: TransferRecords) -> Result<Transferred, PeerRefusal> {
        let storage_failed = || PeerRefusal::storage("the records can't be read");
        let _turn = self.turns.acquire().await.map_err(|_| storage_failed())?;
        let committer = self.committer.clone();
        let keyspace = request.tree.keyspace;
        let read = self.mode.run_apart(move || {
            let TransferRecords { tree, after, records, bytes } = request;
            match records {
                0 => transfer::small_tree(committer.storage(), tree, bytes),
                _ => transfer::page(committer.storage(), tree, &after, records, bytes),
            }
        });
        let read = read.await.ok_or_else(storage_failed)?;
        let (page, left_out) = read.map_err(|error| PeerRefusal::storage(error.to_string()))?;
        left_out.iter().for_each(|(key, error)| self.committer.suspect(key, error));
        let pointer =
            self.committer.pointer(keyspace, self.links.journal()).await.map_err(|_| storage_failed())?;
        if let Some(group) = self.committer.any_unsynced_group()
            && !self.committer.wait_synced(group).await
        {
            return Err(PeerRefusal::storage("a sync has failed"));
        }
        Ok(Transferred { page, pointer, is_busy: self.admission.is_busy() })
    }
}
