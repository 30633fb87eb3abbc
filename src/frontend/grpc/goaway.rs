//! Tells the clients of a node that stops to open no more calls on their connections, with HTTP/2's GOAWAY frame.
//!
//! The frame names the last call that the node has seen. So clients and proxies know that later calls were not begun, and may
//! send them to another node. If a connection just ends, they must assume that these calls may have been applied.

use std::time::Duration;

use tokio::sync::watch;

/// How long a node waits for the connections to end. That takes one round trip, but a connection stays for as long as its
/// client keeps a stream open or does not answer.
const CLOSED_WITHIN: Duration = Duration::from_millis(250);

/// The signal to all connections of clients, also on the HTTP port. All clones are the same signal.
#[derive(Clone, Default)]
pub struct GoAway(watch::Sender<bool>);

/// Counts a connection as open until it is dropped.
pub struct OpenConnection(watch::Receiver<bool>);

impl GoAway {
    /// Lets each connection send the frame, also those that come later. Returns when all have ended, or after a short time.
    pub async fn send(&self) {
        self.0.send_replace(true);
        let _ = tokio::time::timeout(CLOSED_WITHIN, self.0.closed()).await;
    }

    /// Registers a connection.
    pub fn open(&self) -> OpenConnection {
        OpenConnection(self.0.subscribe())
    }
}

impl OpenConnection {
    /// Finishes when the connection must send the frame.
    pub async fn must_go_away(&mut self) {
        // An error means that the server is gone, which is as good a reason.
        let _ = self.0.wait_for(|is_sent| *is_sent).await;
    }
}
