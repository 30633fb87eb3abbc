//! Changes that operators make to the nodes of a cluster: computes which map to propose.
//!
//! Changes are staged in the cluster map, so every node shows the same plan. A *commit* makes all of them at once, so
//! that data moves only once. Then `src/ring/transition/steps.rs` carries the change through.
//!
//! An edit can be tried again on a newer map if another proposal has won: staging the same change twice has no further
//! effect, and a commit is recognised by its number.
//!
//! The caller must make sure that all members can read maps with plans (see `src/ring/format.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::assignment::Assignment;
use super::plans::{Change, Departure, Former, Hold, StagedChange};
use super::quorum::Quorum;
use super::requests::HOLD_AFTER_ABORT;
use super::tables::{Owners, Table};
use crate::ring::layout::{BadMap, ClusterMap};
use crate::ring::member::{Member, check_members};
use crate::ring::placement::{Placement, Wanted, check_weight, place};
use crate::ring::rank::Rank;
use crate::types::error::Invalid;
use crate::types::ids::{KeyspaceId, MapVersion, NodeId};
use crate::types::policy::check_name;

/// What an operator does, or a node by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterEdit {
    /// Stages a change. It takes the place of an earlier one about the same thing.
    Stage(StagedChange),
    /// Forgets all staged changes.
    Clear,
    /// Makes all staged changes. The number is chosen at random, and distinguishes this commit from others.
    Commit(u64),
    /// Ends the change that is going on. The old owners stay, except where the new ones serve already. Members get their
    /// old weights and zones back, and keyspaces their old numbers of replicas.
    Abort,
    /// Stages a change that a node wants for itself, unless a person has staged another one about the same thing.
    Request(StagedChange),
    /// Takes a request back. A person's change stays.
    Withdraw(StagedChange),
    /// Keeps the nodes from committing their requests for this time. Zero ends a hold.
    Hold(Duration),
    /// `own_edits.rs` carries it out.
    Own(OwnEdit),
}

/// What only the nodes do. The numbers are those of [`ClusterEdit::Commit`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnEdit {
    /// Commits the requests.
    Commit(u64),
    /// Commits the leave of this dead node, and these staged changes. The others stay staged.
    Remove(NodeId, u64, Vec<StagedChange>),
    /// Aborts the change. Unlike an operator's abort, it sets no hold.
    Abort,
    /// Records that the hook has succeeded for the node with this id and name.
    Refilled(NodeId, String),
    /// Takes the record of the last action out of the map.
    Rested,
    /// Ends the vote on the next version. An earlier proposal for it may win, which would otherwise happen at any later edit.
    Nothing,
}

/// Why an edit was not made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    /// The edit was meant for another version of the map.
    #[error("the plan is of cluster map {wanted}, the cluster is at {now}; nothing was changed")]
    Moved {
        /// The version of the map that the edit was meant for.
        wanted: MapVersion,
        /// The present version of the map.
        now: MapVersion,
    },
    /// Only one change can go on at a time.
    #[error("another change is going on; more changes can be staged meanwhile")]
    Busy,
    /// No change is going on that could be aborted.
    #[error("no change is going on")]
    Idle,
    /// No change is staged.
    #[error("nothing is staged")]
    NothingStaged,
    /// Some partitions have given up replicas already.
    #[error(
        "some partitions have fewer replicas already, so the change must end first. If it waits for a node \
         that is gone for good, start a new machine with the same node.id and an empty data directory"
    )]
    TooLate,
    /// A disk would be too full after the change. The text says which one, and what can be done.
    #[error("{0}")]
    LacksRoom(String),
    /// The edit breaks a rule.
    #[error(transparent)]
    Invalid(#[from] Invalid),
}

impl From<BadMap> for EditError {
    fn from(bad: BadMap) -> EditError {
        Invalid::new("map", bad.to_string()).into()
    }
}

