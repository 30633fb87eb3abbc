//! The words of the scripts for the machines that run requests: puts, reads, forwarded writes, and the search for
//! an earlier attempt.

use super::*;

/// `second` and `w2` are the second list of owners, in a joint phase. With the word `offers` the put makes offers.
pub fn put_plan(words: &[&str]) -> put::plan::Plan {
    let o = options(words);
    let down = nodes(o.get("down").map_or("", String::as_str));
    let list = |text: &str| nodes(text).into_iter().map(|n| (n, !down.contains(&n))).collect();
    let number = |name: &str| o[name].parse().expect("a number");
    put::plan::Plan {
        me: node(&o["me"]),
        homes: list(&o["homes"]),
        fallbacks: nodes(o.get("fallbacks").map_or("", String::as_str)),
        stand_in_after: Duration::from_micros(100),
        distance: distance(words),
        w: number("w"),
        second: o.get("second").map(|homes| put::plan::Second { homes: list(homes), w: number("w2") }),
        makes_offers: words.contains(&"offers"),
        silent: nodes(o.get("silent").map_or("", String::as_str)).into_iter().collect(),
        deadline: Mono(5_000),
        layout_version: LayoutVersion(1),
    }
}

pub fn put(words: &[&str]) -> Box<dyn Scripted> {
    Script::boxed(put_event, put_effect, put::Put::new(put_plan(words)))
}

fn put_event(words: &[&str]) -> put::Event {
    let o = options(words);
    let answered = |from: &str, answer| put::Event::Answered {
        from: node(from),
        round: o.get("round").map_or(0, |r| r.parse().expect("a number")),
        answer,
    };
    match words {
        ["start"] => put::Event::Start,
        ["made"] => put::Event::Made,
        ["stored"] => put::Event::Stored,
        ["store-failed"] => put::Event::StoreFailed(Cause::Storage("full".into())),
        ["store-in-doubt"] => put::Event::StoreFailed(Cause::InDoubt("a sync failed".into())),
        ["stand-in-due"] => put::Event::StandInDue,
        ["silent", silent] => put::Event::Silent(node(silent)),
        ["deadline"] => put::Event::Deadline,
        ["map-changed", ..] => put::Event::MapChanged(Box::new(put_plan(words))),
        ["acked", from, ..] => answered(from, put::Answer::Acked),
        ["refused", from, ..] => answered(from, put::Answer::Refused),
        ["lost", from, ..] => answered(from, put::Answer::Lost),
        ["drawn", stamp] => put::Event::Drawn(consent::stamp(stamp)),
        ["patience-over"] => put::Event::PatienceOver,
        ["id-taken"] => put::Event::IdTaken,
        [from, verb @ ("accepts" | "stores" | "refuses" | "misses"), offer @ ..] => {
            let offer = consent::offer(offer);
            let vote = if *verb == "misses" { None } else { Some(consent::vote(offer, words)) };
            put::Event::Voted { from: node(from), offer, vote }
        }
        other => panic!("no event of a put: {other:?}"),
    }
}

fn put_effect(effect: &put::Effect) -> String {
    match effect {
        put::Effect::Arm(at) => format!("arm at={}", at.0),
        put::Effect::ArmStandIn(at) => format!("arm-stand-in at={}", at.0),
        put::Effect::StandIn { to, home, round } => {
            format!("stand-in {} for {} round={round}", name(*to), name(*home))
        }
        put::Effect::ArmPatience(at) => format!("arm-patience at={}", at.0),
        put::Effect::Draw { above } => format!("draw above={}", above.0),
        put::Effect::Offer { to, offer } => format!("offer {} {}", name(*to), consent::show_offer(*offer)),
        put::Effect::Repeated { stamp, is_final } => {
            format!("repeated {}{}", stamp.0, if *is_final { "" } else { " sloppy" })
        }
        put::Effect::Mint { round } => format!("mint round={round}"),
        put::Effect::StoreAgain { round } => format!("store-again round={round}"),
        put::Effect::Send { to, round } => format!("send {} round={round}", name(*to)),
        put::Effect::Reply(Ok(done)) => {
            let sloppy = if done.sloppy { " sloppy" } else { "" };
            format!("reply ok acks={} round={}{sloppy}", done.acks, done.round)
        }
        put::Effect::Reply(Err(failure)) => format!("reply {}", show_failure(failure)),
        put::Effect::Hint(to) => format!("hint {}", name(*to)),
        put::Effect::Finished => "finished".into(),
    }
}

pub fn read(words: &[&str]) -> Box<dyn Scripted> {
    let o = options(words);
    let homes = nodes(&o["homes"]);
    let down = nodes(o.get("down").map_or("", String::as_str));
    let second = o.get("second").map(|second| read::Second {
        homes: nodes(second).into(),
        r: o["r2"].parse().expect("a number"),
        holders: o.get("holders2").map_or(0, |h| h.parse().expect("a number")),
    });
    Script::boxed(
        read_event,
        read_effect,
        read::Read::new(read::Plan {
            candidates: match o.get("candidates") {
                Some(candidates) => nodes(candidates).into(),
                None => homes.iter().copied().filter(|n| !down.contains(n)).collect(),
            },
            homes: homes.into(),
            r: o["r"].parse().expect("a number"),
            holders: o.get("holders").map_or(0, |h| h.parse().expect("a number")),
            second,
            floor: o.get("floor").map(|floor| {
                let stamp = floor.trim_start_matches('v').parse().expect("a number");
                Floor::Lww(Stamp(stamp), NodeId(1))
            }),
            deadline: Mono(5_000),
            hedge_after: Duration::from_micros(100),
            layout_version: LayoutVersion(1),
        }),
    )
}

