//! Gives other nodes the records that they lack, page by page.
//!
//! Rules:
//! 1. A node gives only records of trees that it owns and that are complete on it. While it is refilled itself, it
//!    refuses, so that the other node asks a better source.
//! 2. A page is sent when everything in it is durable here.
//! 3. Only a few pages are read at a time, because reading them slows down clients. Other questions wait.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::node::admission::Admission;
use crate::node::cluster::ownership::check_tree;
use crate::node::host::env::CommitMode;
use crate::node::peers::links::Links;
use crate::node::store::Committer;
use crate::replica::refill::{REFILLING, Refill};
use crate::replica::transfer;
use crate::ring::layout::ClusterMap;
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

    /// Answers a question for a page.
    pub fn answer(
        self: &Arc<Source>,
        map: &ClusterMap,
        question: TransferRecords,
        reply: Reply<TransferRecords>,
    ) {
        if let Err(refusal) = check_tree(map, self.links.journal().node, question.tree) {
            return reply.refuse(refusal);
        }
        if self.refill.lacks(question.tree) {
            return reply.refuse(PeerRefusal::new(Reason::Refilling, REFILLING));
        }
        let source = self.clone();
        tokio::spawn(async move { reply.finish(source.read(question).await) });
    }

    async fn read(&self, question: TransferRecords) -> Result<Transferred, PeerRefusal> {
        let storage_failed = || PeerRefusal::storage("the records can't be read");
        let _turn = self.turns.acquire().await.map_err(|_| storage_failed())?;
        let committer = self.committer.clone();
        let keyspace = question.tree.keyspace;
        let read = self.mode.run_apart(move || {
            let TransferRecords { tree, after, records, bytes } = question;
            transfer::page(committer.storage(), tree, &after, records, bytes)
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
