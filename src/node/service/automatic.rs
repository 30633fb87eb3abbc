//! Commits the requests of nodes if `cluster.automatic` is set, and makes this node's own. `src/ring/automatic.rs` has the rules.
//!
//! Each node keeps the times that the rules need, but only the one that [leads](crate::node::cluster::maps::Maps::leads) acts.
//! The others ask for the facts only when an operator wants to see the verdict.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::changes::describe_edit;
use super::clients::NodeService;
use crate::report::status::words::how_long;
use crate::ring::automatic::{Facts, Rule, Verdict};
use crate::ring::layout::ClusterMap;
use crate::ring::transition::requests::leave_of;
use crate::ring::transition::staging::ClusterEdit;
use crate::rpc::messages::hello::Release;

/// How often the requests are judged while there are some.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

impl NodeService {
    async fn facts(&self, map: &ClusterMap) -> Facts {
        let (observed, silent) = tokio::join!(self.observe(map), self.probe_newcomers(map));
        let members = || map.layout.members.iter().map(|member| member.id);
        let release_of = |node| match node == self.me() {
            true => Some(Release::own().name),
            false => self.coordinator.links.release(node).map(|release| release.name),
        };
        let may_keep =
            |node: &_| observed.hints.only_copies_on(*node) > 0 || observed.hints.silent.contains(node);
        Facts {
            keepers: members().filter(may_keep).collect(),
            releases: members().filter_map(|node| Some((node, release_of(node)?))).collect(),
            working: observed.working,
            disks: observed.disks,
            silent,
        }
    }

    fn verdict_by_map(&self, map: &ClusterMap) -> Option<Verdict> {
        match &self.judge {
            Some(judge) => judge.lock().by_map(self.coordinator.clock.mono(), map),
            None => Some(Verdict::Idle),
        }
    }

    async fn verdict(&self, map: &ClusterMap) -> Verdict {
        if let Some(verdict) = self.verdict_by_map(map) {
            return verdict;
        }
        let facts = self.facts(map).await;
        let judge = self.judge.as_ref().map(|judge| judge.lock().clone());
        judge.map_or(Verdict::Idle, |judge| judge.by_facts(self.coordinator.clock.mono(), map, &facts))
    }

    /// What the nodes will do with the staged changes by themselves, for people. Empty if they will do nothing.
    pub(super) async fn automatic_text(&self) -> String {
        match self.verdict(&self.maps.current()).await {
            Verdict::Idle => String::new(),
            Verdict::Held(left) => format!(
                "automatic changes are on hold for another {}; `quoral cluster hold 0` ends that",
                how_long(left.as_secs())
            ),
            Verdict::Gathers(left) => {
                format!(
                    "the nodes wait {} for further requests, before they commit the staged changes",
                    how_long(left.as_secs() + 1)
                )
            }
            Verdict::Waits(_, why) => format!("the nodes don't commit the staged changes yet: {why}"),
            Verdict::Forgets(_) => "the nodes are about to forget a new node that does not answer".into(),
            Verdict::Commits => "the nodes are about to commit the staged changes".into(),
        }
    }

    /// Returns whether the map is as the edit wants it. A verdict holds only for the `map` that was judged.
    async fn edit_by_itself(&self, map: &ClusterMap, edit: ClusterEdit) -> bool {
        let is_verdict = matches!(edit, ClusterEdit::Commit(_) | ClusterEdit::Hold(_));
        let if_version = is_verdict.then_some(map.version);
        let Ok(edited) = self.maps.edit_cluster(&self.coordinator.links, &edit, if_version).await else {
            return false;
        };
        if edited.version != map.version {
            self.env.audit.by_node("change nodes", Some(describe_edit(map, &edit)));
        }
        true
    }

    /// Makes the edit that the judge decides on, such as a commit. If the judge waits, returns the rule that makes it wait.
    async fn act(&self, map: &ClusterMap) -> Option<Rule> {
        let edit = match self.verdict(map).await {
            Verdict::Idle | Verdict::Gathers(_) => return None,
            Verdict::Held(Duration::ZERO) => ClusterEdit::Hold(Duration::ZERO),
            Verdict::Held(_) => return Some(Rule::Person),
            Verdict::Waits(rule, _) => return Some(rule),
            Verdict::Forgets(request) => ClusterEdit::Withdraw(request),
            Verdict::Commits => ClusterEdit::Commit(self.env.random().max(1)),
        };
        self.edit_by_itself(map, edit).await;
        None
    }
}

/// `zone` is the one in which this node runs, if it should ask for that. Like each task of a node, it never returns.
pub async fn run(node: Arc<NodeService>, zone: Option<String>, mut admitted: watch::Receiver<bool>) {
    let me = node.coordinator.me;
    let mut maps = node.maps.watch();
    // An earlier process has asked to leave, and was stopped too soon. If that is still wanted, it is asked for again.
    let mut has_old_leave = maps.borrow().plans.is_request(&leave_of(me));
    if admitted.wait_for(|admitted| *admitted).await.is_err() {
        return std::future::pending().await;
    }
    loop {
        let map = maps.borrow_and_update().clone();
        let for_zone = zone.as_ref().and_then(|zone| map.edit_for_zone(me, zone));
        let is_idle =
            node.verdict_by_map(&map) == Some(Verdict::Idle) && for_zone.is_none() && !has_old_leave;
        let mut rule = None;
        if has_old_leave {
            has_old_leave = !node.edit_by_itself(&map, ClusterEdit::Withdraw(leave_of(me))).await;
        } else if let Some(edit) = for_zone {
            node.edit_by_itself(&map, edit).await;
        } else if node.maps.leads(&node.coordinator.links) {
            rule = node.act(&map).await;
        }
        let waits = &node.coordinator.metrics.automatic_waits;
        waits.clear();
        if let Some(rule) = rule {
            waits.get_or_create(&[("rule", rule.name())]).set(1);
        }
        if !is_idle {
            tokio::time::sleep(LOOK_AGAIN).await;
        } else if maps.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}