fn read_event(words: &[&str]) -> read::Event<Single> {
    let number = |text: &&str| text.parse().expect("a number");
    match words {
        ["start"] => read::Event::Start,
        ["answer", from, version] => read::Event::Answered(node(from), record(version)),
        ["failed", from] => read::Event::Failed(node(from)),
        ["repaired", from, generation] => read::Event::Repaired(node(from), number(generation)),
        ["repair-failed", from, generation] => read::Event::RepairFailed(node(from), number(generation)),
        ["outdated", from, generation] => read::Event::Outdated(node(from), number(generation)),
        ["hedge"] => read::Event::HedgeDue,
        ["deadline"] => read::Event::Deadline,
        other => panic!("no event of a read: {other:?}"),
    }
}

fn read_effect(effect: &read::Effect<Single>) -> String {
    match effect {
        read::Effect::ArmDeadline(at) => format!("arm-deadline at={}", at.0),
        read::Effect::ArmHedge(at) => format!("arm-hedge at={}", at.0),
        read::Effect::Fetch(to) => format!("fetch {}", name(*to)),
        read::Effect::Repair(to, generation, record) => {
            format!("repair {} {} generation={generation}", name(*to), show(&Some(record.clone())))
        }
        read::Effect::Reply(Ok(done)) => {
            format!("reply {} replies={} repaired={}", show(&done.answer), done.replies, done.repaired)
        }
        read::Effect::Reply(Err(failure)) => format!("reply {}", show_failure(failure)),
        read::Effect::Finished => "finished".into(),
    }
}

/// The causes that a script can name.
pub fn failure(cause: &str, applied: &str) -> Box<Failure> {
    let cause = match cause {
        "unavailable" => Cause::Unavailable,
        "too-few" => Cause::TooFewAcks,
        "storage" => Cause::Storage("full".into()),
        other => panic!("no cause of a failure: {other:?}"),
    };
    let applied = if applied == "applied=maybe" { Applied::Maybe } else { Applied::No };
    Box::new(Failure { applied, ..Failure::early(cause) })
}

/// The client waits for a second. Times are in milliseconds.
pub fn forward(words: &[&str]) -> Box<dyn Scripted> {
    let patience = forward::Patience::of(words.contains(&"request-id"), words.contains(&"sloppy"));
    let homes = nodes(&options(words)["homes"]);
    let plan = forward::Plan { homes, deadline: Mono(1_000_000), patience, distance: distance(words) };
    Script::boxed(forward_event, forward_effect, forward::Forward::new(plan))
}

pub fn forward_event(words: &[&str]) -> forward::Event {
    match words {
        ["start"] => forward::Event::Start,
        ["not-taken"] => forward::Event::NotTaken,
        ["silent"] => forward::Event::Silent,
        ["passed-over"] => forward::Event::PassedOver,
        ["failed", cause, applied] => forward::Event::Failed(failure(cause, applied)),
        other => panic!("no event of a forwarded write: {other:?}"),
    }
}

pub fn forward_effect(effect: &forward::Effect) -> String {
    use forward::ForwardOutcome::{Failed, NotTaken, Unknown};
    match effect {
        forward::Effect::Send { to, wait, timeout } => {
            format!("send {} wait={} timeout={}", name(*to), wait.as_millis(), timeout.as_millis())
        }
        forward::Effect::Finish(Unknown(node)) => format!("finish unknown {}", name(*node)),
        forward::Effect::Finish(Failed(failure)) => {
            let applied = if failure.applied == Applied::No { "no" } else { "maybe" };
            format!("finish failed applied={applied}: {}", failure.problem())
        }
        forward::Effect::Finish(NotTaken { out_of_time: None }) => "finish not-taken".into(),
        forward::Effect::Finish(NotTaken { out_of_time: Some(node) }) => {
            format!("finish not-taken out-of-time={}", name(*node))
        }
    }
}

pub fn recall(words: &[&str]) -> Box<dyn Scripted> {
    let o = options(words);
    let number = |name: &str| o[name].parse().expect("a number");
    let n = number("n");
    let plan = recall::Plan {
        n,
        is_home: !words.contains(&"not-home"),
        w: number("w"),
        memory: match (words.contains(&"lost-disk"), words.contains(&"joined-lately")) {
            (true, _) => recall::Memory::Lost,
            (false, true) => recall::Memory::Short,
            (false, false) => recall::Memory::Whole,
        },
        is_sloppy: words.contains(&"sloppy"),
        asked: o.get("asked").map_or(n - 1, |asked| asked.parse().expect("a number")),
        deadline: Mono(1_000_000),
    };
    Script::boxed(recall_event, recall_effect, recall::Recall::new(plan))
}

fn recall_event(words: &[&str]) -> recall::Event {
    match words {
        ["start"] => recall::Event::Start,
        ["remembers", from] => recall::Event::Remembers(node(from)),
        ["remembers-nothing"] => recall::Event::RemembersNothing,
        ["joined-lately"] => recall::Event::JoinedLately,
        ["failed"] => recall::Event::Failed,
        ["alarm"] => recall::Event::Alarm,
        other => panic!("no event of a recall: {other:?}"),
    }
}

fn recall_effect(effect: &recall::Effect) -> String {
    match effect {
        recall::Effect::Arm(at) => format!("arm at={}", at.0),
        recall::Effect::Repeated(node) => format!("repeated {}", name(*node)),
        recall::Effect::New => "new".into(),
        recall::Effect::Unavailable => "unavailable".into(),
    }
}
