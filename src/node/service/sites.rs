//! Serves mirrors, and the commands that add and remove sites (`src/feed/mirror.rs`).

use std::time::Duration;

use super::clients::NodeService;
use crate::api::feed::{Marks, SiteImport};
use crate::api::guard::{AsAdmin, AsMirror};
use crate::api::valid::Valid;
use crate::api::{ChangeKeyspaceError, ClusterHandler as _, SiteHandler};
use crate::feed::mirror::time_for_import;
use crate::net::transport::BoxFuture;
use crate::node::host::tasks::spawn_boxed;
use crate::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate, Precondition};
use crate::ring::layout::ClusterMap;
use crate::ring::modes::ModesUpdate;
use crate::ring::route::Route;
use crate::ring::sites::SiteChange;
use crate::rpc::messages::feed::SiteMarks;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::ids::LinkId;
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;
use crate::version::restored::{Unfit, mirrored};

/// A thousand years. A mirror is no admin, so it must not move the clocks to the last stamp: no later write could be restored.
const AHEAD_MS_MAX: u64 = 1_000 * 365 * 86_400_000;

impl NodeService {
    /// A route in the keyspace, if that lists the link (rule 18).
    async fn linked(&self, by: &AsMirror, link: LinkId) -> Result<Route, Failure> {
        self.coordinator.admission.check_serving()?;
        let find = |map: std::sync::Arc<ClusterMap>| {
            let keyspace = map.keyspace(by.keyspace())?.id;
            map.modes.sites.get(&keyspace)?.get(&link)?;
            Route::of_key(map, keyspace, &[]).filter(|_| by.holds_for(keyspace))
        };
        if let Some(route) = find(self.maps.current()) {
            return Ok(route);
        }
        // A mirror gives up when it is told that the link is not listed, so that answer must come from the newest map.
        let newest = self.maps.newest(&self.coordinator.links).await;
        let is_listed = newest.modes.sites.values().any(|sites| sites.contains_key(&link));
        if !self.maps.reaches_majority(&self.coordinator.links)
            || (is_listed && newest.keyspace(by.keyspace()).is_some_and(|known| !by.holds_for(known.id)))
        {
            return Err(Failure::early(Cause::NotServing(
                "cut off or catching up, and may not know this site".into(),
            )));
        }
        let problem = format!(
            "is not listed for keyspace {:?}: it was removed, or the keyspace was dropped",
            by.keyspace()
        );
        find(newest).ok_or_else(|| Invalid::new("site", problem).into())
    }
}

impl SiteHandler for NodeService {
    fn change_sites(
        &self,
        by: AsAdmin,
        keyspace: String,
        mut change: SiteChange,
    ) -> BoxFuture<'_, Result<u64, ChangeKeyspaceError>> {
        Box::pin(async move {
            let mut modes = ModesUpdate::default();
            if let SiteChange::Add(_, site) = &mut change {
                site.added = self.coordinator.clock.wall();
                modes.feed = Some(true);
            }
            let update = KeyspaceUpdate { site: Some(change), modes, ..KeyspaceUpdate::default() };
            Ok(self
                .change_keyspace(by, KeyspaceChange::Update(keyspace, update), Precondition::default())
                .await?
                .1)
        })
    }

    fn import_from_site(
        &self,
        by: AsMirror,
        request: Valid<SiteImport>,
    ) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let SiteImport { link, records, read_at, timeout } = request.into_inner();
            let node = &self.coordinator;
            let _admitted =
                node.admission.admit(records.iter().map(|(key, record)| key.bytes() + record.len()).sum())?;
            let route = self.linked(&by, link).await?;
            route.map.modes.check_open(&route.keyspace)?;
            let skew =
                Duration::from_millis(node.committer.with_minter(|minter| minter.clock().max_skew_ms()));
            let now = node.clock.mono();
            let Some(left) = time_for_import(node.clock.wall(), read_at, node.message_age, skew) else {
                let text = "the records were read over repair.message_age_ms ago, and must be read again";
                return Err(Failure::with_text(Cause::Unavailable, text));
            };
            let latest = Stamp::at(WallMs(node.clock.wall().0 + AHEAD_MS_MAX));
            let check = |bytes: &[u8], conflicts| match mirrored(bytes, conflicts)? {
                record if record.stamp() > latest => Err(Unfit::Stamp),
                record => Ok(record),
            };
            node.import_records(&route, records, check, now + left.min(timeout)).await
        })
    }

    fn confirm_site(
        &self,
        by: AsMirror,
        link: LinkId,
        marks: Marks,
    ) -> BoxFuture<'_, Result<WallMs, Failure>> {
        Box::pin(async move {
            self.linked(&by, link).await?;
            if marks != Marks::default() {
                let known = self.standing.sites.clone();
                known.merge(SiteMarks([(link, marks)].into()));
                spawn_boxed(async move { known.pass_on().await });
            }
            Ok(self.coordinator.clock.wall())
        })
    }
}
