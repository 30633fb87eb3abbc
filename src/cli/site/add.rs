//! `site add`: links a keyspace with its copy in another cluster, and creates that copy if it is missing.
//!
//! All checks come before the first change. The other site lists the link first, so the command can be run again if it is stopped.

use clap::Args;

use super::end::{ClusterEnd, SiteArgs};
use crate::cli::global::Global;
use crate::cli::output::{CliError, Exit, Op, note};
use crate::cli::request::{exists_unlisted, not_listed_yet};
use crate::feed::linking::{SiteView, check_link, check_new_link, check_pair, link_to, unshared};
use crate::mirror::end::End as _;
use crate::mirror::survey::Survey;
use crate::proto::{self, change_sites_request::Change};
use crate::ring::layout::DEFAULT_KEYSPACE;
use crate::ring::sites::{OTHER_SITES_MAX, SITE_ENDPOINTS_MAX, check_policy};
use crate::types::error::Invalid;
use crate::types::policy::check_name;

/// The name of this site if `--as` is not given and no link names it yet.
const FIRST_NAME: &str = "origin";

/// Link the keyspace with another cluster. The keyspace there is created, or must be empty.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral site add us --at us1:7400,us2:7400 --as eu --keyspace carts
  quoral mirror us

Run it again to change the stored addresses. It needs the right admin at both sites.")]
pub struct AddArgs {
    #[command(flatten)]
    pub site: SiteArgs,
    /// Name of this site. [default: as its other sites call it, or origin]
    #[arg(long = "as", value_name = "NAME")]
    own_name: Option<String>,
    /// First permanently delete all keys of the keyspace at the other site.
    #[arg(long)]
    erase: bool,
    /// Confirm --erase.
    #[arg(long, requires = "erase")]
    yes: bool,
}

/// Adds or removes one link at one site.
pub async fn change(end: &ClusterEnd, keyspace: &str, link: u64, change: Change) -> Result<(), CliError> {
    let request = proto::ChangeSitesRequest { keyspace: keyspace.into(), link, change: Some(change) };
    end.call(request, |mut sites, request| async move { sites.change_sites(request).await }).await.map(drop)
}

/// A keyspace with tombstones is not empty, because the mirror would copy them and delete keys at the other site.
async fn is_empty(end: &ClusterEnd, keyspace: &str) -> Result<bool, CliError> {
    let mut scan =
        end.watch(proto::WatchRequest { keyspace: keyspace.into(), scan_only: true, ..Default::default() });
    while let Some(page) = end.next_message(&mut scan).await? {
        if !page.changes.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn erase(end: &ClusterEnd, keyspace: &str) -> Result<(), CliError> {
    let close = async |restoring: &str| {
        let request = &proto::UpdateKeyspaceRequest {
            name: keyspace.into(),
            restoring: Some(restoring.into()),
            ..Default::default()
        };
        end.client
            .call_cluster(
                Op::NamedWrite,
                |mut node| async move { node.update_keyspace(request.clone()).await },
            )
            .await
    };
    // The keyspace `default` can be dropped only while it is closed, and an empty one takes its place.
    close("site").await?;
    let request = &proto::DropKeyspaceRequest { name: keyspace.into(), ..Default::default() };
    end.client
        .call_cluster(Op::Write, |mut node| async move { node.drop_keyspace(request.clone()).await })
        .await?;
    if keyspace == DEFAULT_KEYSPACE {
        close("").await?;
    }
    Ok(())
}

/// Creates the keyspace with the settings of `like`. The cluster uses its own `n`, `r` and `w` if it has fewer
/// than `n` nodes, or if only the size of the other cluster has set these numbers.
async fn create(end: &ClusterEnd, like: &proto::KeyspaceInfo, nodes: usize) -> Result<(), CliError> {
    let proto::KeyspaceInfo { name, conflicts, n, r, w, sloppy, ttl_ms, .. } = like.clone();
    let has_defaults = like.n_grows && [r, w] == [n / 2 + 1; 2];
    let [n, r, w] = if n as usize <= nodes && !has_defaults { [n, r, w] } else { [0; 3] };
    let request = &proto::CreateKeyspaceRequest {
        name,
        conflicts,
        n,
        r,
        w,
        sloppy,
        ttl_ms,
        feed: true,
        ..Default::default()
    };
    end.client
        .call_cluster(Op::Write, |mut node| async move { node.create_keyspace(request.clone()).await })
        .await
        .map(drop)
}

/// Returns the name that this cluster already has in a link, as the default for `--as`. A link of `keyspace` is
/// preferred, then a link to `site` in another keyspace, then any link. `None` if there are no links.
fn known_name<'a>(ours: &'a Survey, keyspace: &str, site: &str) -> Option<&'a str> {
    let nearest = ours.status.sites.iter().min_by_key(|link| (link.keyspace != keyspace, link.name != site));
    nearest.map(|link| link.own_name.as_str())
}

/// Fails if the other site already uses `own_name` for a different cluster. A mirror that runs there picks its links
/// by site name, and connects to one cluster, so it could not serve both.
///
/// A link leads to this cluster if this cluster has its id. If the link was removed here or is not stored yet, its addresses tell.
fn check_default_name(own_name: &str, ours: &Survey, theirs: &Survey) -> Result<(), CliError> {
    let addresses = ours.addresses();
    let leads_here = |link: &proto::SiteStatus| {
        ours.status.sites.iter().any(|own| own.link == link.link)
            || link.endpoints.iter().any(|at| addresses.contains(at))
    };
    match theirs.status.sites.iter().find(|link| link.name == own_name && !leads_here(link)) {
        None => Ok(()),
        Some(link) => Err(CliError::usage(format!(
            "--as: is needed, because keyspace {:?} at the other site already has a site {own_name:?}, at {}",
            link.keyspace,
            link.endpoints.join(", ")
        ))),
    }
}

