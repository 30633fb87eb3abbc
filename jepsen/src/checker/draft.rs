//! A history that is written by hand, for canaries and tests.

use crate::edn::Edn;
use crate::history::{Event, History, Kind, Process};

/// Builds a history. Each call adds an event, one millisecond after the last one.
#[derive(Debug, Clone, Default)]
pub struct Draft {
    events: Vec<Event>,
}

/// More fields of an event.
pub type Extra<'a> = &'a [(&'a str, Edn)];

impl Draft {
    /// An empty history.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an invocation.
    pub fn invoke(&mut self, process: u64, f: &str, key: u64, value: impl Into<Edn>) -> &mut Self {
        self.push(Process::Client(process), Kind::Invoke, f, keyed(key, value.into()), &[])
    }

    /// Adds the completion of the process's current operation.
    pub fn complete(&mut self, process: u64, kind: Kind, value: impl Into<Edn>, extra: Extra) -> &mut Self {
        let mut earlier = self.events.iter().rev();
        let Some(begun) = earlier.find(|event| event.process == Process::Client(process)) else {
            return self;
        };
        let f = begun.f.clone();
        let key = begun.keyed().map_or(0, |(key, _)| key);
        self.finish(process, &f, key, kind, value.into(), extra)
    }

    /// Adds a completion. The caller names the operation, which is faster than to search for it.
    pub(super) fn finish(
        &mut self,
        process: u64,
        f: &str,
        key: u64,
        kind: Kind,
        value: Edn,
        extra: Extra,
    ) -> &mut Self {
        self.push(Process::Client(process), kind, f, keyed(key, value), extra)
    }

    /// Adds a successful completion.
    pub fn ok(&mut self, process: u64, value: impl Into<Edn>, extra: Extra) -> &mut Self {
        self.complete(process, Kind::Ok, value, extra)
    }

    /// Adds an operation that succeeds before anything else happens.
    pub fn done(
        &mut self,
        process: u64,
        f: &str,
        key: u64,
        value: impl Into<Edn>,
        extra: Extra,
    ) -> &mut Self {
        let value = value.into();
        let asked = if f == "read" { Edn::Nil } else { value.clone() };
        self.invoke(process, f, key, asked).ok(process, value, extra)
    }

    /// Adds an operation whose outcome stays unknown.
    pub fn lost(
        &mut self,
        process: u64,
        f: &str,
        key: u64,
        value: impl Into<Edn>,
        extra: Extra,
    ) -> &mut Self {
        let value = value.into();
        self.invoke(process, f, key, value.clone()).complete(process, Kind::Info, value, extra)
    }

    /// Adds an event of a nemesis.
    pub fn nemesis(&mut self, f: &str) -> &mut Self {
        self.push(Process::Nemesis, Kind::Info, f, Edn::Nil, &[])
    }

    /// Adds an observation of the runner.
    pub fn observed(&mut self, f: &str, value: Edn) -> &mut Self {
        self.push(Process::Nemesis, Kind::Info, f, value, &[])
    }

    /// Moves the last event to a later time, by this many milliseconds.
    pub fn after(&mut self, millis: u64) -> &mut Self {
        if let Some(event) = self.events.last_mut() {
            event.time += millis * 1_000_000;
        }
        self
    }

    /// The finished history.
    pub fn history(&self) -> History {
        History { events: self.events.clone() }
    }

    fn push(&mut self, process: Process, kind: Kind, f: &str, value: Edn, extra: Extra) -> &mut Self {
        self.events.push(Event {
            index: u64::try_from(self.events.len()).unwrap_or(u64::MAX),
            time: self.events.last().map_or(0, |event| event.time + 1_000_000),
            process,
            kind,
            f: f.to_owned(),
            value,
            extra: extra.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect(),
        });
        self
    }
}

fn keyed(key: u64, value: Edn) -> Edn {
    Edn::Vector(vec![Edn::from(key), value])
}
