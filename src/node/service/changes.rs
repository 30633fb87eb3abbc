//! The changes of keyspaces and nodes in words, for the audit log.

use crate::ring::history::staged;
use crate::ring::keyspaces::KeyspaceChange;
use crate::ring::layout::ClusterMap;
use crate::ring::modes::IndexChange;
use crate::ring::sites::SiteChange;
use crate::ring::transition::plans::StagedChange;
use crate::ring::transition::staging::{ClusterEdit, OwnEdit};
use crate::types::error::quoted;

fn setting(name: &str, value: Option<impl ToString>) -> Option<String> {
    value.map(|value| format!("{name}={}", value.to_string()))
}

/// The name of the keyspace, and the settings that were asked for.
pub fn describe_keyspace_change(change: &KeyspaceChange) -> (&str, Option<String>) {
    let (name, settings) = match change {
        KeyspaceChange::Create(new) => (
            &new.name,
            vec![
                setting("conflicts", Some(new.conflicts)),
                setting("n", new.n),
                setting("r", new.r),
                setting("w", new.w),
                setting("sloppy", Some(new.sloppy)),
                setting("ttl_ms", new.ttl_ms),
                setting("feed", new.modes.feed),
                setting("restoring", new.modes.restoring.as_ref()),
                setting("table", new.modes.table.as_ref().map(|table| table.to_json())),
            ],
        ),
        KeyspaceChange::Update(name, update) => (
            name,
            vec![
                setting("r", update.r),
                setting("w", update.w),
                setting("sloppy", update.sloppy),
                setting("ttl_ms", update.ttl_ms.map(Option::unwrap_or_default)),
                setting("audit", update.audit),
                setting("feed", update.modes.feed),
                setting("restoring", update.modes.restoring.as_ref()),
                setting("table", update.modes.table.as_ref().map(|table| table.to_json())),
                update.index.as_ref().map(|change| match change {
                    IndexChange::Create(index) => format!("index={index}"),
                    IndexChange::Drop(name) => format!("drop_index={name}"),
                }),
                update.site.as_ref().map(|change| match change {
                    SiteChange::Add(link, site) => format!("add_site={link} name={}", quoted(&site.name)),
                    SiteChange::Remove(link) => format!("remove_site={link}"),
                }),
            ],
        ),
        KeyspaceChange::Drop(name) => return (name, None),
    };
    (name, Some(settings.into_iter().flatten().collect::<Vec<_>>().join(" ")))
}

/// A commit is described by what `map` has staged.
pub fn describe_edit(map: &ClusterMap, edit: &ClusterEdit) -> String {
    let commit = |first: Option<String>, changes: &[StagedChange]| {
        let changes = first.into_iter().chain(changes.iter().map(|change| staged(map, change)));
        format!("commit: {}", Vec::from_iter(changes).join(", "))
    };
    match edit {
        ClusterEdit::Stage(change) | ClusterEdit::Request(change) => staged(map, change),
        ClusterEdit::Withdraw(change) => format!("withdrawn: {}", staged(map, change)),
        ClusterEdit::Hold(lasts) => format!("hold for {} s", lasts.as_secs()),
        ClusterEdit::Clear => "clear".into(),
        ClusterEdit::Abort => "abort".into(),
        ClusterEdit::Own(OwnEdit::Abort) => match map.plans.being_removed() {
            Some(node) => format!("abort: {} has returned", map.name_of(node)),
            None => "abort: the change waits for a dead node".into(),
        },
        ClusterEdit::Commit(_) | ClusterEdit::Own(OwnEdit::Commit(_)) => commit(None, &map.plans.staged),
        ClusterEdit::Own(OwnEdit::Remove(node, _, along)) => {
            commit(Some(format!("the dead node {} is removed", map.name_of(*node))), along)
        }
        ClusterEdit::Own(OwnEdit::Refilled(_, name)) => format!("the refill hook has succeeded for {name}"),
        ClusterEdit::Own(OwnEdit::Nothing) => "the last automatic change was not made".into(),
        ClusterEdit::Own(OwnEdit::Rested) => "the nodes may act on a dead node again".into(),
    }
}
