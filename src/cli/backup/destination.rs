//! The keyspace that a restore fills: whether it may be used, and how it is closed and opened (rule 12).
//!
//! A restore first closes all its keyspaces, and then fills and opens them in the same order. So the cluster map alone shows how
//! far a stopped restore has come: an open keyspace before a closed one is finished.
//!
//! The keyspace `default` can't be dropped, so it is filled in place. Without `--replace-default` it must have no values, and no
//! tombstone of a key that is in the backup. It keeps its rights, and its audit setting if that logs more than the backup's. If it
//! loses its feed or an index, the command says so.

use std::collections::BTreeSet;

use super::cluster::Cluster;
use super::fill::Source;
use crate::backup::last_events::key_hash;
use crate::backup::manifest::{Saved, Settings};
use crate::cli::columns::count;
use crate::cli::mirrored;
use crate::cli::output::{CliError, Exit, note};
use crate::dynamodb::table::Table;
use crate::proto::{CreateKeyspaceRequest, KeyspaceInfo, UpdateKeyspaceRequest};
use crate::ring::layout::DEFAULT_KEYSPACE;
use crate::text::escape::excerpt;
use crate::types::policy::Conflicts;
use crate::types::time::WallMs;

/// `default` is closed under this name until it is known to be empty. A restore that is stopped before that must check it again.
const UNCHECKED: &str = "not-known-to-be-empty";
/// Follows the name of a restore until it has emptied `default`. The keys may be there or gone, so no other restore opens it.
const EMPTYING: &str = "-emptying";
/// A `default` with more tombstones does not count as empty, because their keys are held in memory.
const TOMBSTONES_MAX: usize = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Missing,
    /// `default` always exists, so it is filled in place if it is empty.
    Default,
    /// `default` is emptied first, because the operator has asked for that.
    Replaced,
    Begun,
    Finished,
}

pub struct Destination {
    pub saved: Saved,
    pub name: String,
    /// The name of this restore in the cluster map.
    pub restoring: String,
    /// The keyspace of this name when the command began.
    pub existing: Option<KeyspaceInfo>,
    pub settings: Settings,
    pub state: State,
    /// Set if it gets its state of this time, and not that of a backup.
    pub exact: Option<WallMs>,
}

impl Destination {
    /// It gets all writes before this time.
    pub fn mark(&self) -> WallMs {
        self.exact.unwrap_or(self.saved.mark_ms)
    }

    fn taken(&self, problem: &str) -> CliError {
        let in_place = if self.name == DEFAULT_KEYSPACE && self.settings.conflicts == Conflicts::Lww {
            ", and --replace-default deletes its keys first"
        } else {
            ""
        };
        let text = format!(
            "keyspace {:?} {problem}. A restore does not overwrite data: `--keyspace {} --as NAME` restores it under another name{in_place}",
            self.name, self.saved.name
        );
        CliError { code: "ALREADY_EXISTS", ..CliError::new(Exit::Conflict, text) }
    }

    fn other_policy(&self, info: &KeyspaceInfo) -> CliError {
        let text = format!(
            "keyspace {:?} keeps its policy {}, but the backup has {}: `--keyspace {} --as NAME` restores it under another name",
            self.name, info.conflicts, self.settings.conflicts, self.saved.name
        );
        CliError { code: "ALREADY_EXISTS", ..CliError::new(Exit::Conflict, text) }
    }

    /// Finds the state, and the settings that the cluster allows. It changes nothing there.
    pub fn fit(
        &mut self,
        members: u32,
        is_before_a_closed_one: bool,
        replaces_default: bool,
    ) -> Result<(), CliError> {
        let Some(info) = &self.existing else {
            self.settings = self.settings.for_cluster_of(members);
            return Ok(());
        };
        let is_like_default =
            info.name == DEFAULT_KEYSPACE && info.conflicts == self.settings.conflicts.to_string();
        self.state =
            match info.restoring.as_str() {
                name if name == self.restoring => State::Begun,
                "" if is_before_a_closed_one => State::Finished,
                _ if is_like_default && replaces_default => State::Replaced,
                "" | UNCHECKED if is_like_default => State::Default,
                _ if info.name == DEFAULT_KEYSPACE && !is_like_default => return Err(self.other_policy(info)),
                "" => return Err(self.taken(&format!("exists, with the policy {}", info.conflicts))),
                _ => return Err(self.taken(
                    "is closed for another restore, which resumes if you run its command again without --at",
                )),
            };
        if info.n != self.settings.n {
            self.settings = Settings { n: info.n, r: info.r, w: info.w, ..self.settings.clone() };
        }
        // A restore must not end an audit that was switched on since the backup.
        if info.audit == "all" || (info.audit == "writes" && self.settings.audit == "off") {
            self.settings.audit.clone_from(&info.audit);
        }
        Ok(())
    }

    /// The error has the exit code `Conflict` if the restore would overwrite data that it was not told to, or would end a mirroring.
    pub async fn check_usable(&self, cluster: &Cluster, source: &Source) -> Result<(), CliError> {
        match self.state {
            State::Missing | State::Begun | State::Finished => return Ok(()),
            State::Default => self.check_empty(cluster, source).await?,
            State::Replaced => {}
        }
        if let Some(info) = &self.existing
            && let Some(objection) = mirrored::objection(&cluster.client, info).await?
        {
            let name = &self.saved.name;
            let text =
                format!("{objection}. Or restore it under another name, with `--keyspace {name} --as NAME`");
            return Err(CliError::new(Exit::Conflict, text));
        }
        Ok(())
    }

