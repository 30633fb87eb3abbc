//! The words of the scripts for those who meet the holds of others: a replica's list (`src/replica/hold_list.rs`), and a read.
//!
//! In `look first`, this node is the first home replica of all keys. `5:held` is a held key with the stamp 5.

use quoral::quorum::transaction::passes::Passes;
use quoral::quorum::transaction::{InTheWay, hold_in_the_way, is_snapshot};
use quoral::replica::hold_list::{HoldList, Pointer, Presence, SilentRunners};
use quoral::types::ids::Nonce;
use quoral::version::cas::holder::{AttemptId, Holder, RunBy, Token};
use quoral::version::cas::version::{Hold, Register};

use super::*;

/// The process that has taken all holds of a runner.
const PROCESS: Nonce = Nonce(1);

fn holder(node: NodeId) -> Holder {
    let run_by = RunBy { node, process: PROCESS, began: WallMs(0), timeout: Duration::ZERO };
    Holder { token: Token([1; 16]), attempt: AttemptId(1), run_by: Some(run_by) }
}

fn pointer(key: &str) -> Pointer {
    Pointer::of(key.as_bytes(), &holder(NodeId(1))).expect("the holder has a runner")
}

#[derive(Default)]
struct List {
    list: HoldList,
    silent: SilentRunners,
    /// A runner that is not here answers, and has not restarted.
    runners: BTreeMap<NodeId, Presence>,
    /// The age of each hold when its try began.
    tries: BTreeMap<Pointer, Duration>,
}

pub fn list(_: &[&str]) -> Box<dyn Scripted> {
    Box::new(List::default())
}

impl List {
    fn look(&mut self, now: Mono, is_first: bool) -> Vec<String> {
        let runners = &self.runners;
        let presence_of = |node| runners.get(&node).copied().unwrap_or(Presence::Answers(Some(PROCESS)));
        self.silent.refresh(presence_of);
        let mut lines = Vec::new();
        for (pointer, listed) in self.list.ready(now) {
            if self.silent.is_due(now, &listed, presence_of, || is_first) {
                self.list.begin_try(&pointer);
                lines.push(format!("try {}", String::from_utf8_lossy(pointer.storage_key())));
                self.tries.insert(pointer, listed.age(now));
            }
        }
        lines
    }
}

impl Scripted for List {
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        match *words {
            ["look", ..] => return self.look(now, words.contains(&"first")),
            ["vote", key, _] => {
                self.list.add(now, pointer(key), holder(node(&options(words)["runner"])).run_by)
            }
            ["vote", key, _, _] => {
                let options = options(words);
                let timeout = Duration::from_secs(options["timeout"].parse().expect("seconds"));
                let run_by = holder(node(&options["runner"])).run_by;
                self.list.add(now, pointer(key), run_by.map(|run_by| RunBy { timeout, ..run_by }))
            }
            ["stored", key] => self.list.add(now, pointer(key), None),
            ["tried", key] => self.list.end_try(now, &pointer(key), self.tries[&pointer(key)]),
            ["silent", runner] => _ = self.runners.insert(node(runner), Presence::Silent),
            ["restarted", runner] => _ = self.runners.insert(node(runner), Presence::Answers(Some(Nonce(2)))),
            ["answers", runner] => _ = self.runners.remove(&node(runner)),
            _ => panic!("not an event of a list of holds: {words:?}"),
        }
        Vec::new()
    }
}

struct Reader;

pub fn reader(_: &[&str]) -> Box<dyn Scripted> {
    Box::new(Reader)
}

fn register(text: &str) -> Register {
    let stamp = text.split(':').next().and_then(|stamp| stamp.parse().ok()).expect("a stamp");
    Register {
        stamp: Stamp(stamp),
        expires_at: text.contains("expired").then_some(WallMs(0)),
        hold: text.contains("held").then(|| Arc::new(Hold { holder: holder(NodeId(1)), change: None })),
        ..Register::ABSENT
    }
}

impl Scripted for Reader {
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        let pass = |text: &str| Vec::from_iter(text.split(',').map(register));
        let line = match *words {
            ["found", text, ..] => {
                match hold_in_the_way(&register(text), words.contains(&"asked"), WallMs(1)) {
                    None => "tell",
                    Some(InTheWay { must_end: false, .. }) => "ask the ledger",
                    Some(InTheWay { must_end: true, .. }) => "wait for the end of the hold",
                }
            }
            ["passes", first, second] if is_snapshot(&pass(first), &pass(second)) => "snapshot",
            ["passes", _, _] => "no snapshot",
            _ => panic!("not an event of a read: {words:?}"),
        };
        vec![line.to_owned()]
    }
}

struct Snapshot(Passes);

pub fn snapshot(words: &[&str]) -> Box<dyn Scripted> {
    let number = |name: &str| options(words)[name].parse::<u64>().expect("a number");
    Box::new(Snapshot(Passes::new(number("passes") as usize, Mono(0), Mono(1_000 * number("timeout")))))
}

impl Scripted for Snapshot {
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        let line = match *words {
            ["held", "after", ms] => {
                let now = Mono(1_000 * ms.parse::<u64>().expect("milliseconds"));
                match self.0.pause_for_hold(now) {
                    Some(pause) => format!("pause {pause:?}"),
                    None => "ask the ledger".to_owned(),
                }
            }
            ["unequal"] if self.0.may_repeat() => "another pass".to_owned(),
            ["unequal"] => "take holds".to_owned(),
            _ => panic!("not an event of a transaction that only reads: {words:?}"),
        };
        vec![line]
    }
}
