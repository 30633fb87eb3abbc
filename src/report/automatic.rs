//! What the nodes will do by themselves, in words.

use std::time::Duration;

use super::status::words::how_long;
use crate::ring::automatic::Verdict;
use crate::ring::automatic::autopilot::Verdicts;
use crate::ring::automatic::dead::{self, Action, Step};
use crate::ring::transition::plans::Cure;

/// Empty if there is nothing to say. `rest` is what they have last done about a dead node, and for how much longer that counts.
/// `hook_failure` is known only to the node that runs the hook.
pub fn to_text(
    Verdicts { requests, dead }: &Verdicts,
    rest: Option<(Cure, Duration)>,
    hook_failure: Option<&str>,
) -> String {
    let about_dead = match dead {
        dead::Verdict::Idle | dead::Verdict::HasRested => None,
        dead::Verdict::Waits(wait) => Some(format!("the nodes remove no dead node for now: {wait}")),
        dead::Verdict::Takes(action) => Some(of_action(action, hook_failure)),
    };
    Vec::from_iter([rest.map(of_rest), about_dead, of_requests(requests)].into_iter().flatten()).join("; ")
}

fn of_rest((Cure { name, removal, .. }, left): (Cure, Duration)) -> String {
    let what = if removal.is_some() { "decided to remove" } else { "ordered an empty disk for" };
    format!(
        "the nodes have {what} {name}, and leave any other dead node alone for {}",
        how_long(left.as_secs())
    )
}

fn of_action(Action { step, name, after, .. }: &Action, hook_failure: Option<&str>) -> String {
    let what = match step {
        Step::Refill => format!("run the refill hook, to bring {name} back with an empty disk"),
        Step::Remove(_) => format!("remove {name}, and copy its data from the other replicas"),
        Step::Abort => format!("abort their change because of {name}"),
    };
    match (after.is_zero(), hook_failure.filter(|_| *step == Step::Refill)) {
        (false, _) => {
            format!("if {name} stays away for another {}, the nodes {what}", how_long(after.as_secs() + 1))
        }
        (true, Some(failure)) => format!("the nodes {what}. Its last run has failed ({failure})"),
        (true, None) => format!("the nodes now {what}"),
    }
}

fn of_requests(verdict: &Verdict) -> Option<String> {
    Some(match verdict {
        Verdict::Idle => return None,
        Verdict::Held(left) => format!(
            "automatic changes are on hold for another {}; `quoral cluster hold 0` ends that",
            how_long(left.as_secs())
        ),
        Verdict::Gathers(left) => format!(
            "the nodes wait {} for further requests, before they commit the staged changes",
            how_long(left.as_secs() + 1)
        ),
        Verdict::Waits(wait) => format!("the nodes don't commit the staged changes yet: {wait}"),
        Verdict::Forgets(_) => "the nodes are about to forget a new node that does not answer".into(),
        Verdict::Commits => "the nodes are about to commit the staged changes".into(),
    })
}
