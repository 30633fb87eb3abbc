//! The errors that the mirror finds itself, and what it must know about those of a cluster.

use std::fmt;

use crate::feed::linking::Mismatch;
use crate::types::error::Invalid;
use crate::version::codec::BadBytes;

/// What the mirror refuses. Trying again does not help.
#[derive(Debug)]
pub enum MirrorError {
    /// The keyspace does not list a site of this name.
    UnknownSite { keyspace: String, name: String },
    /// The two clusters must not be mirrored.
    Mismatch(Mismatch),
    /// A cluster has sent a key or a setting that breaks a limit.
    Invalid(Invalid),
    /// A cluster has sent a record that can't be decoded.
    BadRecord(BadBytes),
}

impl fmt::Display for MirrorError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MirrorError::UnknownSite { keyspace, name } => {
                write!(f, "keyspace {keyspace:?} has no site {name:?}: `quoral site list` shows the sites")
            }
            MirrorError::Mismatch(mismatch) => write!(f, "{mismatch}"),
            MirrorError::Invalid(invalid) => write!(f, "{invalid}"),
            MirrorError::BadRecord(bad) => write!(f, "{bad}"),
        }
    }
}

impl std::error::Error for MirrorError {}

/// How the mirror goes on after an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recovery {
    /// The error may pass, so the mirror tries again.
    Retry,
    /// The feed no longer has the changes after the cursor, so the mirror scans the site again.
    Rescan,
    /// An operator must resolve the error.
    Stop,
}

/// The error type of an end. The caller chooses it, so that it gets back all that its connection knows about a failure.
pub trait EndError: fmt::Display + From<MirrorError> {
    /// How the mirror goes on after this error.
    fn recovery(&self) -> Recovery;
    /// The same error, with `subject` and a colon before its text.
    fn about(self, subject: &str) -> Self;
}
