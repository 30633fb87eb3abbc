//! The audit log: one line of JSON for each change and each refusal, with who, from where, what, and the outcome.
//!
//! Invariants:
//! 1. No line has a value, a token or the hash of one. A key appears only in the requests to an audited keyspace.
//! 2. A refusal is written when it first occurs. Its repeats from the same host are counted, and [`Audit::summarize`] writes
//!    their number. So a stranger can add at most `2 * REFUSALS` lines, and one more, between two summaries.
//! 3. Writing never waits (`src/telemetry/log.rs`). A request is served even if its line is lost.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};

use parking_lot::Mutex;
use serde::Serialize;

use super::log::Log;
use super::security::SECURITY;
use crate::security::token::PREFIX;
use crate::types::time::WallMs;

/// How many different refusals are counted each by itself. Further ones are counted together.
const REFUSALS: usize = 256;

/// What a line says, but for its time, its node and its outcome.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Event {
    /// A user, `cluster key ID`, `no login`, or `node` for what a node does by itself.
    pub who: String,
    /// The address of the caller.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<SocketAddr>,
    /// One of a fixed set of words, such as `put` or `change user`.
    pub what: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// The partition key. Bytes that are not printable ASCII are escaped, as in `\xff`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The sort key, escaped in the same way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sort: Option<String>,
    /// The change, as text for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// How something ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", content = "reason", rename_all = "lowercase")]
pub enum Outcome {
    /// It was done.
    Ok,
    /// It was allowed, but ended with this error. The text says if it may have been applied.
    Failed(String),
    /// The caller went away before the end, so it may have been done.
    Unknown,
    /// It was not allowed.
    Refused(String),
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    node: &'a str,
    #[serde(flatten)]
    event: &'a Event,
    #[serde(flatten)]
    outcome: &'a Outcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    repeats: Option<u64>,
}

/// The refusals since the last summary.
#[derive(Default)]
struct Refusals {
    /// The event has no address here, because each connection has another port.
    repeats: BTreeMap<(IpAddr, Event, String), u64>,
    others: u64,
}

/// The audit log of one node. The default one writes nothing.
#[derive(Default)]
pub struct Audit {
    output: Option<Output>,
    refusals: Mutex<Refusals>,
}

struct Output {
    log: Log,
    node: String,
    now: Box<dyn Fn() -> WallMs + Send + Sync>,
}