impl AddArgs {
    /// Returns the names of the third sites that must still be linked with the new site.
    pub async fn run(&self, global: &Global) -> Result<Vec<String>, CliError> {
        let (keyspace, name) = (global.keyspace(), &self.site.name);
        Invalid::check_max("--at", self.site.at.len(), SITE_ENDPOINTS_MAX, "addresses")?;
        let here = ClusterEnd::here(global)?;
        let ours = here.survey().await?;
        let info = ours.keyspace(keyspace);
        if info.is_none() && exists_unlisted(&global.client()?, keyspace).await? {
            return Err(not_listed_yet(keyspace));
        }
        let info = info.ok_or_else(|| {
            CliError::new(Exit::NotFound, format!("keyspace: there is no keyspace {keyspace:?}"))
        })?;
        let own_name = self.own_name.as_deref().or(known_name(&ours, keyspace, name)).unwrap_or(FIRST_NAME);
        [name, own_name].into_iter().try_for_each(|name| check_name("site", name))?;
        if name == own_name {
            return Err(CliError::usage(format!("{name:?} is the name of this site; --as gives it another")));
        }
        let local = ours.view(keyspace, own_name);
        local.conflicts.map_or(Ok(()), |conflicts| check_policy(keyspace, conflicts))?;
        let mut listed = Vec::from_iter(ours.site(keyspace, name));
        // Use the addresses that other keyspaces have stored for this site name, but not with `--erase`. The name may
        // mean a different cluster there, whose data would then be deleted.
        if listed.is_empty() && !self.erase {
            listed.extend(ours.status.sites.iter().filter(|site| site.name == *name));
        }
        let there = self.site.connect(global, &listed)?;
        let theirs = there.survey().await?;
        here.warn_of_clocks(&ours, &theirs, own_name, name).await?;
        let found = theirs.view(keyspace, name);
        let new = |name: &str, own_name: &str, endpoints| {
            Change::Add(proto::NewSite { name: name.into(), own_name: own_name.into(), endpoints })
        };
        let to_there = new(name, own_name, self.site.addresses(&there, &theirs).await);
        if let (Ok(link), false) = (check_link(&local, &found), self.erase) {
            return change(&here, keyspace, link.0, to_there).await.map(|()| Vec::new());
        }

        if let Some((_, linked)) = local
            .sites
            .iter()
            .find(|(link, _)| found.sites.contains_key(link) && found.cluster != local.cluster)
        {
            let problem = format!(
                "that cluster is the site {0:?}, which is still linked: `quoral site remove {0} --keyspace {keyspace}` comes first",
                linked.name
            );
            return Err(CliError::error(problem));
        }
        for (end, survey) in
            [(&here, &ours), (&there, &theirs)].into_iter().take(if self.erase { 1 } else { 2 })
        {
            if survey.keyspace(keyspace).is_some_and(|info| !info.restoring.is_empty()) {
                return Err(end.blame(CliError::error(
                    "the keyspace is closed by a restore or an --erase that was stopped: run that again",
                )));
            }
        }
        Invalid::check_max("keyspace", local.sites.len() + 1, OTHER_SITES_MAX, "other sites")?;
        let is_new = self.erase || found.conflicts.is_none();
        let remote = if self.erase {
            SiteView { conflicts: None, sites: Default::default(), ..found.clone() }
        } else {
            found.clone()
        };
        check_pair(&local, &remote)?;
        if self.own_name.is_none() {
            check_default_name(own_name, &ours, &theirs)?;
        }
        check_new_link(&local, &remote, is_new || is_empty(&there, keyspace).await?)?;
        let erased = format!(
            "all keys of keyspace {keyspace:?} at site {name:?} ({})",
            there.client.endpoints().join(", ")
        );
        let third = found.sites.values().filter(|site| site.name != own_name);
        let unlinked: String =
            third.map(|site| format!(", along with its link to site {:?}", site.name)).collect();
        if self.erase && !self.yes {
            return Err(CliError::usage(format!(
                "{erased} would be deleted permanently{unlinked}; add --yes to confirm"
            )));
        }
        // No link has the id 0, so this changes nothing. It checks the right `admin` here before the other site is changed.
        change(&here, keyspace, 0, Change::Remove(true)).await?;

        if self.erase && found.conflicts.is_some() {
            erase(&there, keyspace).await.map_err(|error| there.blame(error))?;
            note(format!("{erased} are deleted{unlinked}"));
        }
        if is_new && keyspace != DEFAULT_KEYSPACE {
            create(&there, info, found.nodes.len()).await.map_err(|error| there.blame(error))?;
        }
        if let Some(stale) = link_to(&remote, &local) {
            change(&there, keyspace, stale.0, Change::Remove(true)).await?;
        }
        let link = rand::random::<u64>().max(1);
        change(&there, keyspace, link, new(own_name, name, ours.addresses())).await?;
        change(&here, keyspace, link, to_there).await?;
        Ok(unshared(&local, &remote).cloned().collect())
    }
}
