//! The calls that the verbs of `cluster` share.

use std::time::Duration;

use crate::cli::client::{Client, Cluster};
use crate::cli::output::{CliError, Op};
use crate::proto::{self, change_nodes_request::Change};

/// How often `cluster commit` looks whether the change is complete.
pub const EVERY: Duration = Duration::from_millis(500);
/// How many times in a row the nodes may be unreachable until `cluster commit` gives up.
pub const FAILURES: u32 = 20;

pub async fn plan(client: &Client) -> Result<proto::PlanResponse, CliError> {
    let ask = |mut cluster: Cluster| async move { cluster.plan(proto::PlanRequest {}).await };
    client.call_cluster(Op::Read, ask).await
}

/// Asks for a change. It may be sent again, because making it twice does the same as making it once.
pub async fn make(
    client: &Client,
    change: Change,
    if_version: Option<u64>,
) -> Result<proto::PlanResponse, CliError> {
    let request = proto::ChangeNodesRequest { if_version, change: Some(change) };
    let ask = |mut cluster: Cluster| {
        let request = request.clone();
        async move { cluster.change_nodes(request).await }
    };
    client.call_cluster(Op::NamedWrite, ask).await
}

/// What a change of the nodes can alter: the members, and how many replicas each keyspace has.
pub struct Altered {
    members: Vec<proto::LayoutMember>,
    pub keyspaces: Vec<proto::KeyspaceInfo>,
}

impl Altered {
    pub fn member(&self, node: &str) -> Option<&proto::LayoutMember> {
        self.members.iter().find(|member| member.node_id == node)
    }

    /// Whether something in the plan is not as it was staged, although the change is over. Then the change was aborted,
    /// maybe so quickly that no answer has said so.
    pub fn lacks(&self, staged: &[proto::StagedChange]) -> bool {
        staged.iter().any(|staged| {
            let member = self.member(&staged.node_id);
            match &*staged.change {
                "join" => member.is_none(),
                "leave" | "remove" | "replace" => member.is_some(),
                "weight" => member.is_some_and(|member| member.weight.to_string() != staged.detail),
                "zone" => member.is_some_and(|member| member.zone != staged.detail),
                // The detail begins with the number of replicas: "4, r = 3, w = 3".
                "replicas" => self.keyspaces.iter().any(|keyspace| {
                    keyspace.name == staged.name
                        && staged.detail.split(',').next() != Some(&keyspace.n.to_string())
                }),
                _ => false,
            }
        })
    }
}

/// Reads the members and keyspaces in the cluster map with this version, or in a later one.
pub async fn altered(client: &Client, version: u64) -> Result<Altered, CliError> {
    for _ in 0..FAILURES {
        let layout = |mut cluster: Cluster| async move { cluster.layout(proto::LayoutRequest {}).await };
        let keyspaces = |mut cluster: Cluster| async move {
            cluster.list_keyspaces(proto::ListKeyspacesRequest {}).await
        };
        let layout = client.call_cluster(Op::Read, layout).await?;
        let keyspaces = client.call_cluster(Op::Read, keyspaces).await?;
        if layout.map_version >= version && keyspaces.map_version >= version {
            return Ok(Altered { members: layout.members, keyspaces: keyspaces.keyspaces });
        }
        tokio::time::sleep(EVERY).await;
    }
    Err(CliError::error(
        "the change is over, but the node that answers does not know its end: see `quoral status`",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_left_things_as_they_were_was_aborted() {
        let member = |id: &str| proto::LayoutMember {
            node_id: id.into(),
            zone: "z1".into(),
            weight: 2,
            ..Default::default()
        };
        let carts = proto::KeyspaceInfo { name: "carts".into(), n: 3, ..Default::default() };
        let altered = Altered { members: vec![member("a1"), member("a2")], keyspaces: vec![carts] };
        let cases = [
            ("join", "a1", "host:7401", false),
            ("join", "a3", "host:7401", true),
            ("leave", "a2", "", true),
            ("remove", "a3", "", false),
            ("replace", "a1", "n4", true),
            ("weight", "a1", "2", false),
            ("weight", "a1", "3", true),
            ("zone", "a1", "z1", false),
            ("zone", "a1", "z2", true),
            ("replicas", "", "3, r = 2, w = 2", false),
            ("replicas", "", "4, r = 3, w = 3", true),
        ];
        for (change, node, detail, is_aborted) in cases {
            let staged = proto::StagedChange {
                node_id: node.into(),
                name: "carts".into(),
                change: change.into(),
                detail: detail.into(),
            };
            assert_eq!(altered.lacks(&[staged]), is_aborted, "{change} {node} {detail}");
        }
    }
}
