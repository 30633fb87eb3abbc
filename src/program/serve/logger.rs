//! Turns the events of `tracing` into the lines of a node's log, as text or JSON.
//!
//! The library formats an event without its time, so that repeats are equal texts (`repeats.rs`). The time is added here,
//! and so is the priority for the journal.
//! The audit log has its own writer, and never passes this file.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::json;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, reload};

use super::repeats::{Repeats, Summary};
use crate::cli::systemd::{Priority, with_priority};
use crate::node::config::LogFormat;
use crate::telemetry::log::Log;
use crate::telemetry::process::LOG_LINES_LOST;

const SUMMARY_PERIOD: Duration = Duration::from_secs(60);

/// Changes which events are logged.
pub type LevelSwitch = reload::Handle<Targets, Registry>;

/// Clones write to the same log.
#[derive(Clone)]
pub struct Logger {
    log: Log,
    format: LogFormat,
    repeats: Arc<Mutex<Repeats>>,
}

impl Logger {
    /// Sends the events and panics of this process to stderr. It may be called only once.
    pub fn install(format: LogFormat, levels: Targets) -> io::Result<(Logger, LevelSwitch)> {
        let log = match format {
            LogFormat::Text => Log::start(io::stderr())?,
            LogFormat::Json => Log::start_with(io::stderr(), LOG_LINES_LOST.clone(), |lines| {
                json_error(&format!("{lines} lines of this log could not be written and are lost"))
            })?,
        };
        let logger = Logger { log, format, repeats: Arc::default() };
        let layer = fmt::layer().without_time().with_writer(logger.clone());
        let layer = match format {
            // The log escapes all control characters, because it can't tell those of colours from those of users.
            LogFormat::Text => layer.with_ansi(false).boxed(),
            LogFormat::Json => layer.json().boxed(),
        };
        let (levels, switch) = reload::Layer::new(levels);
        tracing_subscriber::registry().with(layer.with_filter(levels)).init();
        logger.log.take_panics();
        Ok((logger, switch))
    }

    /// Never returns.
    pub async fn summarize_regularly(self) {
        loop {
            tokio::time::sleep(SUMMARY_PERIOD).await;
            self.summarize();
        }
    }

    /// Writes the last counts, and waits a moment for the output. An error becomes the last line, whatever `log.level` is.
    pub fn finish(&self, error: Option<&str>) {
        self.summarize();
        match (error, self.format) {
            // Further lines are indented, so that none of them looks like an event.
            (Some(error), LogFormat::Text) => {
                self.send(Priority::Error, format!("quoral: {}", error.replace('\n', "\n  ")))
            }
            (Some(error), LogFormat::Json) => self.send(Priority::Error, json_error(error)),
            (None, _) => {}
        }
        self.log.flush();
    }

    fn summarize(&self) {
        let summaries = self.repeats.lock().summarize();
        for Summary { line, priority, repeats, last } in summaries {
            let line = match self.format {
                LogFormat::Text => format!("{line} repeats={repeats} last={last}"),
                LogFormat::Json => with_members(&format!(r#""repeats":{repeats},"last":"{last}""#), &line),
            };
            self.send_at(&now(), priority, &line);
        }
    }

    fn send_at(&self, time: &str, priority: Priority, line: &str) {
        let line = match self.format {
            LogFormat::Text => format!("{time} {line}"),
            LogFormat::Json => with_members(&format!(r#""time":"{time}""#), line),
        };
        self.send(priority, line);
    }

    fn send(&self, priority: Priority, line: String) {
        let mut line = with_priority(priority, line);
        line.push('\n');
        // A `Log` never fails.
        let _ = self.log.clone().write_all(line.as_bytes());
    }
}

/// The machine's time in the form of RFC 3339, with microseconds.
fn now() -> String {
    let mut time = String::new();
    let _ = fmt::time::SystemTime.format_time(&mut fmt::format::Writer::new(&mut time));
    time
}

/// Adds members at the front of a JSON object that is not empty.
fn with_members(members: &str, object: &str) -> String {
    object.replacen('{', &format!("{{{members},"), 1)
}

fn json_error(message: &str) -> String {
    json!({ "time": now(), "level": "ERROR", "fields": { "message": message }, "target": "quoral" })
        .to_string()
}

/// The library writes a whole event in one call.
pub struct EventWriter<'a> {
    logger: &'a Logger,
    priority: Priority,
    is_counted: bool,
    is_panic: bool,
}

impl<'a> MakeWriter<'a> for Logger {
    type Writer = EventWriter<'a>;

    fn make_writer(&'a self) -> EventWriter<'a> {
        EventWriter { logger: self, priority: Priority::Info, is_counted: false, is_panic: false }
    }

    /// Whoever turns on `debug` or `trace` needs each of their lines in its place.
    fn make_writer_for(&'a self, event: &Metadata<'_>) -> EventWriter<'a> {
        let priority = match *event.level() {
            Level::ERROR => Priority::Error,
            Level::WARN => Priority::Warning,
            Level::INFO => Priority::Info,
            Level::DEBUG | Level::TRACE => Priority::Debug,
        };
        let is_panic = event.target() == "quoral::telemetry::log";
        EventWriter { logger: self, priority, is_counted: *event.level() <= Level::INFO, is_panic }
    }
}

impl Write for EventWriter<'_> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(event.trim_ascii_end());
        // A line feed of a user must not begin what looks like another event. A backtrace keeps its lines.
        let line = line.replace('\n', if self.is_panic { "\n  " } else { "\\n" });
        let time = now();
        let repeats = &self.logger.repeats;
        if !self.is_counted || repeats.lock().admit(&line, self.priority, &time) {
            self.logger.send_at(&time, self.priority, &line);
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
