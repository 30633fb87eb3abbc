//! Answers the requests of other nodes about `cas` keyspaces, by passing them to `src/node/consensus` or `src/node/history`.

use std::pin::pin;
use std::time::Duration;

use super::peers::Peers;
use super::replica::tree_of;
use crate::node::cluster::ownership::Role;
use crate::node::host::tasks::spawn_boxed;
use crate::replica::promises::KeyHash;
use crate::ring::route::Route;
use crate::rpc::messages::cas::{AskAcceptor, AskAnnexes, Fence, Propose};
use crate::rpc::messages::filing::FileChanges;
use crate::rpc::messages::{PeerRefusal, Reply};
use crate::rpc::service::Sender;
use crate::storage::schema::{self, StoredKey};
use crate::types::ids::KeyspaceId;
use crate::types::key::Key;
use crate::types::limits::TIMEOUT_DEFAULT;
use crate::types::policy::Conflicts;
use crate::version::cas::command::Command;

impl Peers {
    fn own_cas_key(&self, from: &Sender, keyspace: KeyspaceId, key: Key) -> Result<StoredKey, PeerRefusal> {
        match self.ownership.keyspace(&self.maps.current(), keyspace)?.conflicts {
            Conflicts::Cas => self.ownership.key(from, keyspace, key, Role::Home),
            Conflicts::Lww | Conflicts::Siblings => {
                Err(PeerRefusal::bad_request("keyspace: is not a `cas` one"))
            }
        }
    }

    pub(super) fn ask_acceptor(&self, from: &Sender, request: AskAcceptor, reply: Reply<AskAcceptor>) {
        let storage_key = match self.own_cas_key(from, request.keyspace, request.key) {
            Ok(key) => Vec::from(key.storage_key),
            Err(refusal) => return self.refuse(reply, refusal),
        };
        let tree = tree_of(&storage_key).expect("the storage key of a record begins with its tree");
        self.coordinator.admission.note_served();
        let done = Box::new(|answer: Result<_, _>| reply.finish(answer.map_err(PeerRefusal::of_job)));
        self.coordinator.consensus.acceptor.answer(tree, storage_key, request.motion, done);
    }

    /// A former owner answers too, because what an annex says stays true.
    pub(super) fn ask_annexes(&self, request: &AskAnnexes, reply: Reply<AskAnnexes>) {
        let AskAnnexes { keyspace, key, topic } = request;
        let route = Route::of_key(self.maps.current(), *keyspace, key.partition_key());
        let hash = route.map(|route| KeyHash::of(&schema::record_key(route.partition, *keyspace, key)));
        reply.send(
            hash.and_then(|hash| self.coordinator.consensus.acceptor.annexes.lock().find(hash, *topic)),
        );
    }

    pub(super) fn propose(&self, from: &Sender, request: Propose, reply: Reply<Propose>) {
        let Propose { keyspace, key, command, arrival, timeout } = request;
        let key = match self.own_cas_key(from, keyspace, key) {
            Ok(key) => key,
            Err(refusal) => return self.refuse(reply, refusal),
        };
        let Some(route) = Route::of_key(self.maps.current(), keyspace, key.key.partition_key()) else {
            return self.refuse(reply, PeerRefusal::stale_layout(format!("keyspace {keyspace} was dropped")));
        };
        let coordinator = self.coordinator.clone();
        let deadline = coordinator.clock.mono() + timeout.min(from.patience().unwrap_or(Duration::MAX));
        let node = from.node;
        let verb = match command {
            Command::Read => "get",
            Command::Write(_) => "write",
            Command::Hold { .. } => "hold",
            Command::Release(_) => "release",
            Command::Recall(_) => "recall",
            Command::Trim(_) => "trim",
        };
        tokio::spawn(async move {
            let tracked = coordinator.track_forwarded(node, verb, keyspace, &key.key);
            // The writes that wait for a held key or a full outbox may use up the limit. What frees that key must still get through.
            let admitted = if matches!(command, Command::Release(_) | Command::Trim(_))
                || route.keyspace.is_internal()
            {
                coordinator.admission.check_serving().map(|()| None)
            } else {
                coordinator.admission.admit(command.bytes()).map(Some)
            };
            let decision = match admitted {
                Ok(_admitted) => {
                    let run =
                        pin!(coordinator.consensus.run_for_peer(&route, key, command, arrival, deadline));
                    tracked.trace.follow(run).await
                }
                Err(failure) => Err(failure),
            };
            tracked.finish(&decision);
            reply.send(decision);
        });
    }

    pub(super) fn file_changes(&self, from: &Sender, request: FileChanges, reply: Reply<FileChanges>) {
        let history = self.history.clone();
        let deadline = self.coordinator.clock.mono() + from.patience().unwrap_or(TIMEOUT_DEFAULT);
        spawn_boxed(async move { reply.send(history.file_here(request, deadline).await) });
    }

    pub(super) fn fence(&self, Fence(number): Fence, reply: Reply<Fence>) {
        let acceptor = self.coordinator.consensus.acceptor.clone();
        spawn_boxed(async move { reply.finish(acceptor.fence(number).await.map_err(PeerRefusal::of_job)) });
    }
}
