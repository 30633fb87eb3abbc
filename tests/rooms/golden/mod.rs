//! Golden scripts: one file for each rule of a state machine, in a folder beside the machine.
//!
//! The first line of a script states the rule. A line that begins with `put`, `read`, `hints` or another
//! machine's name makes a new machine with the given plan. A line `> event` passes an event to it. The lines
//! below are exactly the effects that it must ask for, in order. After each event, the invariants of the
//! machine are checked. Each event is a microsecond later than the one before, or at the time of a line `at
//! TIME`.
//!
//! `UPDATE_GOLDEN=1 cargo test --test rooms golden` writes into the scripts what the machines do now. Read the
//! difference before you commit it.

mod acceptor;
mod automatic;
mod autopilot;
mod background;
mod cas;
mod consent;
mod cut;
mod dating;
mod dead;
mod disks;
mod dispatch;
mod feed;
mod filer;
mod founding;
mod holds;
mod lease;
mod own_copy;
mod owners;
mod purge;
mod query;
mod quorum;
mod quota;
mod range;
mod rebalance;
mod replay;
mod rescue;
mod rest;
mod sites;
mod transaction;
mod whole;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quoral::antientropy::exchange::{self, Exchange};
use quoral::antientropy::pass::{self, Pass};
use quoral::antientropy::shared::SharedTree;
use quoral::antientropy::tree::TreeNode;
use quoral::hinted::delivery;
use quoral::machine::Machine;
use quoral::quorum::page::Single;
use quoral::quorum::{forward, put, read, recall};
use quoral::replica::heal::{self, Heal};
use quoral::replica::pace::{self, Pace};
use quoral::replica::scrub::Position;
use quoral::types::error::{Applied, Cause, Failure};
use quoral::types::ids::{KeyspaceId, LayoutVersion, NodeId, PartitionId, TreeId};
use quoral::types::policy::Conflicts;
use quoral::types::time::{Mono, WallMs};
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record};
use quoral::version::session::Floor;

fn node(text: &str) -> NodeId {
    NodeId(text.trim_start_matches('n').parse().unwrap_or_else(|_| panic!("a node like n1, not {text:?}")))
}

fn name(id: NodeId) -> String {
    format!("n{}", id.0)
}

/// The `key=value` words of a line.
fn options(words: &[&str]) -> BTreeMap<String, String> {
    let pair = |word: &&str| word.split_once('=').map(|(k, v)| (k.to_owned(), v.to_owned()));
    words.iter().filter_map(pair).collect()
}

fn nodes(text: &str) -> Vec<NodeId> {
    text.split(',').filter(|t| !t.is_empty()).map(node).collect()
}

/// An `lww` record with this stamp, for example `v7`. `none` means that there is no record.
fn record(text: &str) -> Single {
    let stamp: u64 = text.trim_start_matches('v').parse().ok()?;
    let payload = Payload::Value(text.to_owned().into());
    Some(Arc::new(Record::Lww(LwwVersion {
        stamp: Stamp(stamp),
        node: NodeId(1),
        payload,
        expires_at: None,
        request: None,
    })))
}

fn show(record: &Single) -> String {
    record.as_ref().map_or("none".into(), |record| format!("v{}", record.stamp().0))
}

/// The cause of a failure, and whether the request may have been applied.
fn show_cause(failure: &Failure) -> String {
    let cause = match &failure.cause {
        Cause::Unavailable => "unavailable",
        Cause::TooFewAcks => "too-few",
        Cause::BehindSession => "behind-session",
        Cause::Storage(_) => "storage",
        Cause::InDoubt(_) => "in-doubt",
        Cause::Overloaded(_) => "overloaded",
        Cause::NotBegun => "not-begun",
        Cause::OwnersChanged(_) => "owners-changed",
        Cause::Invalid(_) => "invalid",
        other => panic!("not in a script: {other:?}"),
    };
    let applied = if failure.applied == Applied::No { "no" } else { "maybe" };
    format!("{cause} applied={applied}")
}

fn show_failure(failure: &Failure) -> String {
    let Failure { required, received, alive, .. } = failure;
    format!("failed {} required={required} received={received} alive={alive}", show_cause(failure))
}

/// A machine that a script can talk to.
trait Scripted {
    /// Passes an event to the machine. Returns the effects that it asks for.
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String>;
}

/// A machine, and the functions that translate between its types and the words of a script.
struct Script<M: Machine> {
    machine: M,
    event: fn(&[&str]) -> M::Event,
    effect: fn(&M::Effect) -> String,
}

impl<M: Machine + 'static> Script<M> {
    fn boxed(
        event: fn(&[&str]) -> M::Event,
        effect: fn(&M::Effect) -> String,
        machine: M,
    ) -> Box<dyn Scripted> {
        Box::new(Script { machine, event, effect })
    }
}

impl<M: Machine> Scripted for Script<M> {
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        let mut effects = Vec::new();
        self.machine.step(now, (self.event)(words), &mut effects);
        self.machine.check_invariants();
        effects.iter().map(self.effect).collect()
    }
}

