//! The words of the scripts for transactions on the keys `a` and `b`.
//!
//! `found open attempt=1 stamp=5` is a record of the ledger, perhaps with `finished` or `other-request`. The runner's attempts count from 1.
//! With `at=9` it has a commit stamp, and `bans=1,2` are its bans. `held:7` is a hold that tells the stamp 7.
//! A runner with `keys=300` also has the keys `k002` to `k299`, and `held*9` stands for nine holds.

use quoral::quorum::transaction::bans::Ban;
use quoral::quorum::transaction::finisher::{self, Finisher, Goal, MetHold};
use quoral::quorum::transaction::ledger::{Call, CallResult, Entry, Participant, Recorded, State, Swap};
use quoral::quorum::transaction::messages::{Answer, Effect, Event, HoldState, Plan};
use quoral::quorum::transaction::runner::Runner;
use quoral::types::ids::{IdReuse, Nonce};
use quoral::types::key::Key;
use quoral::version::cas::holder::{AttemptId, Fate, Holder, RunBy, Token};
use quoral::version::cas::receipts::Outcome;

use super::*;

const TOKEN: Token = Token([0; 16]);
const RUN_BY: RunBy =
    RunBy { node: NodeId(1), process: Nonce(1), began: WallMs(0), timeout: Duration::from_secs(5) };
const KEYS: [&str; 2] = ["a", "b"];

fn number(words: &[&str], name: &str) -> u64 {
    options(words).get(name).map_or(0, |text| text.parse().expect("a number"))
}

fn participant(key: &str) -> Participant {
    Participant { keyspace: KeyspaceId(1), key: Key::new(key.as_bytes().to_vec(), "").expect("a key") }
}

fn key_at(position: usize) -> String {
    KEYS.get(position).map_or_else(|| format!("k{position:03}"), |key| (*key).to_owned())
}

fn show_keys(keys: &[String]) -> String {
    if let [first, _, .., last] = keys { format!("{first}..{last}") } else { keys.join(",") }
}

fn entry(words: &[&str]) -> Entry {
    Entry {
        attempt: AttemptId(number(words, "attempt")),
        state: match words[0] {
            "open" => State::Open,
            "committed" => State::Committed(Vec::new()),
            "refused" => State::Refused(Vec::new()),
            "aborted" => State::Aborted,
            other => panic!("not a state: {other}"),
        },
        fingerprint: [words.contains(&"other-request").into(); 16],
        is_named: !words.contains(&"unnamed"),
        keys: if words.contains(&"finished") { Vec::new() } else { KEYS.map(participant).into() },
        runner: node("n1"),
        began: WallMs(0),
        timeout: Duration::from_secs(5),
        commit_stamp: options(words).contains_key("at").then(|| Stamp(number(words, "at"))),
        bans: options(words).get("bans").map_or(Vec::new(), |bans| {
            bans.split(',')
                .map(|attempt| Ban::of(AttemptId(attempt.parse().expect("a number")), RUN_BY))
                .collect()
        }),
    }
}

fn call_result(words: &[&str]) -> CallResult {
    match words {
        ["released"] => CallResult::Released,
        ["found", "nothing"] => CallResult::Found(None),
        ["found", rest @ ..] => {
            CallResult::Found(Some(Recorded { entry: entry(rest), stamp: Stamp(number(rest, "stamp")) }))
        }
        _ => panic!("not a result: {words:?}"),
    }
}

fn show_call(call: &Call) -> String {
    match call {
        Call::Read => "look up".into(),
        Call::Swap(Swap { replaces, entry }) => {
            let verb = match entry.state {
                State::Aborted if !entry.bans.is_empty() => "keep",
                _ if entry.is_finished() => "finish",
                State::Open => "open",
                State::Committed(_) => "commit",
                State::Refused(_) => "refuse",
                State::Aborted => "abort",
            };
            let condition = replaces.map_or("absent".into(), |stamp| format!("stamp={}", stamp.0));
            let at = entry.commit_stamp.map_or(String::new(), |stamp| format!(" at={}", stamp.0));
            let bans = String::from_iter(entry.bans.iter().map(|ban| format!(" ban={}", ban.attempt.0)));
            format!("{verb} attempt={}{at}{bans} if {condition}", entry.attempt.0)
        }
        Call::Release(keys, release) => {
            let keys =
                Vec::from_iter(keys.iter().map(|held| held.key.partition_key().escape_ascii().to_string()));
            let verb = match release.fate {
                Fate::Dropped => "drop".into(),
                Fate::Applied => "apply".into(),
                Fate::AppliedAt(stamp) => format!("apply at={}", stamp.0),
            };
            format!("{verb} {} attempt={}", show_keys(&keys), release.holder.attempt.0)
        }
    }
}

