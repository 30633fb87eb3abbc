//! Remembers the marks that mirrors have confirmed, for the purge of tombstones, `status` and the metrics.
//!
//! They are only in memory, because they change every second. A node that has just started purges nothing until it hears them again.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::maps::Maps;
use crate::api::feed::{Marks, SiteStatus};
use crate::node::peers::links::Links;
use crate::rpc::messages::feed::SiteMarks;
use crate::tombstone::probation::Mirrored;
use crate::types::ids::KeyspaceId;
use crate::types::time::{WallMs, millis};

const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The marks that one node knows.
pub struct KnownMarks {
    maps: Arc<Maps>,
    links: Arc<Links>,
    skew: Duration,
    marks: Mutex<SiteMarks>,
    /// Held while confirmed marks are sent to the other nodes.
    telling: tokio::sync::Mutex<()>,
}

impl KnownMarks {
    /// `skew` is the allowed difference between the clocks of this cluster's nodes.
    pub fn new(maps: &Arc<Maps>, links: &Arc<Links>, skew: Duration) -> KnownMarks {
        KnownMarks {
            maps: maps.clone(),
            links: links.clone(),
            skew,
            marks: Mutex::default(),
            telling: Default::default(),
        }
    }

    /// Keeps the newer marks of each link, and returns all.
    pub fn merge(&self, heard: SiteMarks) -> SiteMarks {
        let map = self.maps.current();
        // A mark in the future comes from a clock that has jumped. It would cover tombstones that the other site never got.
        let latest = WallMs(self.maps.env.clock.wall().0.saturating_add(millis(self.skew)));
        let mut marks = self.marks.lock();
        for (link, new) in heard.0 {
            let sent = new.sent.filter(|mark| *mark <= latest);
            marks.0.entry(link).or_default().merge(Marks { sent, ..new });
        }
        marks.0.retain(|link, _| map.modes.sites.values().any(|sites| sites.contains_key(link)));
        marks.0.values_mut().for_each(|known| _ = known.sent.take_if(|mark| *mark > latest));
        marks.clone()
    }

    /// Sends this node's marks to all other members, and merges the marks in their answers.
    pub async fn exchange(&self) {
        let map = self.maps.current();
        let own = self.merge(SiteMarks::default());
        let others = map
            .layout
            .members
            .iter()
            .filter(|member| member.id != self.maps.me && !map.modes.sites.is_empty());
        let asked: Vec<_> =
            others.map(|member| self.links.ask(member.id, own.clone(), ANSWER_WITHIN)).collect();
        for answer in asked {
            self.merge(answer.await.unwrap_or_default());
        }
    }

    /// Like [`KnownMarks::exchange`], but skipped while the last call still runs. One exchange carries the marks of all keyspaces.
    pub async fn pass_on(&self) {
        if let Ok(_turn) = self.telling.try_lock() {
            self.exchange().await;
        }
    }

    /// The time up to which all other sites have the writes of this keyspace.
    pub fn mirrored(&self, keyspace: KeyspaceId) -> Mirrored {
        let map = self.maps.current();
        let Some(sites) = map.modes.sites.get(&keyspace) else { return Mirrored::default() };
        let marks = self.merge(SiteMarks::default());
        let least = sites.keys().map(|link| marks.0.get(link).and_then(|marks| marks.sent)).min().flatten();
        Mirrored {
            links: sites.keys().copied().collect(),
            mark: Some(least.unwrap_or_default()),
            skew: self.skew,
        }
    }

    /// All sites of all keyspaces.
    pub fn all(&self) -> Vec<SiteStatus> {
        let map = self.maps.current();
        let marks = self.merge(SiteMarks::default());
        let mut all = Vec::new();
        for keyspace in &map.keyspaces {
            for (link, site) in map.modes.sites.get(&keyspace.id).into_iter().flatten() {
                let marks = marks.0.get(link).copied().unwrap_or_default();
                all.push(SiteStatus {
                    keyspace: keyspace.name.clone(),
                    link: *link,
                    site: site.clone(),
                    marks,
                });
            }
        }
        all
    }
}
