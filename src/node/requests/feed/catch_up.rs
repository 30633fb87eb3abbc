//! Serves one call of a backup that catches up with transactions (`src/quorum/whole/mod.rs`): reads keys, and then asks for the notes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;

use super::lookup::{Holds, PeerCall};
use crate::api::feed::{CatchUpPage, CatchUpRequest};
use crate::api::guard::Permitted;
use crate::feed::entry::FeedKey;
use crate::feed::lookup::Wanted;
use crate::machine::Machine as _;
use crate::node::requests::Coordinator;
use crate::node::requests::cas::needs_cas;
use crate::quorum::transaction::ledger::Participant;
use crate::quorum::whole::census::{Census, Finding, Noted, Round, Verdict, Voters};
use crate::quorum::whole::notes::{NotesId, Order};
use crate::ring::layout::ClusterMap;
use crate::ring::route::Route;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::rpc::messages::feed::AskNotes;
use crate::rpc::messages::owners::BasedOn;
use crate::storage::schema::{self, StoredKey};
use crate::types::error::{Cause, Failure};
use crate::types::ids::{KeyspaceId, NodeId};
use crate::types::key::{Key, Position};
use crate::types::limits::CATCH_UP_BYTES;
use crate::types::policy::Conflicts;
use crate::version::codec;

/// One call reads so many groups of keys, each of which may fill a page. A single group would begin too slowly for a pause.
const GROUPS_AT_ONCE: usize = 16;

/// Keys with their encoded records.
type Records = Vec<(Participant, Bytes)>;

fn page(census: &Census, records: Records, finding: Option<Finding>) -> CatchUpPage {
    CatchUpPage { cursor: census.encode(), records, finding }
}

impl Coordinator {
    pub async fn catch_up(
        self: &Arc<Self>,
        request: Permitted<CatchUpRequest>,
    ) -> Result<CatchUpPage, Failure> {
        let (CatchUpRequest { keyspaces, cursor, read, pause, end }, _) = request.into_parts();
        if cursor.is_empty() {
            return self.begin_notes(keyspaces).await;
        }
        let mut census = Census::decode(&cursor)?;
        if census.epoch.is_none() {
            return Ok(page(&census, Vec::new(), self.judge_without_notes().await?));
        }
        let map = self.maps.current();
        let voters = Voters::of(&map).filter(|voters| Some(voters.epoch) >= census.epoch);
        let Some(voters) = voters else {
            self.maps.suspect_stale();
            return Err(Failure::early(Cause::NotServing(
                "catching up: the backup knows a newer map".into(),
            )));
        };
        let records = self.read_again(&map, read).await?;
        let order = |after| if end { Order::End } else { Order::List { after, pause } };
        let orders = census.positions.iter().map(|(node, after)| (*node, order(*after))).collect();
        let mut finding = self.count_notes(&map, voters, &mut census, orders).await;
        // The cursor may name the notes of another user.
        finding.keys.retain(|noted| keyspaces.contains(&noted.keyspace));
        Ok(page(&census, records, Some(finding)))
    }

    /// The part of this node.
    pub fn own_notes(&self, AskNotes { id, order }: AskNotes) -> Option<Noted> {
        let map = self.committer.with_copies(|copies| copies.map().clone());
        self.consensus.acceptor.backups.answer(&map, id, order)
    }

    async fn begin_notes(self: &Arc<Self>, keyspaces: BTreeSet<KeyspaceId>) -> Result<CatchUpPage, Failure> {
        let map = self.maps.current();
        let mut census = Census::new(NotesId(self.maps.env.random()));
        let Some(voters) = Voters::of(&map) else { return Ok(page(&census, Vec::new(), None)) };
        let orders = voters.nodes().into_iter().map(|node| (node, Order::Begin(keyspaces.clone()))).collect();
        let finding = self.count_notes(&map, voters, &mut census, orders).await;
        if finding.verdict == Verdict::Lost {
            let text = "too few of the nodes that decide transactions answer (`quoral status` shows which)";
            return Err(Failure::with_text(Cause::Unavailable, text));
        }
        Ok(page(&census, Vec::new(), Some(finding)))
    }

    /// For a backup that began without a ledger. `None` if there still is none.
    async fn judge_without_notes(&self) -> Result<Option<Finding>, Failure> {
        if Voters::of(&*self.maps.newest(&self.links).await).is_some() {
            return Ok(Some(Finding { keys: BTreeSet::new(), verdict: Verdict::Lost }));
        }
        if !self.maps.reaches_majority(&self.links) {
            return Err(Failure::early(Cause::NotServing(
                "cut off, and may not know of transactions".into(),
            )));
        }
        Ok(None)
    }

