//! Removes the bans of attempts that are retired (rule 13 of `src/quorum/transaction/mod.rs`), and counts the records with bans.
//!
//! Each replica of the ledger goes through its own records again and again, and asks the runners. So it does not matter when a ban
//! was written, whether its runner knows of it, or whether a step here fails.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::transactions::{each_entry, own_value};
use crate::node::admission::Admission;
use crate::node::consensus::Consensus;
use crate::quorum::transaction::bans::Ban;
use crate::quorum::transaction::ledger::{Call, CallResult, Entry, ONLY_BANS};
use crate::ring::ledger::LEDGER;
use crate::rpc::messages::cas::AskRunner;
use crate::types::error::Failure;
use crate::types::key::Key;
use crate::types::limits::TIMEOUT_DEFAULT;
use crate::version::cas::holder::Token;
use crate::version::entries::Filter;

/// The least rest between two passes.
const REST_MIN: Duration = Duration::from_secs(2);
/// Some records stay for ever, and each pass reads them. So each of them adds this to the rest.
const REST_FOR_RECORD: Duration = Duration::from_millis(20);
/// A ban that could go stays for ever if its runner restarts during a rest, so the rest has a limit.
const REST_MAX: Duration = Duration::from_secs(60);
/// How many records are worked on at a time.
const AT_ONCE: usize = 64;

/// The job, with what it uses of the node.
pub struct LeftBans {
    pub consensus: Arc<Consensus>,
    pub admission: Arc<Admission>,
}

impl LeftBans {
    /// Runs for as long as the node does.
    pub async fn run(self) {
        let mut maps = self.consensus.maps.watch();
        let mut staying = 0;
        while maps.wait_for(|map| map.keyspace(LEDGER).is_some()).await.is_ok() {
            tokio::time::sleep(REST_MAX.min(REST_MIN + REST_FOR_RECORD * staying)).await;
            // The job in `transactions.rs` reads the same index, and reports if that fails.
            if self.admission.check_serving().is_ok()
                && let Ok(count) = self.pass().await
            {
                staying = count;
                self.consensus.acceptor.metrics.transactions.bans.set(count.into());
            }
        }
    }

    /// Returns how many records still have bans.
    async fn pass(&self) -> Result<u32, Failure> {
        let filter = Filter { eq: Some(ONLY_BANS.to_string()), ..Filter::default() };
        let mut last = None::<Vec<u8>>;
        let mut staying = 0;
        loop {
            let mut keys = Vec::new();
            let after = last.take();
            each_entry(&self.consensus, &filter, after.as_deref(), |entry, key| {
                last = Some(entry.to_vec());
                keys.push(key);
                keys.len() < AT_ONCE
            })
            .await?;
            if keys.is_empty() {
                return Ok(staying);
            }
            let records = self.own_bans(keys).await;
            let are_gone = join_all(records.iter().map(|(token, bans)| self.lift(*token, bans))).await;
            staying += are_gone.iter().filter(|is_gone| !**is_gone).count() as u32;
        }
    }

    async fn own_bans(&self, keys: Vec<Key>) -> Vec<(Token, Vec<Ban>)> {
        let map = self.consensus.maps.current();
        let read = self.consensus.acceptor.committer.read_in_background(move |_, storage| {
            let bans_of = |key: &Key| {
                let token = Token(key.partition_key()[..].try_into().ok()?);
                Some((token, Entry::decode(&own_value(storage, &map, key).ok()??)?.bans))
            };
            Vec::from_iter(keys.iter().filter_map(bans_of).filter(|(_, bans)| !bans.is_empty()))
        });
        read.await
    }

    /// Returns whether all these bans are gone.
    async fn lift(&self, token: Token, bans: &[Ban]) -> bool {
        let mut retired = Vec::new();
        for ban in bans {
            if self.is_retired(*ban).await {
                retired.push(*ban);
            }
        }
        !retired.is_empty() && self.remove(token, &retired).await.is_ok() && retired.len() == bans.len()
    }

    async fn is_retired(&self, ban: Ban) -> bool {
        let Consensus { maps, links, attempts, .. } = &*self.consensus;
        if ban.node == maps.me {
            return attempts.lock().is_retired(&ban);
        }
        let may_know = self.consensus.answers(ban.node) && links.process_of(ban.node) == Some(ban.process);
        may_know && links.ask(ban.node, AskRunner(ban), TIMEOUT_DEFAULT).await.unwrap_or(false)
    }

    /// If the record changes meanwhile, the swap does nothing, and the next pass tries again.
    async fn remove(&self, token: Token, retired: &[Ban]) -> Result<(), Failure> {
        let deadline = self.consensus.acceptor.clock.mono() + TIMEOUT_DEFAULT;
        let found = self.consensus.call(token, &Call::Read, &mut false, deadline).await?;
        // An attempt from below level 14 can commit only while the record that it has opened is unchanged.
        if let CallResult::Found(Some(found)) = found
            && !found.entry.needs_finishing()
            && let Some(swap) = found.lift(retired)
        {
            self.consensus.call(token, &Call::Swap(swap), &mut false, deadline).await?;
        }
        Ok(())
    }
}
