//! The arguments that say what is inspected and where, and the questions to the cluster.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use clap::Args;

use crate::cli::client::Cluster;
use crate::cli::global::{Global, block_on};
use crate::cli::output::{CliError, Exit, Op};
use crate::proto;
use crate::types::error::Invalid;
use crate::types::key::Key;

/// The option that selects a data directory instead of the cluster.
#[derive(Debug, Args)]
pub struct Where {
    /// Read this data directory of a stopped node; don't ask the cluster.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

/// The arguments that name a key.
#[derive(Debug, Args)]
pub struct KeyArgs {
    /// Partition key.
    #[arg(allow_negative_numbers = true)]
    key: OsString,
    /// Sort key.
    #[arg(long, value_name = "SORT", allow_negative_numbers = true)]
    sort: Option<OsString>,
}

impl KeyArgs {
    /// The key that the arguments name. Returns an error if it is not valid.
    pub fn key(self) -> Result<Key, Invalid> {
        Key::new(self.key.into_vec(), self.sort.map(OsStringExt::into_vec).unwrap_or_default())
    }
}

/// Asks a node of the cluster for the layout.
pub async fn ask_layout(global: &Global) -> Result<proto::LayoutResponse, CliError> {
    let client = global.client()?;
    let ask = |mut cluster: Cluster| async move { cluster.layout(proto::LayoutRequest {}).await };
    let layout = client.call_cluster(Op::Read, ask).await?;
    // A user without the right `monitor` gets only the ids of the members. The request for the status then names that right.
    if layout.members.iter().all(|member| member.zone.is_empty()) {
        crate::cli::status::ask(&client).await?;
    }
    Ok(layout)
}

/// Runs a request to the cluster, and waits for the answer.
pub fn blocking<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let mut answer = None;
    block_on(async {
        answer = Some(work.await?);
        Ok(Exit::Done)
    })?;
    answer.ok_or_else(|| CliError::error("no answer"))
}

/// The member of a layout with this node id.
pub fn member<'a>(layout: &'a proto::LayoutResponse, id: &str) -> Option<&'a proto::LayoutMember> {
    layout.members.iter().find(|member| member.node_id == id)
}
