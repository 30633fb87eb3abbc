//! Prints the changes of `watch` and `history show` from another thread, so that a full pipe holds up neither signals nor the connection to the node.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::oneshot;

use crate::cli::output::{self, CliError};

/// After a signal, the reader of stdout has this long to take the lines that are on their way.
pub const LAST_LINES_WITHIN: Duration = Duration::from_secs(1);

/// Knows up to which cursor the changes are printed.
#[derive(Default)]
pub struct Stdout {
    cursor: Bytes,
    /// Brings the cursor after the text that is being written.
    writing: Option<oneshot::Receiver<Result<Bytes, CliError>>>,
}

impl Stdout {
    /// Empty before the first message.
    pub fn cursor(&self) -> &Bytes {
        &self.cursor
    }

    /// If the future is dropped, the write goes on, and [`Stdout::flush`] waits for it.
    pub async fn print(&mut self, text: Vec<u8>, cursor: Bytes) -> Result<(), CliError> {
        if text.is_empty() {
            self.cursor = cursor;
            return Ok(());
        }
        let (done, writing) = oneshot::channel();
        // The runtime would wait for one of its own threads when the command ends.
        std::thread::Builder::new()
            .spawn(move || drop(done.send(output::print(text).map(|()| cursor))))
            .map_err(|error| CliError::io("a thread for stdout", &error))?;
        self.writing = Some(writing);
        self.flush().await
    }

    /// Returns at once if nothing is being written.
    pub async fn flush(&mut self) -> Result<(), CliError> {
        let Some(writing) = &mut self.writing else { return Ok(()) };
        let written = writing.await.expect("the thread answers before it ends");
        self.writing = None;
        self.cursor = written?;
        Ok(())
    }
}

/// Finishes when stdout is a pipe whose reader is gone. Otherwise `quoral watch | head -1` would run until the second change.
#[allow(
    deprecated,
    reason = "its successor is unsafe because a descriptor could be closed or replaced, which stdout never is"
)]
pub async fn closed() -> CliError {
    // A file can't be polled.
    if let Ok(stdout) = AsyncFd::with_interest(io::stdout(), Interest::ERROR)
        && stdout.ready(Interest::ERROR).await.is_ok()
    {
        return CliError::error("");
    }
    std::future::pending().await
}
