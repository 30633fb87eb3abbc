//! Finds out whether a restore would end the mirroring of a keyspace.
//!
//! The nodes refuse to drop a keyspace that has other sites, unless it is closed. A restore closes its keyspace
//! first, so it must ask before it begins.

use super::client::Client;
use super::output::{CliError, Op};
use crate::proto::{KeyspaceInfo, StatusRequest};
use crate::ring::sites::unlink_first;

/// Why the keyspace may not be replaced, and what the operator can do. `None` if it has no other sites.
pub async fn objection(client: &Client, keyspace: &KeyspaceInfo) -> Result<Option<String>, CliError> {
    // A keyspace without a feed can't have sites. This saves the status call, which is slow because it asks all nodes.
    if !keyspace.feed {
        return Ok(None);
    }
    let name = &keyspace.name;
    // The status hides the sites from a caller who lacks the right to see them. That does not defeat this check,
    // because such a caller may not close a keyspace either.
    let status =
        client.call_cluster(Op::Read, |mut node| async move { node.status(StatusRequest {}).await }).await?;
    let sites = status.sites.iter().filter(|site| site.keyspace == *name);
    let names: Vec<&str> = sites.map(|site| site.name.as_str()).collect();
    if names.is_empty() {
        return Ok(None);
    }
    Ok(Some(format!("keyspace {}", unlink_first(name, names.into_iter()))))
}
