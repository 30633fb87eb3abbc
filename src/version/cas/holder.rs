//! The names by which a key knows the transaction that holds it. They are a stored format.

use std::fmt;
use std::time::Duration;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::types::ids::{NodeId, Nonce};
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;

/// The key of a transaction's record in the ledger. All repeats of a request have the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token(pub [u8; 16]);

/// A random number that names one try to commit a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AttemptId(pub u64);

/// A reserved ID that marks the longer encoding of a holder. The real attempt ID and its [`RunBy`] follow it.
const WITH_RUNNER: AttemptId = AttemptId(u64::MAX);

impl AttemptId {
    /// The attempts that follow it get the next numbers, and none of them reaches [`WITH_RUNNER`].
    pub fn first(random: u64) -> AttemptId {
        AttemptId(random >> 1)
    }
}

/// What others need to know to give up waiting for an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunBy {
    pub node: NodeId,
    pub process: Nonce,
    pub began: WallMs,
    pub timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Holder {
    pub token: Token,
    pub attempt: AttemptId,
    /// `None` in a release, and in the holds of an attempt that has opened its record first.
    pub run_by: Option<RunBy>,
}

impl Holder {
    /// The holder as a release names it.
    pub fn named(token: Token, attempt: AttemptId) -> Holder {
        Holder { token, attempt, run_by: None }
    }

    /// Whether both name the same attempt.
    pub fn is(&self, other: &Holder) -> bool {
        (self.token, self.attempt) == (other.token, other.attempt)
    }
}

impl Serialize for Holder {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.run_by {
            None => (self.token, self.attempt).serialize(serializer),
            Some(run_by) => (self.token, WITH_RUNNER, (self.attempt, run_by)).serialize(serializer),
        }
    }
}

struct HolderFields;

impl<'de> Visitor<'de> for HolderFields {
    type Value = Holder;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the holder of a key")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Holder, A::Error> {
        let too_short = || A::Error::custom("is too short");
        let token = fields.next_element()?.ok_or_else(too_short)?;
        let attempt = fields.next_element()?.ok_or_else(too_short)?;
        if attempt != WITH_RUNNER {
            return Ok(Holder::named(token, attempt));
        }
        let (attempt, run_by) = fields.next_element()?.ok_or_else(too_short)?;
        Ok(Holder { token, attempt, run_by: Some(run_by) })
    }
}

impl<'de> Deserialize<'de> for Holder {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Holder, D::Error> {
        deserializer.deserialize_tuple(3, HolderFields)
    }
}

/// What becomes of the change in a hold. The first two variants have the bytes of a `bool`, as level 13 expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Fate {
    Dropped,
    /// It keeps the stamp that it got with the hold.
    Applied,
    /// It gets the commit stamp.
    AppliedAt(Stamp),
}

/// Ends the hold of this holder, and leaves any other alone. So it may arrive late or twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Release {
    pub holder: Holder,
    pub fate: Fate,
}

impl Release {
    pub fn dropping(holder: Holder) -> Release {
        Release { holder: Holder::named(holder.token, holder.attempt), fate: Fate::Dropped }
    }

    /// Ends no hold, and only makes a newer version of the key, as each release does. An attempt is a random number of 63 bits,
    /// so in practice none is the 0 that it names.
    pub fn of_nobody() -> Release {
        Release::dropping(Holder::named(Token([0; 16]), AttemptId(0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(value: &impl Serialize) -> Vec<u8> {
        postcard::to_extend(value, Vec::new()).expect("a Vec takes it")
    }

    #[test]
    fn what_level_13_knows_keeps_its_bytes_and_the_rest_survives_encoding() {
        let named = Holder::named(Token([7; 16]), AttemptId(300));
        for (fate, applies) in [(Fate::Dropped, false), (Fate::Applied, true)] {
            assert_eq!(encode(&Release { holder: named, fate }), encode(&([7_u8; 16], 300_u64, applies)));
        }
        let run_by = RunBy { node: NodeId(1), process: Nonce(2), began: WallMs(3), timeout: Duration::MAX };
        for holder in [named, Holder { run_by: Some(run_by), ..named }] {
            let release = Release { holder, fate: Fate::AppliedAt(Stamp(9)) };
            let bytes = encode(&release);
            assert_eq!(postcard::from_bytes(&bytes), Ok(release));
            assert!((0..bytes.len()).all(|end| postcard::from_bytes::<Release>(&bytes[..end]).is_err()));
        }
    }
}
