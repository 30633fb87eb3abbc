//! The other clusters that have a copy of a keyspace (`src/feed/mirror.rs`).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::types::error::Invalid;
use crate::types::ids::LinkId;
use crate::types::limits::GOSSIP_ADDRESS_BYTES;
use crate::types::policy::{Conflicts, Keyspace, check_name};
use crate::types::time::WallMs;

/// Each site needs a mirror with each other one, so more would be hard to run.
pub const OTHER_SITES_MAX: usize = 4;
/// A mirror needs only enough addresses to find one node that works.
pub const SITE_ENDPOINTS_MAX: usize = 8;

/// Another site, as one keyspace lists it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// The name that operators use for it.
    pub name: String,
    /// What that site calls this one. It is the same for all sites of a keyspace.
    pub own_name: String,
    /// `host:port` of some of its nodes. Only the command line uses them.
    pub endpoints: Vec<String>,
    /// Until the first mark, the lag counts from this time.
    pub added: WallMs,
}

/// The other sites of one keyspace. Both ends of a link list each other under the same id, which no later link gets.
pub type Sites = BTreeMap<LinkId, Site>;

/// A change of one keyspace's sites.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SiteChange {
    /// If the link exists, only its endpoints change.
    Add(LinkId, Site),
    /// Changes nothing if there is no such link.
    Remove(LinkId),
}

impl SiteChange {
    /// This validates nothing, so the caller must pass the result to [`check`].
    pub fn apply(&self, sites: &mut Sites) {
        match self {
            SiteChange::Add(id, new) => {
                sites.entry(*id).or_insert_with(|| new.clone()).endpoints.clone_from(&new.endpoints);
            }
            SiteChange::Remove(id) => drop(sites.remove(id)),
        }
    }
}

/// Refuses a keyspace that can't be written in two places.
pub fn check_policy(name: &str, conflicts: Conflicts) -> Result<(), Invalid> {
    let problem = "is a `cas` keyspace, whose writes need one order, so it can't have sites. \
                   Backups keep a standby of it: see docs/sites.md#a-standby-for-cas-keyspaces";
    match conflicts {
        Conflicts::Lww | Conflicts::Siblings => Ok(()),
        Conflicts::Cas => Err(Invalid::new("keyspace", format!("{name:?} {problem}"))),
    }
}

/// Why a keyspace with these other sites may not be dropped or replaced, and what the operator can do. Each site
/// would still accept writes, but they would no longer be copied to the others.
pub fn unlink_first<'a>(keyspace: &str, sites: impl Iterator<Item = &'a str>) -> String {
    let (names, commands): (Vec<_>, Vec<_>) = sites
        .map(|site| (format!("site {site:?}"), format!("`quoral site remove {site} --keyspace {keyspace}`")))
        .unzip();
    format!(
        "{keyspace:?} is mirrored with {}, and this command would end that. To end it, first run {}",
        names.join(" and "),
        commands.join(" and ")
    )
}

/// The rules for the sites of one keyspace, which has at least one.
pub fn check(keyspace: &Keyspace, has_feed: bool, sites: &Sites) -> Result<(), Invalid> {
    check_policy(&keyspace.name, keyspace.conflicts)?;
    if !has_feed {
        let problem = format!(
            "of {0:?} is needed by its sites: `quoral site remove SITE --keyspace {0}` comes first",
            keyspace.name
        );
        return Err(Invalid::new("feed", problem));
    }
    Invalid::check_max("keyspace", sites.len(), OTHER_SITES_MAX, "other sites")?;
    for Site { name, own_name, endpoints, .. } in sites.values() {
        [name, own_name].into_iter().try_for_each(|name| check_name("site", name))?;
        Invalid::check_max("endpoints", endpoints.len(), SITE_ENDPOINTS_MAX, "addresses")?;
        let is_sound =
            |at: &String| at.len() <= GOSSIP_ADDRESS_BYTES && at.bytes().all(|byte| byte.is_ascii_graphic());
        if !endpoints.iter().all(is_sound) {
            return Err(Invalid::new("endpoints", "must each be host:port"));
        }
    }
    let names: BTreeSet<&String> = sites.values().flat_map(|site| [&site.name, &site.own_name]).collect();
    let own: BTreeSet<&String> = sites.values().map(|site| &site.own_name).collect();
    if own.len() != 1 || names.len() != sites.len() + 1 {
        return Err(Invalid::new("site", "each site of a keyspace needs one name of its own"));
    }
    Ok(())
}
