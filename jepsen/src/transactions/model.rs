//! What a group of keys is used for, and which checker judges it.

use std::collections::BTreeMap;

use super::operation::{Breach, GROUP, Operation};
use super::{bank, lists};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Model {
    Bank,
    Lists,
}

pub struct Judgement<'a> {
    /// The first breach in each group.
    pub breaches: Vec<Breach<'a>>,
    /// The acknowledged writes of several keys.
    pub commits: u64,
    /// The answered reads of a whole group.
    pub snapshots: u64,
}

impl Judgement<'_> {
    /// A store that refuses all transactions breaks no promise.
    pub fn proves_nothing(&self) -> bool {
        self.commits == 0 || self.snapshots == 0
    }
}

impl Model {
    pub const BOTH: &[Model] = &[Model::Bank, Model::Lists];

    /// The groups take the models of a run in turns.
    pub fn of(group: u64, among: &[Model]) -> Model {
        among[group as usize % among.len()]
    }

    pub fn name(self) -> &'static str {
        match self {
            Model::Bank => "bank",
            Model::Lists => "list-append",
        }
    }

    /// Judges the groups that have this model.
    pub fn judge<'a>(self, among: &[Model], operations: &'a [Operation]) -> Judgement<'a> {
        let mut groups: BTreeMap<u64, Vec<&Operation>> = BTreeMap::new();
        let mut commits = 0;
        let mut snapshots = 0;
        for operation in operations.iter().filter(|one| Model::of(one.group, among) == self) {
            groups.entry(operation.group).or_default().push(operation);
            if operation.is_done() {
                commits += u64::from(operation.writes.len() > 1);
                snapshots += u64::from(operation.writes.is_empty() && operation.reads.len() as u64 == GROUP);
            }
        }
        let breaches = groups.values().filter_map(|group| match self {
            Model::Bank => bank::check(group).err(),
            Model::Lists => lists::check(group).err(),
        });
        Judgement { breaches: breaches.collect(), commits, snapshots }
    }
}
