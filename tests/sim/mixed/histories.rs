//! Gives the `cas` keyspaces of a scenario histories, and judges them with the checker of `tests/sim/changes`.

use quoral::types::policy::Conflicts;

use super::scenario::Scenario;
use crate::cas::run::Totals;
use crate::cas::stage::Stage;
use crate::changes::audit::Audit;
use crate::changes::checker::{Effect, Write};
use crate::history::{Action, Op};
use crate::transactions::client::KEYSPACE as GROUPS;

pub fn audits(scenario: &Scenario) -> Vec<Audit> {
    if !scenario.has_histories {
        return Vec::new();
    }
    let spaces =
        scenario.lanes.iter().map(|lane| &lane.space).filter(|space| space.conflicts == Conflicts::Cas);
    let names = spaces.map(|space| space.name.as_str()).chain(scenario.has_transactions.then_some(GROUPS));
    names.map(|name| Audit::new(name, false)).collect()
}

fn write_of(op: &Op) -> Write {
    Write {
        key: op.key.clone().into(),
        effect: match op.action {
            Action::Put(value) => Effect::Stores(Some(value.cast_signed())),
            _ => Effect::Deletes,
        },
        // The answers of Redis and DynamoDB have no stamps.
        stamp: op.stamp().filter(|stamp| *stamp != 0),
        began_ms: op.began_ms,
        acked_ms: op.is_acked().then_some(op.ended_ms),
    }
}

pub fn judge(audit: &Audit, stage: &mut Stage, totals: &mut Totals) -> Result<(), String> {
    let ops = stage.cluster.recorder.ops();
    let own = ops.iter().filter(|op| op.space.name == audit.keyspace && op.may_have_written());
    let writes = Vec::from_iter(own.map(write_of));
    // The clients of transactions don't record which values they write.
    audit.judge(stage, (audit.keyspace != GROUPS).then_some(&writes[..]), totals).map(drop)
}
