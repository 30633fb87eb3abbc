//! Recognizes the refusals of nodes that run an older release, and explains them.
//!
//! Such a node has no code for a feature that it does not know, so only its text tells this refusal from its others. No other
//! file of the client lets the text of an error decide what happens to a request.

use tonic::Code;

use crate::error::{Cause, Error, MAY_BE_APPLIED, NOTHING_APPLIED, Reached};

impl Error {
    /// Whether the message says that the node has found no field in an update of a keyspace. If the update has fields, the node does not know them.
    pub(crate) fn is_text_of_empty_update(message: &str) -> bool {
        message.starts_with("update: is empty")
    }

    /// Explains how an older node refuses a conditional write: it lacks the call, or sees an empty item in a batch or a stream.
    pub(crate) fn of_conditional(self) -> Error {
        let is_empty_item =
            self.code == Code::InvalidArgument && self.message.starts_with("request: is missing");
        if self.code != Code::Unimplemented && !is_empty_item {
            return self;
        }
        let effect = if self.surely_not_applied() { NOTHING_APPLIED } else { MAY_BE_APPLIED };
        let message =
            format!("the node runs a release without conditional writes, and must be upgraded{effect}");
        Error { code: Code::Unimplemented, message, cause: Some(Cause::OlderNode), ..self }
    }

    /// Makes the error for a node that has no service `Feed`, or has ignored the setting `feed`.
    pub(crate) fn without_feeds() -> Error {
        let message = "the node runs a release without feeds and backups, and must be upgraded";
        let cause = Some(Cause::OlderNode);
        Error { reached: Reached::Node, attempts: 1, cause, ..Error::new(Code::Unimplemented, message) }
    }

    /// Explains how an older node refuses a call of the service `Feed`: with a code, but without words.
    pub(crate) fn of_feed(self) -> Error {
        self.if_unknown_call(Error::without_feeds().message)
    }

    pub(crate) fn of_indexes(self) -> Error {
        self.if_unknown_call("the node runs a release without indexes, and must be upgraded".into())
    }

    pub(crate) fn of_transaction(self) -> Error {
        self.if_unknown_call("the node runs a release without transactions, and must be upgraded".into())
    }

    fn if_unknown_call(self, message: String) -> Error {
        if self.code != Code::Unimplemented || self.message != format!("{:?}", self.code) {
            return self;
        }
        Error { message, cause: Some(Cause::OlderNode), ..self }
    }
}
