//! Why DynamoDB refuses some input. Nothing has changed after such an error.

use std::fmt::Display;

/// An error repeats at most this many bytes of the input.
const ECHO_BYTES: usize = 300;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadInput {
    /// The input is not JSON, or a member has the wrong JSON type. This is a `SerializationException`.
    #[error("{0}")]
    Malformed(String),
    /// The input breaks a rule. This is a `ValidationException`.
    #[error("{0}")]
    Invalid(String),
    /// A key attribute is missing or has the wrong type. This is a `ValidationException` too, but it cancels a transaction.
    #[error("{0}")]
    Mismatch(String),
}

impl BadInput {
    pub fn new(text: impl Into<String>) -> BadInput {
        BadInput::Invalid(text.into())
    }

    /// Puts Amazon's usual opening words before `problem`.
    pub fn parameter(problem: impl Display) -> BadInput {
        BadInput::Invalid(format!("One or more parameter values were invalid: {problem}"))
    }

    /// The same text as a [`BadInput::Mismatch`].
    pub fn into_mismatch(self) -> BadInput {
        BadInput::Mismatch(self.to_string())
    }
}

impl From<serde_json::Error> for BadInput {
    fn from(error: serde_json::Error) -> BadInput {
        BadInput::Malformed(echo(&error.to_string()).to_owned())
    }
}

/// The beginning of some input, for an error text.
pub fn echo(text: &str) -> &str {
    &text[..text.floor_char_boundary(ECHO_BYTES)]
}
