//! Says what an edited setting does to a node that runs, or to a cluster that exists.

use super::keys::{KEYS, Key};
use super::parts::Config;
use crate::ring::layout::ClusterMap;

/// The keys that a running node follows. `src/node/lifecycle/reload.rs` applies them, and `serve` the level of the log.
const RELOADED: [&str; 7] = [
    "limits.requests_in_flight",
    "limits.request_ids",
    "hints.target_bytes",
    "hints.total_bytes",
    "hints.disk_percent",
    "repair.rate_bytes",
    "log.level",
];

impl Key {
    pub(super) fn is_reloaded(&self) -> bool {
        RELOADED.contains(&&*self.path())
    }

    fn differs(&self, one: &Config, other: &Config) -> bool {
        (self.show)(one) != (self.show)(other)
    }
}

/// What an operator must do, so that the value of `key` in `config` takes effect.
fn remedy(key: &str, config: &Config) -> String {
    match key {
        "node.zone" => {
            format!(
                "run `quoral cluster zone {} {}`, and commit the plan",
                config.node.name, config.node.zone
            )
        }
        "node.id" | "node.name" => {
            "a member keeps its id and its name, so replace it by a new node with `quoral cluster replace`"
                .into()
        }
        "bootstrap.cluster" | "bootstrap.partitions" => {
            "a cluster keeps this from its first start, so restore a backup into a new one".into()
        }
        "bootstrap.nodes" => {
            "restart the node for new addresses. Anything else in that list needs `quoral cluster`".into()
        }
        "node.data_dir" => {
            "stop the node, move its data there, and start it. On an empty directory it is refilled from other replicas".into()
        }
        "storage.engine" => "a data directory keeps its engine, so refill the node on an empty one".into(),
        _ => "restart the node".into(),
    }
}

impl Config {
    /// The settings that a node takes over from this configuration, if it follows `before`. Each is written as in the file.
    pub fn reloaded_since(&self, before: &Config) -> Vec<String> {
        let keys = KEYS.iter().filter(|key| key.is_reloaded() && key.differs(self, before));
        keys.map(|key| format!("{} = {}", key.path(), (key.show)(self))).collect()
    }

    /// A warning for each setting that has no effect on a node that was started with `started`.
    pub fn ignored_since(&self, started: &Config) -> Vec<String> {
        let keys = KEYS.iter().filter(|key| !key.is_reloaded() && key.differs(self, started));
        keys.map(|key| format!("the new {} has no effect yet: {}", key.path(), remedy(&key.path(), self)))
            .collect()
    }

    /// A warning for each setting that the cluster map overrules.
    pub fn overruled_by(&self, map: &ClusterMap) -> Vec<String> {
        let Some(member) = map.member(self.node.id) else { return Vec::new() };
        let mut settings = vec![("node.name", self.node.name.clone(), member.name.clone())];
        // Commands and `cluster.zones` give zones to nodes whose files name none.
        if self.node.zone != "default" && self.cluster.zones.is_empty() {
            settings.push(("node.zone", self.node.zone.clone(), member.zone.clone()));
        }
        if self.bootstrap.join.is_empty() {
            let (own, of_map) = (self.bootstrap.partitions, map.partitions.count());
            settings.push(("bootstrap.partitions", own.to_string(), of_map.to_string()));
        }
        let mut known = self.clone();
        known.node.name.clone_from(&member.name);
        let warning = |(key, own, of_map): (&str, String, String)| {
            format!(
                "{key} is {own}, but the cluster has {of_map}. Correct the file, or else {}",
                remedy(key, &known)
            )
        };
        settings.into_iter().filter(|(_, own, of_map)| own != of_map).map(warning).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::Checked;
    use super::*;
    use crate::ring::samples;

    fn usual() -> Config {
        Checked::defaults(&BTreeMap::new()).expect("the defaults are valid").config
    }

    #[test]
    fn each_edit_is_either_reloaded_or_named_with_its_remedy() {
        assert_eq!(KEYS.iter().filter(|key| key.is_reloaded()).count(), RELOADED.len());
        let mut edited = usual();
        edited.repair.rate_bytes = 1_024;
        edited.node.zone = "rack4".into();
        edited.limits.value_bytes = 7;
        edited.node.data_dir = "/data".into();
        assert_eq!(edited.reloaded_since(&usual()), ["repair.rate_bytes = 1024"]);
        let ignored = [
            "the new node.zone has no effect yet: run `quoral cluster zone a rack4`, and commit the plan",
            "the new node.data_dir has no effect yet: stop the node, move its data there, and start it. On an empty directory it is refilled from other replicas",
            "the new limits.value_bytes has no effect yet: restart the node",
        ];
        assert_eq!(edited.ignored_since(&usual()), ignored);
    }

    #[test]
    fn a_start_names_the_settings_that_the_cluster_overrules() {
        let map = samples::map(3);
        let mut config = usual();
        (config.node.id, config.node.name) = (map.layout.members[0].id, "n1".into());
        config.bootstrap.partitions = map.partitions.count();
        assert_eq!(config.overruled_by(&map), [""; 0]);
        (config.node.name, config.node.zone) = ("db1".into(), "rack4".into());
        config.bootstrap.partitions = 1_024;
        let [name, zone, partitions] = &config.overruled_by(&map)[..] else { panic!("not three warnings") };
        assert!(name.starts_with("node.name is db1, but the cluster has n1"), "{name}");
        assert!(zone.contains("`quoral cluster zone n1 rack4`"), "{zone}");
        assert!(partitions.starts_with("bootstrap.partitions is 1024"), "{partitions}");
    }
}
