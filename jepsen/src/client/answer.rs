//! What a client knows of a request, whatever its protocol.

use std::time::Duration;

/// How much longer than the request's own deadline the client waits for an answer.
pub const PATIENCE: Duration = Duration::from_millis(500);

/// The outcome of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer<T> {
    /// The operation took effect.
    Ok(T),
    /// The operation did not take effect, and never will. The text says why.
    Fail(String),
    /// The outcome is unknown: the operation may have taken effect, or may still do so. The text says why.
    Info(String),
}

impl<T> Answer<T> {
    /// The same outcome with another result.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Answer<U> {
        match self {
            Answer::Ok(result) => Answer::Ok(change(result)),
            Answer::Fail(why) => Answer::Fail(why),
            Answer::Info(why) => Answer::Info(why),
        }
    }
}