impl ClusterMap {
    /// The next map to propose for an edit; `None` if the map is already as the edit wants it. If `if_version` is given,
    /// the edit fails unless the map [is still](ClusterMap::is_still) that one.
    pub fn edited(
        &self,
        edit: &ClusterEdit,
        if_version: Option<MapVersion>,
    ) -> Result<Option<ClusterMap>, EditError> {
        let change = self.plans.change.as_ref();
        if let ClusterEdit::Commit(id) | ClusterEdit::Own(OwnEdit::Commit(id) | OwnEdit::Remove(_, id, _)) =
            edit
            && change.is_some_and(|change| change.id == *id)
        {
            return Ok(None);
        }
        if let Some(wanted) = if_version.filter(|wanted| !self.is_still(*wanted)) {
            return Err(EditError::Moved { wanted, now: self.version });
        }
        let mut next = self.next_version()?;
        match edit {
            ClusterEdit::Stage(staged) => {
                next.stage(staged)?;
                if self.plans.staged.contains(staged) {
                    return Ok(None);
                }
            }
            ClusterEdit::Request(request) if self.plans.ignores(request) => return Ok(None),
            ClusterEdit::Request(request) => {
                self.check_request(request)?;
                next.stage(request)?;
                next.plans.automation.requests.insert(request.clone());
            }
            ClusterEdit::Withdraw(request) => {
                if !self.plans.staged.contains(request) || !self.plans.is_request(request) {
                    return Ok(None);
                }
                next.plans.staged.retain(|staged| staged != request);
                next.plans.forget_unknown(&self.layout.members);
            }
            ClusterEdit::Hold(Duration::ZERO) if self.plans.automation.hold.is_none() => return Ok(None),
            ClusterEdit::Hold(lasts) => {
                next.hold(*lasts);
            }
            ClusterEdit::Clear if self.plans.staged.is_empty() => return Ok(None),
            ClusterEdit::Clear => next.plans.staged.clear(),
            ClusterEdit::Commit(id) => next = self.commit(*id)?,
            ClusterEdit::Abort if change.is_some_and(|change| change.is_aborted) => return Ok(None),
            ClusterEdit::Abort => next.abort()?,
            ClusterEdit::Own(own) => next = self.with_own_edit(own)?,
        }
        next.plans.tidy_requests();
        let next = self.with_layout_version(next);
        next.check()?;
        Ok(Some(next))
    }

    pub(super) fn stage(&mut self, staged: &StagedChange) -> Result<(), Invalid> {
        self.check_staged_change(staged)?;
        self.plans.staged.retain(|earlier| !staged.replaces(earlier) && earlier != staged);
        self.plans.staged.push(staged.clone());
        if let StagedChange::Add(member) = staged {
            self.plans.call_off_hook(&member.name);
        }
        Ok(())
    }

    fn hold(&mut self, lasts: Duration) {
        self.plans.automation.hold = (!lasts.is_zero()).then_some(Hold { since: self.version, lasts });
    }

    pub(super) fn abort(&mut self) -> Result<(), EditError> {
        let is_too_late = !self.can_abort();
        let Some(change) = &mut self.plans.change else { return Err(EditError::Idle) };
        if is_too_late {
            return Err(EditError::TooLate);
        }
        change.is_aborted = true;
        let (id, former) = (change.id, std::mem::take(&mut change.former));
        // An aborted removal is no action: it is not reported, and the next dead node need not wait a day.
        self.plans.automation.cure.take_if(|cure| cure.removal == Some(id));
        for member in &mut self.layout.members {
            if let Some(Former { weight, zone }) = former.get(&member.id) {
                member.weight = *weight;
                member.zone.clone_from(zone);
            }
        }
        let longer = self.plans.automation.hold.map_or(Duration::ZERO, |hold| hold.lasts);
        self.hold(HOLD_AFTER_ABORT.max(longer));
        Ok(())
    }

    /// Whether a change goes on that can be aborted.
    pub fn can_abort(&self) -> bool {
        self.plans
            .change
            .as_ref()
            .is_some_and(|change| !change.is_aborted && !self.has_fewer_replicas(change))
    }

    /// Whether some partition has given up replicas by this change. To get them back, it would need nodes that may be
    /// gone.
    fn has_fewer_replicas(&self, change: &Change) -> bool {
        change.quorums.iter().any(|(id, quorum)| {
            let shrinks = self.keyspace_by_id(*id).is_some_and(|keyspace| quorum.n < keyspace.n);
            let is_new = |a: &Assignment| a.is_steady() && a.owners.len() == usize::from(quorum.n);
            let table = self.layout.owners.table_of(*id);
            shrinks && table.is_some_and(|table| table.partitions.iter().any(is_new))
        })
    }

