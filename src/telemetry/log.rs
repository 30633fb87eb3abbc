//! The log of a node: it writes lines to stderr, and never blocks the node.
//!
//! Stderr may be a pipe that nobody reads any more, or a file on a full disk. A task that writes to it
//! directly would fail, or wait forever. So tasks only put lines into a queue, and one thread writes them.
//!
//! Invariants:
//! 1. Logging never waits and never fails. If the queue is full, the line is lost.
//! 2. If a line can't be written, it is lost, and the next one is tried.
//! 3. Lost lines are counted. As soon as the log can be written again, it says how many were lost.
//! 4. Apart from line feeds, no character on which a terminal acts is written. It becomes `\uHHHH`, which means the same in JSON.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;

use super::process::{LOG_LINES_LOST, PANICS};
use crate::types::characters::is_active;
use crate::types::limits::LOG_LINES;

/// How long a process that ends waits until its last log lines are written.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);

enum Entry {
    Line(Vec<u8>),
    /// A request to the thread that writes the log. It is answered when all earlier lines are written or
    /// lost.
    Flush(SyncSender<()>),
}

/// The writer for log lines. Each call of it passes one whole line.
#[derive(Clone)]
pub struct Log {
    queue: SyncSender<Entry>,
    lost: Counter,
}

impl Log {
    /// Starts the thread that writes log lines to `output`.
    pub fn start(output: impl Write + Send + 'static) -> io::Result<Log> {
        let gap = |lines| format!("quoral: {lines} lines of this log could not be written and are lost");
        Log::start_with(output, LOG_LINES_LOST.clone(), gap)
    }

    /// Starts a log that counts its lost lines in `lost`. `gap` makes the line that says how many were lost.
    pub fn start_with(
        output: impl Write + Send + 'static,
        lost: Counter,
        gap: fn(u64) -> String,
    ) -> io::Result<Log> {
        let (queue, entries) = sync_channel(LOG_LINES);
        let counter = lost.clone();
        std::thread::Builder::new()
            .name("log".into())
            .spawn(move || write_all(output, &entries, &counter, gap))?;
        Ok(Log { queue, lost })
    }

    /// Logs and counts each panic from now on. The default handler of panics writes to stderr directly, and
    /// could wait there forever.
    pub fn take_panics(&self) {
        let log = self.clone();
        std::panic::set_hook(Box::new(move |panic| {
            PANICS.inc();
            let trace = Backtrace::capture();
            match trace.status() {
                BacktraceStatus::Captured => {
                    tracing::error!(target: "quoral::telemetry::log", "{panic}\n{trace}")
                }
                _ => tracing::error!(target: "quoral::telemetry::log", "{panic}"),
            }
            // A panic in the main thread ends the process.
            if std::thread::current().name() == Some("main") {
                log.flush();
            }
        }));
    }

    /// Waits until all earlier lines are written, but at most one second.
    pub fn flush(&self) {
        let (done, written) = sync_channel(1);
        if self.queue.try_send(Entry::Flush(done)).is_ok() {
            let _ = written.recv_timeout(FLUSH_WITHIN);
        }
    }
}

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.queue.try_send(Entry::Line(line.to_vec())).is_err() {
            self.lost.inc();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes the lines from the queue until the last [`Log`] is dropped.
fn write_all(mut output: impl Write, entries: &Receiver<Entry>, counter: &Counter, gap: fn(u64) -> String) {
    let mut reported = counter.get();
    for entry in entries {
        let line = match entry {
            Entry::Line(line) => line,
            Entry::Flush(done) => {
                let _ = done.send(());
                continue;
            }
        };
        let lost = counter.get();
        let gap = match lost - reported {
            0 => Ok(()),
            // The last line may have been written only in part. So a new line is begun.
            some => output.write_all(format!("\n{}\n", gap(some)).as_bytes()),
        };
        match gap.and_then(|()| output.write_all(escaped(&line).as_bytes())) {
            Ok(()) => reported = lost,
            Err(_) => {
                counter.inc();
            }
        }
    }
}

fn escaped(line: &[u8]) -> String {
    let mut text = String::with_capacity(line.len());
    for c in String::from_utf8_lossy(line).chars() {
        if c != '\n' && is_active(c) {
            text.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            text.push(c);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use parking_lot::{Mutex, MutexGuard};
    use std::sync::{Arc, mpsc};

    use super::*;

    /// An output for tests that returns errors as long as the test wants it.
    #[derive(Clone, Default)]
    struct Output {
        written: Arc<Mutex<Vec<u8>>>,
        fails: Arc<Mutex<bool>>,
    }

    impl Write for Output {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if *self.fails.lock() {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.written.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Output {
        fn text(&self) -> String {
            String::from_utf8(self.written.lock().clone()).expect("UTF-8")
        }
    }

    /// The count of lost lines is shared by all tests of the process, so only one of them may run at a time.
    fn alone() -> MutexGuard<'static, ()> {
        static ONE: Mutex<()> = Mutex::new(());
        ONE.lock()
    }

    #[test]
    fn a_log_that_could_not_be_written_goes_on_and_says_what_is_missing() {
        let _alone = alone();
        let output = Output::default();
        let mut log = Log::start(output.clone()).expect("a thread");
        writeln!(log, "one").expect("never fails");
        log.flush();
        *output.fails.lock() = true;
        log.write_all(b"two\n").expect("never fails");
        log.write_all(b"three\n").expect("never fails");
        log.flush();
        *output.fails.lock() = false;
        log.write_all(b"four\n").expect("never fails");
        log.flush();
        let gap = "\nquoral: 2 lines of this log could not be written and are lost\n";
        assert_eq!(output.text(), format!("one\n{gap}four\n"));
    }

    #[test]
    fn logging_does_not_wait_for_a_reader_that_does_not_read() {
        let _alone = alone();
        struct Stuck(mpsc::Receiver<()>);
        impl Write for Stuck {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                let _ = self.0.recv();
                Ok(bytes.len())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let (read, reader) = mpsc::channel();
        let mut log = Log::start(Stuck(reader)).expect("a thread");
        let before = LOG_LINES_LOST.get();
        for _ in 0..LOG_LINES + 10 {
            log.write_all(b"a line\n").expect("never fails");
        }
        // The thread that writes has taken at most one of the lines from the queue.
        assert!(LOG_LINES_LOST.get() - before >= 9);
        drop(read);
    }
}