fn hold_states(word: &str) -> Vec<HoldState> {
    let (word, count) = word.split_once('*').unwrap_or((word, "1"));
    vec![hold_state(word); count.parse().expect("a number")]
}

fn hold_state(word: &str) -> HoldState {
    let (word, stamp) =
        word.split_once(':').map_or((word, 1), |(word, stamp)| (word, stamp.parse().expect("a stamp")));
    match word {
        "held" => HoldState::Judged(Outcome::Applied { stamp: Stamp(stamp), sum: 0 }, Stamp(stamp)),
        "checked" => HoldState::Judged(Outcome::Applied { stamp: Stamp(0), sum: 0 }, Stamp(stamp)),
        "refused" => HoldState::Judged(Outcome::Unchanged, Stamp(0)),
        "busy" => HoldState::Wanted,
        "crossed" => HoldState::Crossed,
        "unknown" => HoldState::Failed(Applied::Maybe),
        other => panic!("not the state of a hold: {other}"),
    }
}

/// The plan may have `dynamodb`, `unnamed`, `feed`, `amended`, `keys=` and `wall=`.
pub fn runner(plan: &[&str]) -> Box<dyn Scripted> {
    let event = |words: &[&str]| match words {
        ["start"] => Event::Start,
        ["doubt"] => Event::Doubt,
        ["failed"] => Event::Called(None),
        ["keys", states @ ..] => Event::Asked(states.iter().copied().flat_map(hold_states).collect()),
        _ => Event::Called(Some(call_result(words))),
    };
    let effect = |effect: &Effect| match effect {
        Effect::Call(call) => show_call(call),
        Effect::Ask { positions, holder, waits } => {
            let keys = Vec::from_iter(positions.clone().map(key_at));
            format!("ask {} attempt={} waits={waits}", show_keys(&keys), holder.attempt.0)
        }
        Effect::Amend(holder) => format!("amend attempt={}", holder.attempt.0),
        Effect::Retire(holder) => format!("retire attempt={}", holder.attempt.0),
        Effect::Answer(Answer::Committed(_)) => "answer committed".into(),
        Effect::Answer(Answer::Refused(_)) => "answer refused".into(),
        Effect::Answer(other) => format!("answer {other:?}"),
    };
    let keys = KEYS.len().max(number(plan, "keys") as usize);
    let id_reuse = if plan.contains(&"repeating-ids") {
        IdReuse::ByAnyRequest
    } else if plan.contains(&"dynamodb") {
        IdReuse::ByOtherRequest
    } else {
        IdReuse::Never
    };
    Script::boxed(
        event,
        effect,
        Runner::new(Plan {
            token: TOKEN,
            entry: Entry {
                began: WallMs(number(plan, "wall")),
                is_named: !plan.contains(&"unnamed"),
                keys: (0..keys).map(|position| participant(&key_at(position))).collect(),
                ..entry(&["open"])
            },
            began: Mono(0),
            process: Nonce(1),
            id_reuse,
            awaits_releases: plan.contains(&"feed"),
            is_amended: plan.contains(&"amended"),
        }),
    )
}

/// With `attempt=` it has met a hold on `a`, and otherwise it is the job. `age=` is in milliseconds. With `opened` the hold
/// names no runner.
pub fn finisher(plan: &[&str]) -> Box<dyn Scripted> {
    let age = number(plan, "age");
    let away = options(plan).get("away").map(|away| node(away)).into_iter().collect();
    let run_by = RunBy { node: node("n1"), ..RUN_BY };
    let goal = match number(plan, "attempt") {
        0 => Goal::All(Duration::from_millis(age)),
        attempt => Goal::Key(MetHold {
            key: participant("a"),
            holder: Holder {
                token: TOKEN,
                attempt: AttemptId(attempt),
                run_by: (!plan.contains(&"opened")).then_some(run_by),
            },
            may_abort: !plan.contains(&"reads"),
            now: WallMs(age),
            away,
        }),
    };
    let effect = |effect: &finisher::Effect| match effect {
        finisher::Effect::Call(call) => show_call(call),
        finisher::Effect::End(ending) => format!("end {ending:?}"),
    };
    Script::boxed(call_result, effect, Finisher::new(TOKEN, goal))
}
