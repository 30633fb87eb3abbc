//! Remembers the mark of each keyspace's last backup, for `status` and the metrics.
//!
//! Each node stores what it has heard. The cluster map is no place for this: it would change every minute, and need a majority.
//! A node that was away catches up at the next backup or `status`.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::maps::Maps;
use crate::node::peers::links::Links;
use crate::rpc::messages::feed::BackupMarks;
use crate::storage::{Batch, StorageError, schema};
use crate::telemetry::metrics::Metrics;
use crate::types::error::Cause;
use crate::types::time::WallMs;

const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The marks that one node knows.
pub struct LastBackups {
    maps: Arc<Maps>,
    links: Arc<Links>,
    marks: Mutex<BackupMarks>,
    /// Held while the marks are stored. Otherwise older ones could be written last.
    storing: tokio::sync::Mutex<()>,
}

impl LastBackups {
    /// Damaged marks are forgotten, because the other nodes have them too.
    pub fn load(
        maps: &Arc<Maps>,
        links: &Arc<Links>,
        metrics: &Metrics,
    ) -> Result<LastBackups, StorageError> {
        let key = schema::meta_key(schema::META_BACKUPS);
        let stored = maps.committer.storage().get(&key)?;
        let marks = stored.and_then(|value| postcard::from_bytes(schema::open(&key, &value).ok()?).ok());
        let backups = LastBackups {
            maps: maps.clone(),
            links: links.clone(),
            marks: Mutex::new(marks.unwrap_or_default()),
            storing: tokio::sync::Mutex::default(),
        };
        // A scrape may come before the first report.
        backups.show(metrics);
        Ok(backups)
    }

    /// Keeps the newer mark of each keyspace, and returns all.
    pub async fn merge(&self, heard: BackupMarks) -> Result<BackupMarks, Cause> {
        let map = self.maps.current();
        // A mark in the future would hide that backups have stopped.
        let now = self.maps.env.clock.wall();
        let (before, after) = {
            let mut marks = self.marks.lock();
            let before = marks.clone();
            for (keyspace, mark) in heard.0 {
                let known = marks.0.entry(keyspace).or_insert(mark);
                *known = mark.max(*known).min(now);
            }
            marks.0.retain(|keyspace, _| map.keyspace_by_id(*keyspace).is_some_and(|known| !known.is_kept()));
            (before, marks.clone())
        };
        if after != before {
            let _turn = self.storing.lock().await;
            let newest = self.marks.lock().clone();
            let key = schema::meta_key(schema::META_BACKUPS);
            let mut batch = Batch::new();
            batch.put(
                key.clone(),
                schema::seal(&key, &postcard::to_stdvec(&newest).expect("a Vec takes any marks")),
            );
            self.maps.committer.write(batch).await?;
        }
        Ok(after)
    }

    /// Makes the marks of all nodes that answer at least as new as those here, and takes theirs.
    pub async fn exchange(&self) {
        let map = self.maps.current();
        let own = self.marks.lock().clone();
        let others = map.layout.members.iter().filter(|member| member.id != self.maps.me);
        let asked: Vec<_> =
            others.map(|member| self.links.ask(member.id, own.clone(), ANSWER_WITHIN)).collect();
        for answer in asked {
            if let Ok(heard) = answer.await {
                // They count in memory, even if the disk hangs or is full.
                let _ = tokio::time::timeout(ANSWER_WITHIN, self.merge(heard)).await;
            }
        }
    }

    /// Leaves out keyspaces that were dropped.
    pub fn by_name(&self) -> Vec<(String, WallMs)> {
        let map = self.maps.current();
        self.marks
            .lock()
            .0
            .iter()
            .filter_map(|(id, mark)| {
                Some((map.keyspace_by_id(*id).filter(|known| !known.is_kept())?.name.clone(), *mark))
            })
            .collect()
    }

    /// Sets the metric to the ages at this moment.
    pub fn show(&self, metrics: &Metrics) {
        let now = self.maps.env.clock.wall();
        let age = |mark: WallMs| Duration::from_millis(now.0.saturating_sub(mark.0));
        let ages = self.by_name().into_iter().map(|(keyspace, mark)| (keyspace, age(mark)));
        metrics.keyspaces.set_backup_ages(ages.collect());
    }
}
