//! Brings an answer to a request that a loop drives (`src/node/host/request_loop.rs`), without a closure that would need memory.

use std::sync::Arc;

/// Names one request of a loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    pub slot: usize,
    /// No other request of the loop has this number, so an answer never reaches a later request in the same slot.
    pub serial: u64,
}

/// The answer to one of the questions that a request has asked.
pub struct Answered<T> {
    /// The request has chosen this number.
    pub question: usize,
    pub answer: T,
}

/// A loop whose requests take answers of the type `T`.
pub trait Recipient<T>: Send + Sync {
    /// Must not block, because it may run on the async runtime or on the commit thread.
    fn receive(&self, ticket: Ticket, answered: Answered<T>);
}

/// Where the answer to one question goes.
pub struct Mailbox<T> {
    pub recipient: Arc<dyn Recipient<T>>,
    pub ticket: Ticket,
    pub question: usize,
}

impl<T> Mailbox<T> {
    /// Sends the answer, from any thread. It is dropped if the request has finished.
    pub fn send(self, answer: T) {
        self.recipient.receive(self.ticket, Answered { question: self.question, answer });
    }
}
