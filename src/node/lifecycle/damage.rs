//! Watches a running node for damage that only a start can heal, and looks after the files of `src/node/host/datadir/aside.rs`.
//!
//! Such damage is a lost range of keys that are no records (`src/node/lifecycle/local_loss.rs`), or a lost large value of the node's own
//! state. A node that could not start again, because it has lost its own state and may not set its storage aside,
//! goes on serving what it can.
//!
//! The restart keeps the process id, but reads the configuration file again. Afterwards, anti-entropy delivers what lost hints held, the Merkle
//! trees are rebuilt, and the other replicas are asked about lost request ids.

use std::sync::Arc;
use std::time::Duration;

use super::aside::{addresses, ask};
use super::local_loss;
use super::node::Node;
use crate::node::config::Config;
use crate::node::host::datadir::aside;
use crate::node::host::env::in_background;
use crate::storage::Storage as _;
use crate::storage::disk::DiskStorage;
use crate::types::limits::VALUE_BYTES_MAX;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Returns when the node must stop and start again.
pub async fn watch(config: &Config, node: &Node, storage: &Arc<DiskStorage>) {
    let service = node.service();
    let mut logged = None;
    let mut checked_files = 0;
    loop {
        tend_files(config, node, storage.clone()).await;
        tokio::time::sleep(LOOK_EVERY).await;
        let damaged_files = storage.upkeep().map_or(0, |upkeep| upkeep.damaged_files());
        let has_lost_ranges = !local_loss::ranges(&**storage).is_empty();
        if !has_lost_ranges && damaged_files == checked_files {
            continue;
        }
        let storage = storage.clone();
        let damage = match in_background(move || local_loss::own_state_damage(&*storage)).await {
            Ok(Ok(Some(damage))) => damage,
            Ok(Ok(None)) if has_lost_ranges => return,
            Ok(Ok(None)) => {
                checked_files = damaged_files;
                continue;
            }
            // A start would fail in the same way, for example on a full disk.
            Ok(Err(_)) | Err(_) => continue,
        };
        let obstacle = match ask(config, &service.env, service.maps.current().cluster).await {
            Ok(_) if aside::is_movable(&config.node.data_dir) => return,
            Ok(_) => "its folder is a symbolic link or a mount point".to_owned(),
            Err(obstacle) => obstacle.to_string(),
        };
        if logged.as_ref() != Some(&obstacle) {
            service.coordinator.metrics.scrub.unreadable.inc();
            tracing::error!(
                damage,
                "this node serves what it can, but could not start again, so make a backup now. It keeps its damaged storage, \
                 because {obstacle}"
            );
        }
        logged = Some(obstacle);
    }
}

async fn tend_files(config: &Config, node: &Node, storage: Arc<DiskStorage>) {
    let service = node.service();
    let map = service.maps.current();
    // The first map may have fewer members than the file.
    let peers = (!map.origin().is_first_map).then(|| addresses(&map, config.node.id));
    let metrics = service.coordinator.metrics.clone();
    let dir = config.node.data_dir.clone();
    let needs_room = in_background(move || {
        if let Some(Err(error)) = peers.map(|peers| aside::write_peers(&dir, &peers)) {
            tracing::debug!(%error, "the addresses of the other nodes can't be stored now");
        }
        metrics.scrub.storage_set_aside.set(aside::exists(&dir).into());
        aside::has_files(&dir) && storage.check_room(VALUE_BYTES_MAX as u64).is_err()
    });
    // During the refill the old files could become the last copy.
    if needs_room.await.unwrap_or(false)
        && (!service.maps.refill.is_filling() || ask(config, &service.env, map.cluster).await.is_ok())
    {
        let dir = config.node.data_dir.clone();
        if let Ok(Ok(())) = in_background(move || aside::empty(&dir)).await {
            tracing::warn!("the files in {} were deleted, because the disk is full", aside::ASIDE);
        }
    }
}