    async fn count_notes(
        self: &Arc<Self>,
        map: &ClusterMap,
        voters: Voters,
        census: &mut Census,
        orders: Vec<(NodeId, Order)>,
    ) -> Finding {
        // A node with an older map fetches this one before it answers.
        let owners = OwnersVersion { epoch: map.version, last_added: map.version };
        let id = census.id;
        let call_to = |(node, order): (NodeId, Order)| PeerCall {
            node,
            // A node that misses the beginning never counts.
            is_patient: matches!(order, Order::Begin(_)),
            request: BasedOn { owners, request: AskNotes { id, order } },
        };
        let calls = orders.into_iter().filter(|(node, _)| map.member(*node).is_some()).map(call_to).collect();
        let answers =
            self.ask_each(calls, |this, asked| async move { Ok(this.own_notes(asked.request)) }).await;
        let answers = answers.into_iter().filter_map(|(node, answer)| Some((node, answer.ok()?))).collect();
        let mut effects = Vec::new();
        census.checked_step(self.clock.mono(), Round { voters, answers }, &mut effects);
        effects.pop().expect("each round has a finding")
    }

    /// Reads as many keys as fit into an answer, and fails if it can read none.
    async fn read_again(
        self: &Arc<Self>,
        map: &Arc<ClusterMap>,
        keys: Vec<Participant>,
    ) -> Result<Records, Failure> {
        let group_size = keys.len().div_ceil(GROUPS_AT_ONCE / 2);
        let mut by_keyspace: BTreeMap<KeyspaceId, Vec<Key>> = BTreeMap::new();
        for Participant { keyspace, key } in keys {
            by_keyspace.entry(keyspace).or_default().push(key);
        }
        let mut reads = Vec::new();
        for (keyspace, keys) in &by_keyspace {
            for group in keys.chunks(group_size).take(GROUPS_AT_ONCE - reads.len()) {
                reads.push(self.read_keyspace(map, *keyspace, group.to_vec()));
            }
        }
        let results = join_all(reads).await;
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut failure = None;
        for result in results {
            for (noted, record) in result.map_err(|failed| failure = Some(failed)).unwrap_or_default() {
                if bytes < CATCH_UP_BYTES {
                    bytes += noted.key.bytes() + record.len();
                    records.push((noted, record));
                }
            }
        }
        match failure {
            Some(failure) if records.is_empty() => Err(failure),
            Some(_) | None => Ok(records),
        }
    }

    async fn read_keyspace(
        self: &Arc<Self>,
        map: &Arc<ClusterMap>,
        keyspace: KeyspaceId,
        keys: Vec<Key>,
    ) -> Result<Records, Failure> {
        let route = Route::of_key(map.clone(), keyspace, &[])
            .ok_or_else(|| Failure::early(Cause::UnknownKeyspace(format!("with id {keyspace}"))))?;
        map.modes.check_open(&route.keyspace)?;
        match route.keyspace.conflicts {
            Conflicts::Cas => {}
            Conflicts::Lww | Conflicts::Siblings => return Err(needs_cas(&route).into()),
        }
        let placed = |key: Key| {
            let partition = map.partitions.of(Position::of(&route.keyspace.name, key.partition_key()));
            let StoredKey { storage_key, key, .. } = StoredKey::new(partition, keyspace, key);
            (FeedKey { partition, suffix: storage_key.slice(schema::RANGE_BYTES..) }, key)
        };
        let keys: BTreeMap<FeedKey, Key> = keys.into_iter().map(placed).collect();
        let wanted = keys.keys().map(|key| Wanted { key: key.clone(), expected: BTreeSet::new() }).collect();
        let (found, failure) = self.look_up_some(&route, wanted, Holds::Await).await;
        if found.is_empty() {
            return Err(failure.unwrap_or(Failure::early(Cause::TooFewAcks)));
        }
        let mut records = Vec::new();
        for (at, found) in found {
            let record = found.record.as_deref().map(codec::encode_record).unwrap_or_default();
            let record = codec::for_backup(record.into())
                .map_err(|bad| Failure::early(Cause::Storage(bad.to_string())))?;
            records.push((Participant { keyspace, key: keys[&at].clone() }, record));
        }
        Ok(records)
    }
}
