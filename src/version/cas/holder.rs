//! The names by which a key knows the transaction that holds it. They are a stored format, from level 13 on.

use serde::{Deserialize, Serialize};

/// The key of a transaction's record in the ledger. All repeats of a request have the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token(pub [u8; 16]);

/// A random number that names one try to commit a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AttemptId(pub u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Holder {
    pub token: Token,
    pub attempt: AttemptId,
}

/// Ends the hold of this holder, and leaves any other alone. So it may arrive late or twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Release {
    pub holder: Holder,
    /// Whether the change in the hold takes effect.
    pub applies: bool,
}
