//! The edits of the cluster map that only the nodes make, as `src/ring/automatic.rs` decides.

use super::plans::{Cure, StagedChange};
use super::requests::leave_of;
use super::staging::{EditError, OwnEdit};
use crate::ring::layout::ClusterMap;

impl ClusterMap {
    /// The next version of this map, with the edit.
    pub(super) fn with_own_edit(&self, edit: &OwnEdit) -> Result<ClusterMap, EditError> {
        let mut next = self.next_version()?;
        let earlier = self.plans.automation.cure.as_ref();
        match edit {
            OwnEdit::Commit(id) => {
                next = self.commit(*id)?;
                next.plans.automation.own_change = Some(*id);
            }
            OwnEdit::Remove(node, id, along) => {
                let mut staged = self.clone();
                staged.stage(&leave_of(*node))?;
                let is_taken =
                    |change: &StagedChange| change.leaver() == Some(*node) || along.contains(change);
                let (taken, left): (Vec<_>, Vec<_>) = staged.plans.staged.drain(..).partition(is_taken);
                staged.plans.staged = taken;
                next = staged.with_own_edit(&OwnEdit::Commit(*id))?;
                next.plans.staged = left;
                let needs_hook = !self.plans.lets_go(*node);
                let name = self.name_of(*node);
                next.plans.automation.cure = Some(Cure { node: *node, name, needs_hook, removal: Some(*id) });
            }
            OwnEdit::Abort => {
                next.abort()?;
                next.plans.automation.hold = self.plans.automation.hold;
                // Partitions that have moved stay where they are. The next commit gives the node its share back.
                let returned = self.plans.being_removed().and_then(|node| self.member(node));
                let share = returned.map(|member| StagedChange::Weight(member.id, member.weight));
                if let Some(request) = share.filter(|request| !self.plans.ignores(request)) {
                    next.stage(&request)?;
                    next.plans.automation.requests.insert(request);
                }
            }
            OwnEdit::Refilled(node, name) => {
                let removal = earlier.filter(|cure| cure.node == *node).and_then(|cure| cure.removal);
                next.plans.automation.cure =
                    Some(Cure { node: *node, name: name.clone(), needs_hook: false, removal });
            }
            OwnEdit::Nothing => {}
            OwnEdit::Rested => next.plans.automation.cure = None,
        }
        Ok(next)
    }
}
