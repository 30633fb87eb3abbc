//! A port in memory, for the tests of this crate and of the front ends.

use std::io;

use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use super::connections::BoundedListener;
use super::transport::{BoxFuture, Connection, Listener};
use crate::telemetry::process::{Port, ProcessMetrics};

/// A listener that accepts connections which the test makes in memory.
struct Pipes(mpsc::Receiver<DuplexStream>);

impl Listener for Pipes {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            match self.0.recv().await {
                Some(pipe) => Ok(Connection::new(pipe, ([127, 0, 0, 1], 1).into())),
                None => std::future::pending().await,
            }
        })
    }
}

/// An HTTP port with `limit` permits, and a channel to which the test sends new connections.
pub fn port(limit: usize, metrics: &ProcessMetrics) -> (mpsc::Sender<DuplexStream>, BoundedListener) {
    port_following(move || limit, metrics)
}

/// The same with a limit that changes.
pub fn port_following(
    limit: impl Fn() -> usize + Send + Sync + 'static,
    metrics: &ProcessMetrics,
) -> (mpsc::Sender<DuplexStream>, BoundedListener) {
    let (connect, pipes) = mpsc::channel(64);
    (connect, BoundedListener::new(Box::new(Pipes(pipes)), Port::Http, limit, metrics))
}