    fn check_staged_change(&self, staged: &StagedChange) -> Result<(), Invalid> {
        let must_be_member =
            |id: &NodeId| match (self.member(*id), self.known_nodes().find(|node| node.id == *id)) {
                (Some(_), _) => Ok(()),
                (None, Some(staged)) => {
                    let problem = format!(
                        "{} has not joined yet; `cluster clear` forgets all staged changes",
                        staged.name
                    );
                    Err(Invalid::new("node", problem))
                }
                (None, None) => Err(unknown(*id)),
            };
        self.check_heirs(staged)?;
        match staged {
            StagedChange::Add(member) => {
                member.check()?;
                if self.banned.contains(&member.id) {
                    return Err(Invalid::new("node", format!("{} is banned from this cluster", member.id)));
                }
                let is_known = self.member(member.id).is_some();
                if is_known {
                    return Err(Invalid::new("node", format!("{} is a member already", member.id)));
                }
                // Otherwise the commit would fail, with all other staged changes.
                if let Some(other) =
                    self.known_nodes().find(|node| node.address == member.address && node.id != member.id)
                {
                    let problem = format!("{} is the address of {}", member.address, other.name);
                    return Err(Invalid::new("address", problem));
                }
                let takes_name = |node: &Member| node.name == member.name && node.id != member.id;
                if self.known_nodes().any(takes_name) {
                    return Err(Invalid::new("name", format!("another node is called {:?}", member.name)));
                }
                Ok(())
            }
            StagedChange::Leave(id, _) => must_be_member(id),
            StagedChange::Weight(id, weight) => {
                check_weight("weight", *weight)?;
                must_be_member(id)
            }
            StagedChange::Zone(id, zone) => {
                check_name("zone", zone)?;
                must_be_member(id)
            }
            StagedChange::Replace { old, new } if old == new => {
                Err(Invalid::new("node", "a node can't take its own place"))
            }
            StagedChange::Replace { old, new } => {
                let is_staged =
                    |other: &StagedChange| matches!(other, StagedChange::Add(member) if member.id == *new);
                must_be_member(old)?;
                if self.plans.staged.iter().any(is_staged) { Ok(()) } else { must_be_member(new) }
            }
            StagedChange::Replicas(id, quorum) => {
                let known = self.keyspace_by_id(*id);
                let known =
                    known.ok_or_else(|| Invalid::new("keyspace", format!("there is no keyspace {id}")))?;
                let is_valid = quorum.is_valid(usize::from(quorum.n));
                let refused = || Invalid::new("n", "r and w must be from 1 to n, and n from 1 to 15");
                if is_valid { known.check_quorum(quorum.n, quorum.r, quorum.w) } else { Err(refused()) }
            }
        }
    }

    /// Checks that no node takes the place of another one and leaves at the same time.
    fn check_heirs(&self, staged: &StagedChange) -> Result<(), Invalid> {
        let others = self.plans.staged.iter().filter(|other| !staged.replaces(other));
        for (takes, leaves) in others.flat_map(|other| [(other, staged), (staged, other)]) {
            if let StagedChange::Replace { old, new } = takes
                && leaves.leaver() == Some(*new)
            {
                let problem = format!(
                    "{} can't take the place of {} and leave in the same change; `cluster clear` forgets all staged \
                     changes",
                    self.name_of(*new),
                    self.name_of(*old)
                );
                return Err(Invalid::new("node", problem));
            }
        }
        Ok(())
    }

    /// Makes all staged changes: new members join, and all partitions that get other owners begin to copy.
    pub(super) fn commit(&self, id: u64) -> Result<ClusterMap, EditError> {
        if self.plans.change.is_some() {
            return Err(EditError::Busy);
        }
        if self.plans.staged.is_empty() {
            return Err(EditError::NothingStaged);
        }
        let mut next = self.next_version()?;
        let mut members: BTreeMap<NodeId, Member> =
            self.layout.members.iter().map(|member| (member.id, member.clone())).collect();
        let mut change = Change { id, ..Change::default() };
        let mut heirs = BTreeMap::new();
        for staged in std::mem::take(&mut next.plans.staged) {
            if let StagedChange::Replicas(keyspace, _) = &staged
                && !self.plans.is_request(&staged)
            {
                Arc::make_mut(&mut next.modes).unchosen.remove(keyspace);
            }
            match staged {
                StagedChange::Add(member) => {
                    change.added.insert(member.id);
                    members.insert(member.id, member);
                }
                StagedChange::Leave(id, how) => drop(change.leaving.insert(id, how)),
                StagedChange::Replace { old, new } => {
                    change.leaving.insert(old, Departure::IsBanned);
                    heirs.insert(old, new);
                }
                StagedChange::Weight(id, weight) => {
                    members.get_mut(&id).ok_or_else(|| unknown(id))?.weight = weight
                }
                StagedChange::Zone(id, zone) => members.get_mut(&id).ok_or_else(|| unknown(id))?.zone = zone,
                StagedChange::Replicas(keyspace, quorum) => drop(change.quorums.insert(keyspace, quorum)),
            }
        }
        let members: Vec<Member> = members.into_values().collect();
        check_members(&members)?;
        change.former = Former::replaced(&self.layout.members, &members);
        next.layout.owners = Owners::Tables(self.layout.owners.to_tables(&self.keyspaces));
        next.replace_members(members);
        next.plans.voteless.extend(&change.added);
        next.plans.floors.retain(|node, _| self.member(*node).is_some());
        for newcomer in &change.added {
            next.raise_floor(*newcomer, Rank { joined: next.version, ..Rank::LEAST });
        }
        next.shrink_unchosen(&mut change);
        next.resize_ledger(&mut change);
        next.resize_volumes(&mut change);
        next.separate(&change.quorums);
        next.place_tables(&change, &heirs)?;
        next.plans.change = Some(change);
        Ok(next)
    }

