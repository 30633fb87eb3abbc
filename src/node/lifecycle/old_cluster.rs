//! Keeps older releases away from a node whose cluster is below the oldest level that this release speaks
//! (rule 4 of `src/ring/release.rs`).

use super::error::StartError;
use crate::node::cluster::maps::Maps;
use crate::node::cluster::upgrades::member_levels;
use crate::node::host::datadir::{DataDir, DataDirError};
use crate::node::peers::links::Links;
use crate::ring::layout::ClusterMap;
use crate::ring::release::ReleaseLevel;
use crate::storage::{Storage, schema};

/// The engine writes files that releases below this level would take for damage.
const ENGINE_LEVEL: ReleaseLevel = ReleaseLevel(7);

/// Makes the releases that can't read today's engine files refuse the directory. Call this before the
/// storage is opened, because that may write such files. A directory of the first level is left alone: it
/// either has no data yet, or uses sled.
pub fn mark_before_opening(dir: &DataDir) -> Result<(), DataDirError> {
    let mark = dir.level_mark();
    if ReleaseLevel::FIRST < mark.level() && mark.level() < ENGINE_LEVEL {
        mark.raise(ENGINE_LEVEL)?;
    }
    Ok(())
}

/// Makes all older releases refuse a directory that has served in such a cluster. Call this before the node
/// stores a record.
pub fn mark_at_start(dir: &DataDir, storage: &dyn Storage, map: &ClusterMap) -> Result<(), StartError> {
    let is_admitted = storage.get(&schema::meta_key(schema::META_ADMITTED))?.is_some();
    if is_admitted && map.needs_full_stop(true) {
        dir.level_mark().raise(ReleaseLevel::NEWEST)?;
        tracing::warn!(
            level = %map.level,
            "the format level of this cluster is too low for a rolling upgrade, so this node links only to nodes \
             of its own release: stop all others, and start them with this release. See docs/upgrading.md"
        );
    }
    Ok(())
}

/// Does the same for a new directory, or fails if it has a link to an older release. Its node has made that
/// link before it knew the level of the cluster.
pub async fn check_admission(maps: &Maps, links: &Links) -> Result<(), StartError> {
    let map = maps.current();
    if !map.needs_full_stop(true) {
        return Ok(());
    }
    for member in member_levels(maps.me, links, &map) {
        if member.is_connected && member.level < Some(ReleaseLevel::NEWEST) {
            return Err(StartError::OldCluster { level: map.level, older: map.name_of(member.node) });
        }
    }
    Ok(maps.env.raise_level(ReleaseLevel::NEWEST).await?)
}
