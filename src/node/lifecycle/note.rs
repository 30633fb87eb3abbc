//! Keeps one of the first nodes from founding a second cluster after it has lost its disk.
//!
//! Its configuration is the same as on the first day. So before the node serves, it notes the id of its cluster in
//! `bootstrap.note_file`, outside the data directory. A later start treats the note as `bootstrap.cluster_id` (rule 8
//! of `src/ring/founding.rs`).
//!
//! A node that can't write the file founds a cluster only on request (rule 9). `quoral init` leaves that request in the
//! data directory, so it is lost with the disk. A node that listens for peers on loopback needs no request, because no
//! other machine can have the data of its cluster.
//!
//! Each line of the file has a node's id and its cluster's id, because variables can start several nodes with one
//! configuration file. The last line of a node counts.
//!
//! Caveat: the note does not help if it is lost together with the data.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use crate::node::config::Config;
use crate::node::host::datadir::{DataDir, request};
use crate::node::peers::links::Links;
use crate::types::ids::{ClusterId, NodeId};

/// How often a waiting node looks for the request of `quoral init`.
const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// The note file of a node that could found a cluster.
fn path_of(config: &Config) -> Option<&Path> {
    if config.bootstrap.nodes.is_empty() { None } else { config.bootstrap.note_file.as_deref() }
}

fn read(path: &Path, node: NodeId) -> Option<ClusterId> {
    let start = format!("{node} ");
    let bytes = fs::read(path).ok()?;
    String::from_utf8_lossy(&bytes).lines().rev().find_map(|line| line.strip_prefix(&start)?.parse().ok())
}

fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).append(true).create(true).open(path)
}

/// The configuration with what the note says, or with what follows if there can be none.
pub fn applied(mut config: Config) -> Config {
    let Some(path) = path_of(&config).map(Path::to_path_buf) else { return config };
    let found = DataDir::read_identity(&config.node.data_dir).ok().map(|identity| identity.cluster_id);
    let (note, dir) = (path.display(), config.node.data_dir.display());
    let bootstrap = &mut config.bootstrap;
    if bootstrap.cluster_id.is_some() {
        return config;
    }
    // An operator may have given the node the data of another cluster on purpose.
    let noted = read(&path, config.node.id).filter(|noted| found.is_none_or(|found| found == *noted));
    if let Some(cluster) = noted {
        bootstrap.cluster_id = Some(cluster);
        if found.is_none() {
            tracing::warn!(
                "this node has no data, but has served in cluster {cluster}, so it waits until you start the \
                 other nodes. To found a new cluster instead, stop this node, and delete {note} and {dir}"
            );
        }
    } else if let Err(error) = open(&path) {
        let is_local = config.listen.peer.ip().to_canonical().is_loopback();
        bootstrap.needs_request = !is_local && !bootstrap.new_cluster;
        if bootstrap.needs_request && found.is_none() {
            tracing::warn!(
                "this node can't note its cluster in {note}: {error}. So it founds a new one only after: quoral init {dir}"
            );
        }
    }
    config
}

/// Tells the founder when `quoral init` has asked for a new cluster. Never returns.
pub async fn pass_request_on<T>(config: &Config, links: &Links) -> T {
    if config.bootstrap.needs_request {
        while !request::exists(&config.node.data_dir) {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        links.founder().requested();
    }
    std::future::pending().await
}

/// Notes the cluster of a node that is about to serve. A full or read-only system disk must not keep it from serving.
pub fn keep(config: &Config, cluster: ClusterId) {
    if let Err(error) = request::remove(&config.node.data_dir) {
        tracing::warn!(%error, "the request of `quoral init` can't be removed from node.data_dir");
    }
    let Some(path) = path_of(config).filter(|path| read(path, config.node.id) != Some(cluster)) else {
        return;
    };
    // A later start can't open the file either, and then waits for a request.
    let Ok(file) = open(path) else { return };
    if let Err(error) = append(file, path, config.node.id, cluster) {
        tracing::warn!(%error, "{} can't be written, so this node could found a second cluster", path.display());
    }
}

fn append(mut file: File, path: &Path, node: NodeId, cluster: ClusterId) -> io::Result<()> {
    // The first line break ends whatever a crash has left.
    file.write_all(format!("\n# This node has served in this cluster.\n{node} {cluster}\n").as_bytes())?;
    file.sync_all()?;
    path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}