    /// Splits the tables, so that all keyspaces of a table get the same new number of replicas, or none. They
    /// share one because hundreds of keyspaces may grow at once, and each table makes the map larger.
    fn separate(&mut self, quorums: &BTreeMap<KeyspaceId, Quorum>) {
        let Owners::Tables(tables) = &mut self.layout.owners else { return };
        let mut split_off = Vec::new();
        for table in &mut *tables {
            let mut by_number: BTreeMap<Option<u8>, BTreeMap<KeyspaceId, MapVersion>> = BTreeMap::new();
            for (keyspace, created) in &table.keyspaces {
                let number = quorums.get(keyspace).map(|quorum| quorum.n);
                by_number.entry(number).or_default().insert(*keyspace, *created);
            }
            let mut groups = by_number.into_values();
            table.keyspaces = groups.next().unwrap_or_default();
            split_off
                .extend(groups.map(|keyspaces| Table { keyspaces, partitions: table.partitions.clone() }));
        }
        tables.extend(split_off);
    }

    /// Chooses the next owners of all partitions, and lets them begin to copy. `heirs` take over what other members
    /// own.
    fn place_tables(&mut self, change: &Change, heirs: &BTreeMap<NodeId, NodeId>) -> Result<(), Invalid> {
        let version = self.version;
        let stays = |node: &Wanted| !change.leaving.contains_key(&node.id);
        let wanted: Vec<Wanted> = self.layout.wanted().into_iter().filter(stays).collect();
        let ids: Vec<NodeId> = self.layout.members.iter().map(|member| member.id).collect();
        let nodes: Vec<NodeId> = ids.iter().map(|id| heirs.get(id).copied().unwrap_or(*id)).collect();
        let keyspaces = &self.keyspaces;
        let Owners::Tables(tables) = &mut self.layout.owners else { return Ok(()) };
        for table in tables {
            let now = table.partitions.first().map_or(1, |first| first.owners.len());
            let new = table.keyspaces.keys().find_map(|keyspace| change.quorums.get(keyspace));
            // A list of owners has at most N_MAX nodes, so its length fits into a byte.
            let n = new.map_or(now as u8, |quorum| quorum.n);
            if usize::from(n) > wanted.len() {
                let found = keyspaces.iter().find(|keyspace| table.keyspaces.contains_key(&keyspace.id));
                let problem = format!(
                    "{} would stay, but each key of keyspace {:?} has {n} replicas: add a node first, or change that with \
                     `quoral cluster replicas`",
                    wanted.len(),
                    found.map_or("", |keyspace| &keyspace.name)
                );
                return Err(Invalid::new("nodes", problem));
            }
            let list = |assignment: &Assignment| assignment.owners.iter().map(|owner| owner.node).collect();
            let owners = table.partitions.iter().map(list).collect();
            let before = Placement { nodes: nodes.clone(), owners, notes: Vec::new() };
            let after = place(Some(&before), &wanted, self.partitions, n)?;
            let index = |at: &u16| ids.binary_search(&after.nodes[usize::from(*at)]).unwrap_or(0) as u16;
            for (assignment, owners) in table.partitions.iter_mut().zip(&after.owners) {
                let next: Vec<u16> = owners.iter().map(index).collect();
                if let Some(committed) = assignment.commit(&next, version) {
                    *assignment = committed;
                }
            }
        }
        Ok(())
    }
}

fn unknown(id: NodeId) -> Invalid {
    Invalid::new("node", format!("{id} is no member"))
}
