//! Who may read a history, also after its keyspace was dropped and its name was given to another.

use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::histories_client::HistoriesClient;
use quoral::proto::users_client::UsersClient;
use quoral::proto::{self, HistoryPosition};
use quoral::ring::access::{Access, Right, Scope, Token};
use quoral::ring::layout::ClusterMap;
use quoral::security::login::Mode;
use quoral::types::time::WallMs;
use tonic::{Code, Status};

use crate::cas::client::KEYSPACE;
use crate::cas::stage::setup;
use crate::cluster::{Cluster, Setup};
use crate::index::channel;
use crate::rights::{by, secret};

/// The ids of the tokens.
const ADMIN: u8 = 1;
const OF_ALL_KEYSPACES: u8 = 2;
const OF_KEYSPACE: u8 = 3;
const OF_PREFIX: u8 = 4;
const WRITER: u8 = 5;
const OF_NEXT_KEYSPACE: u8 = 6;

fn users(map: &ClusterMap) -> Access {
    let own = map.keyspace(KEYSPACE).map(|keyspace| keyspace.id);
    let scope = |keyspace, prefix: &'static str| Scope { keyspace, prefix: prefix.into() };
    let rights = [
        (ADMIN, Right::Admin),
        (OF_ALL_KEYSPACES, Right::Read(scope(None, ""))),
        (OF_KEYSPACE, Right::Read(scope(own, ""))),
        (OF_PREFIX, Right::Read(scope(own, "eu/"))),
        (WRITER, Right::Write(scope(own, ""))),
        (OF_NEXT_KEYSPACE, Right::Scripts),
    ];
    let mut access = Access::default();
    for (id, right) in rights {
        let user = format!("user{id}");
        let token = Token { id: secret(id).id, user: user.clone(), created: WallMs(0), expires: None };
        access.tokens.insert(secret(id).hash(), token);
        access.users.insert(user, [right].into());
    }
    access
}

fn code<T>(result: Result<T, Status>) -> Code {
    result.map_or_else(|status| status.code(), |_| Code::Ok)
}

/// Checks each call of each user. A key in the request, and a position that another user was given, grant nothing.
async fn assert_readers(from: HistoryPosition, allowed: &[u8]) {
    let mut client = HistoriesClient::new(channel(0));
    let shards = Some(proto::HistoryShards { log: from.log, key: "eu/1".into(), ..Default::default() });
    for token in ADMIN..=OF_NEXT_KEYSPACE {
        let read = proto::ReadHistoryRequest { from: Some(from), key: "eu/1".into(), ..Default::default() };
        let seek = proto::SeekHistoryRequest { shards: shards.clone(), ..Default::default() };
        let drain = proto::DrainHistoryRequest { shards: shards.clone(), timeout_ms: 10_000 };
        let codes = [
            code(client.read_history(by(token, read)).await),
            code(client.seek_history(by(token, seek)).await),
            code(client.drain_history(by(token, drain)).await),
        ];
        let expected = if allowed.contains(&token) { Code::Ok } else { Code::PermissionDenied };
        assert_eq!(codes, [expected; 3], "token {token}");
    }
    let read = proto::ReadHistoryRequest { from: Some(from), ..Default::default() };
    assert_eq!(code(client.read_history(read).await), Code::Unauthenticated);
}

async fn read_before_and_after_a_drop() {
    let mut cluster = ClusterClient::new(channel(0));
    let mut histories = HistoriesClient::new(channel(0));
    let name = || KEYSPACE.to_owned();
    let update = proto::UpdateKeyspaceRequest { name: name(), history: Some(true), ..Default::default() };
    cluster.update_keyspace(by(ADMIN, update)).await.unwrap();
    let shards = Some(proto::HistoryShards { keyspace: name(), ..Default::default() });
    let seek = proto::SeekHistoryRequest { shards, ..Default::default() };
    let from = histories.seek_history(by(ADMIN, seek)).await.unwrap().into_inner().positions[0];
    assert_readers(from, &[ADMIN, OF_ALL_KEYSPACES, OF_KEYSPACE]).await;

    let keep = proto::KeepHistoryRequest { window_ms: 7_200_000 };
    assert_eq!(code(histories.keep_history(by(OF_ALL_KEYSPACES, keep)).await), Code::PermissionDenied);
    histories.keep_history(by(ADMIN, keep)).await.unwrap();
    let list = proto::ListHistoriesRequest {};
    assert_eq!(code(histories.list_histories(by(OF_ALL_KEYSPACES, list)).await), Code::PermissionDenied);
    assert_eq!(
        histories.list_histories(by(ADMIN, list)).await.unwrap().into_inner().window_ms,
        keep.window_ms
    );

    cluster
        .drop_keyspace(by(ADMIN, proto::DropKeyspaceRequest { name: name(), ..Default::default() }))
        .await
        .unwrap();
    let create = proto::CreateKeyspaceRequest { name: name(), conflicts: "cas".into(), ..Default::default() };
    cluster.create_keyspace(by(ADMIN, create)).await.unwrap();
    let right = proto::UserRight { right: "read".into(), keyspace: name(), ..Default::default() };
    let grant = proto::RightsRequest { name: format!("user{OF_NEXT_KEYSPACE}"), rights: vec![right] };
    UsersClient::new(channel(0)).grant_rights(by(ADMIN, grant)).await.unwrap();
    assert_readers(from, &[ADMIN, OF_ALL_KEYSPACES]).await;
}

#[test]
fn a_history_needs_the_right_for_all_keys_and_after_a_drop_that_for_all_keyspaces() {
    apart!();
    let mut cluster = Cluster::with_access(Setup { mode: Mode::Required, ..setup(1, 3, 3) }, users);
    cluster.until_ready(10_000);
    cluster.client("reader", read_before_and_after_a_drop());
    cluster.run_clients();
}