    /// Prints a note if the restore will remove the feed or an index of `default`, because the backup lacks it.
    async fn note_losses(&self, cluster: &Cluster) -> Result<(), CliError> {
        let name = &self.name;
        if self.existing.as_ref().is_some_and(|info| info.feed) && !self.settings.feed {
            note(format!(
                "restore: {name} loses its feed, because the backup has none; `quoral keyspace update {name} --feed` switches it on again"
            ));
        }
        if self.state == State::Replaced {
            for index in cluster.indexes(name).await? {
                if !self.settings.indexes.contains(&index) {
                    note(format!(
                        "restore: {name} loses its index {:?}, because the backup lacks it",
                        index.name
                    ));
                }
            }
        }
        Ok(())
    }

    /// The error has the exit code `Conflict` if the keyspace has a value, or a tombstone that could hide one of the backup.
    async fn check_empty(&self, cluster: &Cluster, source: &Source) -> Result<(), CliError> {
        let mut deleted = BTreeSet::new();
        let scan = cluster.scan(&self.name, cluster.now(), |change, values| {
            deleted.insert(key_hash(&change.key, &change.sort));
            if values.is_empty() && deleted.len() <= TOMBSTONES_MAX {
                Ok(())
            } else {
                Err(self.taken("is not empty"))
            }
        });
        scan.await?;
        if deleted.is_empty() {
            return Ok(());
        }
        let replay = source.replay(cluster.now(), async |event| {
            if !deleted.contains(&key_hash(event.key, event.sort)) {
                return Ok(());
            }
            Err(self.taken(&format!(
                "still has the tombstone of key \"{}\", which would hide the restored value until it is purged (repair.tombstone_grace_ms)",
                excerpt(event.key)
            )))
        });
        replay.await.map(drop)
    }

    fn closed_for(&self, restoring: &str) -> UpdateKeyspaceRequest {
        UpdateKeyspaceRequest {
            name: self.name.clone(),
            restoring: Some(restoring.into()),
            ..Default::default()
        }
    }

    /// Opens a `default` that a stopped restore had closed before it knew whether it was empty.
    pub async fn give_back(&self, cluster: &Cluster) -> Result<(), CliError> {
        if cluster.keyspaces().await?.iter().any(|info| info.name == self.name && info.restoring == UNCHECKED)
        {
            cluster.update(&self.closed_for("")).await?;
        }
        Ok(())
    }

    /// The drop of a closed `default` puts an empty one in its place, which is closed too.
    async fn empty(&self, cluster: &Cluster) -> Result<(), CliError> {
        cluster.update(&self.closed_for(&format!("{}{EMPTYING}", self.restoring))).await?;
        cluster.drop_keyspace(&self.name).await
    }

    pub async fn close(&self, cluster: &Cluster, source: &Source) -> Result<(), CliError> {
        let Settings { conflicts, n, n_grows, r, w, sloppy, ttl_ms, .. } = self.settings;
        let name = self.name.clone();
        let before = self.saved.settings.n;
        match self.state {
            State::Begun | State::Finished => Ok(()),
            State::Missing => {
                if n != before {
                    let why = if n < before {
                        format!("the cluster has {}", count(n.into(), "node", "nodes"))
                    } else {
                        "the backup is of a smaller cluster".into()
                    };
                    note(format!("restore: {name} gets n = {n} instead of {before}, because {why}"));
                }
                // The node takes each number that it gets for a choice, which would not grow.
                let [n, r, w] = if n_grows { [0; 3] } else { [n, r, w] };
                if n == 1 && self.settings.table.is_none() {
                    note(format!(
                        "restore: {name} has one replica, as in the backup; `quoral cluster replicas {name} 3` raises that"
                    ));
                }
                let restoring = self.restoring.clone();
                cluster
                    .create(&CreateKeyspaceRequest {
                        name,
                        conflicts: conflicts.to_string(),
                        n,
                        r,
                        w,
                        sloppy,
                        ttl_ms,
                        feed: false,
                        restoring,
                        table: self.settings.table.as_ref().map(Table::to_json).unwrap_or_default(),
                        ..Default::default()
                    })
                    .await
            }
            State::Default | State::Replaced => {
                if n != before {
                    note(format!("restore: {name} keeps n = {n}, where the backup has {before}"));
                }
                self.note_losses(cluster).await?;
                if self.state == State::Replaced {
                    self.empty(cluster).await?;
                } else {
                    cluster.update(&self.closed_for(UNCHECKED)).await?;
                    // A client may have written since the first check.
                    if let Err(error) = self.check_empty(cluster, source).await {
                        return self.give_back(cluster).await.and(Err(error));
                    }
                }
                // Imports must reach the `w` replicas on which later reads rely.
                cluster
                    .update(&UpdateKeyspaceRequest {
                        r: Some(r),
                        w: Some(w),
                        feed: Some(false),
                        ..self.closed_for(&self.restoring)
                    })
                    .await
            }
        }
    }

    /// The id of the keyspace that is closed for this restore.
    pub async fn closed_id(&self, cluster: &Cluster) -> Result<Option<u32>, CliError> {
        let is_ours = |info: &&KeyspaceInfo| info.name == self.name && info.restoring == self.restoring;
        Ok(cluster.keyspaces().await?.iter().find(is_ours).map(|info| info.id))
    }

    /// `filled` is the [`Self::closed_id`] from before the imports. The feed begins only now, so that they make no entries in the journals.
    pub async fn open(&self, cluster: &Cluster, filled: Option<u32>) -> Result<(), CliError> {
        let Settings { sloppy, ttl_ms, feed, ref audit, .. } = self.settings;
        let request = UpdateKeyspaceRequest {
            sloppy: Some(sloppy),
            ttl_ms: Some(ttl_ms),
            feed: Some(feed),
            audit: Some(audit.clone()),
            completed_id: filled,
            ..self.closed_for("")
        };
        cluster.update(&request).await
    }
}
