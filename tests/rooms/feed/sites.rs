//! Sites in the cluster map. Also what the scripts and the model of sites share.

use quoral::feed::linking::SiteView;
use quoral::ring::keyspaces::{Edit, KeyspaceChange, KeyspaceUpdate};
use quoral::ring::layout::{ClusterMap, NewKeyspace};
use quoral::ring::modes::ModesUpdate;
use quoral::ring::samples;
use quoral::ring::sites::{Site, SiteChange};
use quoral::types::ids::{LinkId, NodeId};
use quoral::types::policy::Conflicts;
use quoral::types::time::WallMs;

pub fn site(name: &str, own_name: &str) -> Site {
    Site { name: name.into(), own_name: own_name.into(), endpoints: vec!["n1:7400".into()], added: WallMs(7) }
}

/// What a cluster of one node says about a keyspace that lists these sites.
pub fn view<'a>(name: &str, node: NodeId, links: impl Iterator<Item = (LinkId, &'a str)>) -> SiteView {
    SiteView {
        name: name.into(),
        cluster: name.into(),
        partitions: 16,
        nodes: [node].into(),
        conflicts: Some(Conflicts::Lww),
        sites: links.map(|(link, other)| (link, site(other, name))).collect(),
    }
}

fn map_with(conflicts: Conflicts) -> ClusterMap {
    samples::changed(&samples::map(3), KeyspaceChange::Create(NewKeyspace::with_defaults("a", conflicts)))
}

fn update(site: Option<SiteChange>, feed: Option<bool>) -> KeyspaceChange {
    let modes = ModesUpdate { feed, restoring: None, ..ModesUpdate::default() };
    KeyspaceChange::Update("a".into(), KeyspaceUpdate { site, modes, ..KeyspaceUpdate::default() })
}

fn add(link: u64, site: Site) -> KeyspaceChange {
    update(Some(SiteChange::Add(LinkId(link), site)), Some(true))
}

fn linked() -> ClusterMap {
    samples::changed(&map_with(Conflicts::Lww), add(1, site("us", "eu")))
}

#[track_caller]
fn assert_refused(map: &ClusterMap, change: KeyspaceChange, cause: &str) {
    let error = Edit::new(change, None).next(map).expect_err(cause);
    assert!(error.to_string().contains(cause), "{error}");
}

/// `site add --erase` does this before it drops the keyspace.
fn close() -> KeyspaceChange {
    let modes = ModesUpdate { restoring: Some("site".into()), ..ModesUpdate::default() };
    KeyspaceChange::Update("a".into(), KeyspaceUpdate { modes, ..KeyspaceUpdate::default() })
}

#[test]
fn an_open_keyspace_with_sites_is_not_dropped() {
    assert_refused(&linked(), KeyspaceChange::Drop("a".into()), "`quoral site remove us --keyspace a`");
}

#[test]
fn sites_are_stored_in_the_map() {
    let mut map = linked();
    for (change, has_sites) in [
        (add(2, site("asia", "eu")), true),
        (update(Some(SiteChange::Remove(LinkId(1))), None), true),
        (update(Some(SiteChange::Remove(LinkId(2))), None), false),
        (add(3, site("us", "origin")), true),
        (close(), true),
        (KeyspaceChange::Drop("a".into()), false),
    ] {
        let next = samples::changed(&map, change);
        assert_eq!(map.check_next(&next), Ok(()));
        map = next;
        let bytes = map.encode();
        assert_eq!(!map.modes.sites.is_empty(), has_sites);
        assert_eq!(ClusterMap::decode(&bytes).as_ref(), Ok(&map));
        assert!(ClusterMap::decode(&bytes[..bytes.len() - 1]).is_err());
    }
}

#[test]
fn adding_a_link_again_changes_only_its_endpoints() {
    let endpoints = vec!["n2:7400".to_owned()];
    let again = Site { endpoints: endpoints.clone(), added: WallMs(8), ..site("asia", "origin") };
    let map = samples::changed(&linked(), add(1, again));
    let sites: Vec<_> = map.modes.sites.values().flat_map(|sites| sites.values()).collect();
    assert_eq!(sites, [&Site { endpoints, ..site("us", "eu") }]);
}

#[test]
fn sites_need_a_feed_and_a_policy_that_merges() {
    assert_refused(&map_with(Conflicts::Cas), add(1, site("us", "eu")), "is a `cas` keyspace");
    assert_refused(&linked(), update(None, Some(false)), "needed by its sites");
}

#[test]
fn unsound_names_and_addresses_and_too_many_sites_are_refused() {
    let at = |address: &str, count| Site { endpoints: vec![address.into(); count], ..site("asia", "eu") };
    let mut map = linked();
    for (site, cause) in [
        (site("us", "eu"), "one name of its own"),
        (site("eu", "eu"), "one name of its own"),
        (site("asia", "origin"), "one name of its own"),
        (site("", "eu"), "must not be empty"),
        (site("a b", "eu"), "has the character"),
        (at("\x1b[2J:1", 1), "host:port"),
        (at(&"n".repeat(261), 1), "host:port"),
        (at("n1:7400", 9), "addresses"),
    ] {
        assert_refused(&map, add(2, site), cause);
    }
    for link in 2..5 {
        map = samples::changed(&map, add(link, site(&format!("s{link}"), "eu")));
    }
    assert_refused(&map, add(5, site("s5", "eu")), "other sites");
}