/// Makes a machine from the words of its plan.
type Begin = fn(&[&str]) -> Box<dyn Scripted>;

/// The machines, by the first word of the line that makes one.
const MACHINES: [(&str, Begin); 53] = [
    ("put", quorum::put),
    ("consent", consent::consent),
    ("rescuer", rescue::rescuer),
    ("write", write::write),
    ("read", quorum::read),
    ("own-copy", own_copy::wait),
    ("forward", quorum::forward),
    ("recall", quorum::recall),
    ("query", query::query),
    ("lease", lease::lease),
    ("quota", quota::quota),
    ("hints", background::hint),
    ("exchange", background::exchange),
    ("pass", background::pass),
    ("heal", background::heal),
    ("rests", rest::rests),
    ("range", range::range),
    ("scrub", background::scrub),
    ("probation", purge::probation),
    ("reports", purge::reports),
    ("reap", purge::reap),
    ("partition-copy", owners::partition_copy),
    ("partition", owners::partition),
    ("transfers", rebalance::transfers),
    ("pace", rebalance::pace),
    ("agenda", rebalance::agenda),
    ("founder", founding::founder),
    ("witness", disks::witness),
    ("automatic", automatic::judge),
    ("dead", dead::judge),
    ("autopilot", autopilot::autopilot),
    ("sessions", replay::sessions),
    ("proposer", cas::proposer),
    ("dispatch", dispatch::dispatch),
    ("repeats", dispatch::repeats),
    ("acceptor", acceptor::acceptor),
    ("cas-get", cas::get),
    ("receipts", cas::receipts),
    ("runner", transaction::runner),
    ("finisher", transaction::finisher),
    ("held-keys", holds::list),
    ("reader", holds::reader),
    ("read-only", holds::snapshot),
    ("census", whole::census),
    ("notes", whole::notes),
    ("rereads", whole::rereads),
    ("passes", cut::passes),
    ("feed", feed::feed),
    ("filer", filer::filer),
    ("dating", dating::dating),
    ("lookup", feed::lookup),
    ("mirror", sites::mirror),
    ("sites", sites::sites),
];

/// Runs a script. Returns it with the effects that the machines really asked for.
fn run(text: &str) -> String {
    let mut out = String::new();
    let mut machine: Option<Box<dyn Scripted>> = None;
    let mut now = 0;
    for line in text.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut effects = Vec::new();
        match words.as_slice() {
            [] | ["#", ..] => {}
            ["at", time] => now = time.parse::<u64>().expect("a number") - 1,
            [">", event @ ..] => {
                now += 1;
                effects = machine.as_mut().expect("a plan comes first").feed(Mono(now), event);
            }
            [first, plan @ ..] => {
                // Any other line is an expected effect. The real ones are written below their event.
                let Some((_, begin)) = MACHINES.iter().find(|(name, _)| name == first) else { continue };
                machine = Some(begin(plan));
            }
        }
        writeln!(out, "{line}").expect("a String takes all");
        for effect in effects {
            writeln!(out, "{effect}").expect("a String takes all");
        }
    }
    out
}

#[test]
fn every_machine_does_what_its_scripts_say() {
    let _guard = crate::canaries::keep_out();
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let folder = |name: &str| std::fs::read_dir(root.join(name)).expect("a folder of scripts");
    let entries = folder("src/quorum/scripts").chain(folder("src/hinted/scripts"));
    let entries = entries.chain(folder("src/antientropy/scripts")).chain(folder("src/tombstone/scripts"));
    let entries = entries.chain(folder("src/replica/scripts")).chain(folder("src/rebalance/scripts"));
    let entries = entries.chain(folder("src/ring/transition/scripts")).chain(folder("src/ring/scripts"));
    let entries = entries.chain(folder("src/security/scripts")).chain(folder("src/quorum/cas/scripts"));
    let entries = entries.chain(folder("src/feed/scripts")).chain(folder("src/quorum/transaction/scripts"));
    let entries = entries.chain(folder("src/history/scripts")).chain(folder("src/types/scripts"));
    let mut scripts: Vec<PathBuf> = entries.map(|e| e.expect("an entry").path()).collect();
    scripts.sort();
    assert!(scripts.len() >= 124, "some scripts are missing");
    for path in scripts {
        let text = std::fs::read_to_string(&path).expect("a script");
        assert!(text.starts_with("# Rule "), "{}: the first line states the rule", path.display());
        let actual = run(&text);
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(&path, actual).expect("a script");
        } else {
            assert_eq!(actual, text, "{}", path.display());
        }
    }
}

#[test]
fn a_script_with_wrong_effects_is_detected() {
    let text = "# Rule 3.\nput me=n1 homes=n1,n2,n3 w=2\n> start\nfinished\n";
    assert_ne!(run(text), text);
}

/// `distance=80` is a round trip of 80 ms to the farthest replica.
fn distance(words: &[&str]) -> Duration {
    Duration::from_millis(options(words).get("distance").map_or(0, |ms| ms.parse().expect("a number")))
}
