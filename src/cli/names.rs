//! Names that only the cluster knows, for completion: those of keyspaces, nodes, users and keys.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;

use super::client::{Client, Cluster, Kv};
use super::global::{Global, block_on};
use super::output::{CliError, Exit, Op};
use super::request::millis;
use super::user::users;
use crate::proto;

/// How long a person who has pressed Tab waits for the cluster.
const PATIENCE: Duration = Duration::from_millis(500);
/// How many records are read to find keys.
const RECORDS: u64 = 1_000;

/// A kind of names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Names {
    /// The names of the keyspaces.
    Keyspaces,
    /// The names of the nodes. A node without a name has its id here.
    Nodes,
    /// The names of the users.
    Users,
    /// Partition keys of the keyspace: those that are found within the time, among the first records.
    Keys,
}

impl Names {
    /// Asks the cluster. Returns what came in time, and nothing if there was an error.
    pub fn ask(self, global: &Global) -> BTreeSet<String> {
        let global = Global { timeout: Some(global.timeout().min(PATIENCE)), ..global.clone() };
        let mut found = BTreeSet::new();
        // Completion has no place to show an error.
        let _ = block_on(async {
            let client = global.client()?;
            let add = async {
                match self {
                    Names::Keyspaces => found.extend(keyspaces(&client).await?),
                    Names::Nodes => found.extend(nodes(&client).await?),
                    Names::Users => found.extend(users(&client, "").await?.into_iter().map(|user| user.name)),
                    Names::Keys => keys(&global, &client, &mut found).await?,
                }
                Ok(Exit::Done)
            };
            timeout(PATIENCE, add).await.unwrap_or(Ok(Exit::Done))
        });
        found
    }
}

async fn keyspaces(client: &Client) -> Result<Vec<String>, CliError> {
    let ask =
        |mut cluster: Cluster| async move { cluster.list_keyspaces(proto::ListKeyspacesRequest {}).await };
    let list = client.call_cluster(Op::Read, ask).await?;
    Ok(list.keyspaces.into_iter().map(|info| info.name).collect())
}

async fn nodes(client: &Client) -> Result<Vec<String>, CliError> {
    let ask = |mut cluster: Cluster| async move { cluster.layout(proto::LayoutRequest {}).await };
    let layout = client.call_cluster(Op::Read, ask).await?;
    let name = |member: proto::LayoutMember| {
        if member.name.is_empty() { member.node_id } else { member.name }
    };
    Ok(layout.members.into_iter().map(name).collect())
}

async fn keys(global: &Global, client: &Client, found: &mut BTreeSet<String>) -> Result<(), CliError> {
    let request = proto::ScanRequest {
        keyspace: global.keyspace().to_owned(),
        limit: RECORDS,
        timeout_ms: millis(PATIENCE),
        ..Default::default()
    };
    let ask = |mut kv: Kv| {
        let request = request.clone();
        async move { kv.scan(request).await }
    };
    let mut pages = client.call_kv(Op::Read, ask).await?;
    while let Some(page) = pages.message().await.map_err(|status| CliError::from_status(&status, Op::Read))? {
        // A key that is not text can't be typed.
        found.extend(page.entries.into_iter().filter_map(|entry| String::from_utf8(entry.key.into()).ok()));
    }
    Ok(())
}