impl Audit {
    /// Starts the thread that writes the lines of the node with this name to `output`.
    pub fn start(
        output: impl Write + Send + 'static,
        node: String,
        now: impl Fn() -> WallMs + Send + Sync + 'static,
    ) -> io::Result<Audit> {
        let gap = |lines| format!(r#"{{"what":"lines lost","lines":{lines}}}"#);
        let log = Log::start_with(output, SECURITY.audit_lines_lost.clone(), gap)?;
        Ok(Audit { output: Some(Output { log, node, now: Box::new(now) }), refusals: Mutex::default() })
    }

    /// Writes one line.
    pub fn record(&self, event: &Event, outcome: &Outcome) {
        self.write(event, outcome, None);
    }

    /// Writes a line about something that a node has done by itself.
    pub fn by_node(&self, what: &'static str, detail: Option<String>) {
        self.record(&Event { who: "node".into(), what, detail, ..Event::default() }, &Outcome::Ok);
    }

    fn write(&self, event: &Event, outcome: &Outcome, repeats: Option<u64>) {
        let Some(Output { log, node, now }) = &self.output else { return };
        let line = Line { time: now().utc(), node, event, outcome, repeats };
        let mut line = serde_json::to_vec(&line).expect("a line has only texts and numbers");
        mask_tokens(&mut line);
        line.push(b'\n');
        // A `Log` never fails.
        let _ = log.clone().write(&line);
    }

    /// Writes a refusal, or counts it if it is a repeat.
    pub fn refuse(&self, from: SocketAddr, event: Event, reason: String) {
        SECURITY.refusals.inc();
        let key = (from.ip(), Event { from: None, ..event }, reason);
        let mut refusals = self.refusals.lock();
        if let Some(repeats) = refusals.repeats.get_mut(&key) {
            *repeats += 1;
        } else if refusals.repeats.len() < REFUSALS {
            self.record(&Event { from: Some(from), ..key.1.clone() }, &Outcome::Refused(key.2.clone()));
            refusals.repeats.insert(key, 0);
        } else {
            refusals.others += 1;
        }
    }

    /// Writes how often each refusal was repeated since the last call. One that was not repeated is forgotten.
    pub fn summarize(&self) {
        let mut refusals = self.refusals.lock();
        refusals.repeats.retain(|_, repeats| *repeats > 0);
        for ((host, event, reason), repeats) in &mut refusals.repeats {
            let event = Event { from: Some(SocketAddr::new(*host, 0)), ..event.clone() };
            self.write(&event, &Outcome::Refused(reason.clone()), Some(std::mem::take(repeats)));
        }
        if refusals.others > 0 {
            let event = Event { who: "several".into(), what: "other refusals", ..Event::default() };
            let outcome = Outcome::Refused("too many different refusals to list each".into());
            self.write(&event, &outcome, Some(std::mem::take(&mut refusals.others)));
        }
    }

    /// Writes a last summary, and waits a short time until all lines are written.
    pub fn flush(&self) {
        self.summarize();
        self.output.iter().for_each(|output| output.log.flush());
    }
}

/// Hides the secret part of each token, which a user may have given as a prefix or a key by mistake. Its id stays.
fn mask_tokens(line: &mut [u8]) {
    let starts: Vec<usize> = memchr::memmem::find_iter(line, PREFIX.as_bytes()).collect();
    for start in starts {
        if let Some([b'_', secret @ ..]) = line.get_mut(start + PREFIX.len() + 8..) {
            secret.iter_mut().take_while(|byte| byte.is_ascii_hexdigit()).for_each(|byte| *byte = b'*');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines that `happen` causes, with a last summary.
    fn lines(happen: impl Fn(&Audit)) -> Vec<String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let audit =
            Audit::start(file.reopen().expect("it exists"), "n1".into(), || WallMs(0)).expect("a thread");
        happen(&audit);
        audit.flush();
        std::fs::read_to_string(file.path()).expect("text").lines().map(str::to_owned).collect()
    }

    fn refuse(audit: &Audit, host: u32, port: u16) {
        let event = Event { who: "no login".into(), what: "login", ..Event::default() };
        audit.refuse(SocketAddr::from((host.to_be_bytes(), port)), event, "a \"b\"\n".into());
    }

    #[test]
    fn a_refusal_is_written_once_and_then_counted() {
        let head = r#"{"time":"1970-01-01T00:00:00.000Z","node":"n1","who":"no login","from":"0.0.0.1:"#;
        let tail = r#"","what":"login","outcome":"refused","reason":"a \"b\"\n""#;
        let written = lines(|audit| {
            (7..107).for_each(|port| refuse(audit, 1, port));
            audit.summarize();
            audit.summarize();
            refuse(audit, 1, 9);
        });
        let expected = [
            format!("{head}7{tail}}}"),
            format!("{head}0{tail},\"repeats\":99}}"),
            format!("{head}9{tail}}}"),
        ];
        assert_eq!(written, expected);
    }

    #[test]
    fn a_token_in_the_wrong_place_is_masked() {
        let written =
            lines(|audit| audit.by_node("x", Some("read a:qrl_0123abcd_00ff, qrl_code, qrl_".into())));
        assert!(written[0].contains("read a:qrl_0123abcd_****, qrl_code, qrl_\""), "{written:?}");
    }

    #[test]
    fn many_hosts_cannot_flood_the_log() {
        let written = lines(|audit| (0..1_256).for_each(|host| refuse(audit, host, 7)));
        assert_eq!(written.len(), REFUSALS + 1);
        assert!(written[REFUSALS].ends_with("\"repeats\":1000}"), "{}", written[REFUSALS]);
    }
}
