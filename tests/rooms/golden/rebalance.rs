//! The words of the scripts for the machines of transfers, by which a node gets whole trees of records.

use quoral::rebalance::agenda::{self, Agenda, Work};
use quoral::rebalance::pace;
use quoral::rebalance::position::Position;
use quoral::rebalance::transfers::{Effect, Event, Outcome, Transfers, Wanted};
use quoral::ring::transition::partition_copy::{self, TakePage};
use quoral::ring::transition::stake::{Source, Ticket};
use quoral::types::ids::MapVersion;

use super::*;

/// Trees are named by the number of their partition.
fn tree(text: &str) -> TreeId {
    TreeId { partition: PartitionId(text.parse().expect("a number")), keyspace: KeyspaceId(1) }
}

/// `3:n1,n2` is tree 3 with its sources. `3:n1@k` was received up to the key `k`, and `3:n1@end` as a whole.
fn wanted(text: &&str) -> Wanted {
    let (number, rest) = text.split_once(':').expect("tree:sources");
    let (sources, position) = rest.split_once('@').unwrap_or((rest, ""));
    let position = match position {
        "end" => Position::End,
        key => Position::After(key.into()),
    };
    Wanted { tree: tree(number), sources: nodes(sources), position }
}

pub fn transfers(_: &[&str]) -> Box<dyn Scripted> {
    Script::boxed(event, effect, Transfers::default())
}

fn event(words: &[&str]) -> Event {
    match words {
        ["wanted", trees @ ..] => Event::Wanted(trees.iter().map(wanted).collect()),
        ["reachable"] => Event::Reachable(BTreeSet::new()),
        ["reachable", which] => Event::Reachable(nodes(which).into_iter().collect()),
        ["stored", number, last, "more"] => Event::Asked(tree(number), Outcome::Stored((*last).into(), true)),
        ["stored", number, last] => Event::Asked(tree(number), Outcome::Stored((*last).into(), false)),
        ["failed", number] => Event::Asked(tree(number), Outcome::Failed),
        ["wake"] => Event::Wake,
        other => panic!("no event of transfers: {other:?}"),
    }
}

fn effect(effect: &Effect) -> String {
    match effect {
        Effect::Ask(tree, source, after) => {
            let after = if after.is_empty() { "begin".into() } else { String::from_utf8_lossy(after) };
            format!("ask {} for {} after={after}", name(*source), tree.partition)
        }
        Effect::Compare(tree) => format!("compare {}", tree.partition),
        Effect::HoldBack(tree) => format!("hold-back {}", tree.partition),
        Effect::Arm(at) => format!("arm at={}", at.0),
    }
}

pub fn pace(words: &[&str]) -> Box<dyn Scripted> {
    let rate = options(words).get("rate").map(|rate| rate.parse().expect("a number"));
    Box::new(PaceScript(Script { machine: pace::Pace::new(rate), event: pace_event, effect: pace_effect }))
}

/// The word `next` shows the size of the next page, and `small` the number of small trees at a time.
struct PaceScript(Script<pace::Pace>);

impl Scripted for PaceScript {
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        let pace = &self.0.machine;
        match words {
            ["next"] => vec![format!("{} records, {} KiB", pace.records(), pace.bytes() >> 10)],
            ["small"] => vec![format!("{} trees", pace.small_trees())],
            _ => self.0.feed(now, words),
        }
    }
}

fn pace_event(words: &[&str]) -> pace::Event {
    assert_eq!(words[0], "page", "no event of a pace: {words:?}");
    let o = options(words);
    let number = |name: &str| o.get(name).map_or(0, |text| text.parse().expect("a number"));
    pace::Event::Stored {
        bytes: number("bytes"),
        answered_in: (!words.contains(&"small")).then(|| Duration::from_millis(number("answered"))),
        stored_in: Duration::from_millis(number("stored")),
        is_busy: words.contains(&"busy"),
        is_planned: words.contains(&"planned"),
    }
}

fn pace_effect(effect: &pace::Effect) -> String {
    let pace::Effect::Rest(time) = effect;
    format!("rest {time:?}")
}

pub fn agenda(_: &[&str]) -> Box<dyn Scripted> {
    Script::boxed(agenda_event, agenda_effect, Agenda::default())
}

/// `3:take` is what the copy 3 wants: to take its first page. `3:take@k` means the page after the key `k`, and `take-later`
/// a page that may wait.
fn task(text: &str) -> agenda::Task {
    let (number, what) = text.split_once(':').expect("copy:task");
    let version = MapVersion(1);
    let ticket =
        Ticket { source: Source { node: NodeId(1), since: version }, epoch: version, since: version };
    let take = |what: &str, after: Option<&str>| {
        let after = after.map(|key| key.to_owned().into());
        partition_copy::Effect::Take(TakePage { ticket, after, may_wait: what == "take-later" })
    };
    let task = match what.split_once('@') {
        Some((what @ ("take" | "take-later"), key)) => take(what, Some(key)),
        Some(("arm", at)) => partition_copy::Effect::Arm(Mono(at.parse().expect("a number"))),
        _ => match what {
            "take" | "take-later" => take(what, None),
            "compare" => partition_copy::Effect::Compare(ticket),
            "hand-on" => partition_copy::Effect::HandOn,
            "delete" => partition_copy::Effect::Delete,
            other => panic!("no copy wants {other:?}"),
        },
    };
    (tree(number), task)
}

fn agenda_event(words: &[&str]) -> agenda::Event {
    let again = || words.get(2).map(|text| task(text));
    match words {
        ["wanted", tasks @ ..] => agenda::Event::Wanted(tasks.iter().map(|text| task(text)).collect()),
        ["small", tasks @ ..] => agenda::Event::WantedBySmall(tasks.iter().map(|text| task(text)).collect()),
        ["ended", "small", ..] => agenda::Event::Ended(Work::Small, again()),
        ["ended", "copying", ..] => agenda::Event::Ended(Work::Copying, again()),
        ["ended", "leaving", ..] => agenda::Event::Ended(Work::Leaving, again()),
        ["disk", how] => agenda::Event::Disk { is_crowded: *how == "crowded" },
        ["wake"] => agenda::Event::Wake,
        other => panic!("no event of an agenda: {other:?}"),
    }
}

fn agenda_effect(effect: &agenda::Effect) -> String {
    match effect {
        agenda::Effect::Begin(_, (tree, task)) => {
            let what = match task {
                partition_copy::Effect::Take(TakePage { after, may_wait, .. }) => {
                    let after = after.as_ref().map(|key| format!(" after={}", String::from_utf8_lossy(key)));
                    let take = if *may_wait { "take-later" } else { "take" };
                    take.to_owned() + &after.unwrap_or_default()
                }
                partition_copy::Effect::Compare(_) => "compare".to_owned(),
                partition_copy::Effect::HandOn => "hand-on".to_owned(),
                partition_copy::Effect::Delete => "delete".to_owned(),
                partition_copy::Effect::Arm(_) => panic!("an alarm is no work"),
            };
            format!("begin {} {what}", tree.partition)
        }
        agenda::Effect::Ring(tree) => format!("ring {}", tree.partition),
        agenda::Effect::Arm(at) => format!("arm at={}", at.0),
    }
}
