//! The errors that a user may see, with what each one says about the request.
//!
//! Each cause is definite (nothing was applied), indefinite (the write may have been applied) or about a
//! read. A cause is an enum variant, never only a string, so that code can decide by it whether a retry is
//! safe.

use std::fmt;
use std::time::Duration;

use super::ids::{LayoutVersion, NodeId};

/// Says that a field of a request or of the configuration breaks a rule. The text names the field, the limit
/// and the value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct Invalid {
    /// The name of the field, as the user wrote it.
    pub field: String,
    /// What is wrong with the field, including the limit and the value.
    pub problem: String,
}

impl Invalid {
    /// Makes the error for `field`, with `problem` as the description of what is wrong.
    pub fn new(field: impl Into<String>, problem: impl Into<String>) -> Invalid {
        Invalid { field: field.into(), problem: problem.into() }
    }

    /// Returns an error if `value` is greater than `max`. `unit` names what both numbers count, for example
    /// "bytes".
    pub fn check_max(field: &str, value: usize, max: usize, unit: &str) -> Result<(), Invalid> {
        if value <= max {
            return Ok(());
        }
        Err(Invalid::new(field, format!("is {value} {unit}, over the limit of {max} {unit}")))
    }
}

/// Quotes a name for an error. Only the beginning of a long one is copied, because a message may have megabytes of it.
pub fn quoted(name: &str) -> String {
    match name.char_indices().nth(super::limits::NAME_BYTES) {
        None => format!("{name:?}"),
        Some((end, _)) => format!("{:?}… ({} bytes)", &name[..end], name.len()),
    }
}

/// Whether a failed request changed anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Applied {
    /// Nothing was changed, and nothing will be.
    No,
    /// The write may have been applied already, or may still be applied.
    Maybe,
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// A field breaks a rule.
    Invalid(Invalid),
    /// There is no keyspace of this name.
    UnknownKeyspace(String),
    /// The keyspace has no index of this name.
    UnknownIndex {
        /// The name of the keyspace, if the text is to name it.
        keyspace: Option<String>,
        /// The name of the index.
        name: String,
    },
    /// Too few replicas could be asked: some can't be reached, or refused before the request began.
    Unavailable,
    /// The replicas that answered have older data than the client's session has already seen.
    BehindSession,
    /// Too few replicas answered or acknowledged the request: the deadline passed, or replicas failed or
    /// refused. A read can fail like this even though `r` replicas answered. In that case the answers
    /// differed, and the newest version could not be stored on enough replicas.
    TooFewAcks,
    /// The deadline passed before the node started this request, such as a put or an item of a batch. A shard
    /// also gives this cause when it does not begin a job, for example because its time limit has passed.
    NotBegun,
    /// The deadline passed before the whole message of the client had arrived.
    NotArrived,
    /// The value that was found does not fit into the answer, which also carries the values of other
    /// requests.
    AnswerFull(Invalid),
    /// The node has too much to do. The client may try again after this delay.
    Overloaded(Duration),
    /// A transaction has held a key until the deadline, or has aborted this one.
    Conflict,
    /// The key already has this many siblings, which is the limit, and the write would add one more.
    TooManySiblings(usize),
    /// Too few replicas have room for a value. The text names the nodes with a full disk.
    DiskFull(String),
    /// The keyspace has reached its quota, or the ceiling of its dead rows. The text names both, and says what to do.
    OverQuota(String),
    /// The disk failed before anything was written, or a stored record is damaged.
    Storage(String),
    /// The disk failed after the write had begun, so it is unknown whether the write is stored.
    InDoubt(String),
    /// The owners of the partition have changed since the request began, or are changing. The text says more.
    OwnersChanged(String),
    /// The node is starting or stopping.
    NotServing(String),
    /// The caller has not logged in, or its login is not valid. The text says what to do.
    NoLogin(String),
    /// The caller lacks a right. The text names the user and the right.
    Denied(String),
    /// The changes after a cursor are no longer known. The text says why.
    FeedGap(String),
    /// The node does not offer the requested feature.
    Unsupported(String),
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Failure::early(self.clone()).problem())
    }
}

/// The answer of a replica that refused its part of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The replica that refused.
    pub node: NodeId,
    /// Its name, or its id if the name is not known.
    pub name: String,
    /// The reason that the replica gave.
    pub why: String,
}

/// A failed request with all that is known about it. Clients get it as `quoral.v1.Failure`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// Why the request failed.
    pub cause: Cause,
    /// Describes the problem instead of the usual text of the cause. It is the text of the node that ran a forwarded request, or
    /// of an earlier attempt, or of a problem that has no cause of its own. Then `cause` only says how to treat the failure.
    pub text: Option<String>,
    /// Whether the request changed anything. It is always `No` for reads.
    pub applied: Applied,
    /// How many replicas had to answer (for a write: had to acknowledge it).
    pub required: u32,
    /// How many replicas answered (for a write: acknowledged it).
    pub received: u32,
    /// How many replicas seemed reachable when the request began.
    pub alive: u32,
    /// The layout version that the coordinator used.
    pub layout_version: LayoutVersion,
    /// The replicas that did not answer.
    pub silent: Vec<NodeId>,
    /// The replicas that refused, with their reasons. Often this is the true cause of a missing quorum. This
    /// list only appears in the text of the error.
    pub refusals: Box<[Refusal]>,
}

impl Failure {
    /// A failure that happened before any replica was asked, so nothing was applied.
    pub fn early(cause: Cause) -> Failure {
        Failure {
            cause,
            text: None,
            applied: Applied::No,
            required: 0,
            received: 0,
            alive: 0,
            layout_version: LayoutVersion(0),
            silent: Vec::new(),
            refusals: Box::default(),
        }
    }

    /// Like [`Failure::early`], for a problem that is treated like `cause`, but is described by `text`.
    pub fn with_text(cause: Cause, text: impl Into<String>) -> Failure {
        Failure { text: Some(text.into()), ..Failure::early(cause) }
    }

    /// The cause, if this node has met exactly that problem: `None` if the failure has a [`Failure::text`]. For example, a node that
    /// reports too few acknowledgements has answered, and must not be taken for one that is silent.
    pub fn own_cause(&self) -> Option<&Cause> {
        if self.text.is_some() { None } else { Some(&self.cause) }
    }

    /// Whether another home replica may carry out the request that failed at this one. That is so if the
    /// request surely changed nothing, and if the reason for the failure concerns only this node.
    pub fn another_home_may(&self) -> bool {
        let concerns_this_node = match &self.cause {
            Cause::Storage(_) | Cause::NotServing(_) | Cause::Unavailable | Cause::DiskFull(_) => true,
            // The newer map says who the home replicas are. The refusal of a former one would only hide this cause.
            Cause::OwnersChanged(_) => false,
            // An overloaded node does not forward the request, because that would only move the load to other
            // nodes, which may be overloaded too.
            Cause::Overloaded(_) => false,
            Cause::Conflict | Cause::OverQuota(_) => false,
            Cause::BehindSession | Cause::TooFewAcks | Cause::InDoubt(_) | Cause::TooManySiblings(_) => false,
            Cause::NotBegun | Cause::NotArrived | Cause::AnswerFull(_) => false,
            Cause::FeedGap(_) | Cause::NoLogin(_) | Cause::Denied(_) => false,
            Cause::Invalid(_)
            | Cause::UnknownKeyspace(_)
            | Cause::UnknownIndex { .. }
            | Cause::Unsupported(_) => false,
        };
        concerns_this_node && self.applied == Applied::No
    }

    /// Must be called if an earlier attempt of the same request may have been applied. Returns the failure of
    /// the whole request, with [`Applied::Maybe`].
    pub fn in_doubt(self) -> Failure {
        match self.own_cause() {
            // The cause of this attempt says that nothing was applied. That is not certain for the whole
            // request, because an earlier attempt may have been applied. So the request is reported as one
            // that too few replicas acknowledged, together with the error text of this attempt.
            Some(Cause::Unavailable | Cause::BehindSession) => Failure {
                cause: Cause::TooFewAcks,
                text: Some(self.problem()),
                applied: Applied::Maybe,
                refusals: Box::default(),
                ..self
            },
            _ => Failure { applied: Applied::Maybe, ..self },
        }
    }

    /// Replaces a refusal that may come from an old cluster map by an error after which clients try again. `state` is that of the node.
    pub fn by_old_map(&self, state: &str) -> Failure {
        let problem = self.problem();
        Failure::early(Cause::NotServing(format!(
            "{state}, so its cluster map may be too old to say \"{problem}\""
        )))
    }

    /// The description of the problem, without what it means for the request.
    pub fn problem(&self) -> String {
        let problem = self.text.clone().unwrap_or_else(|| self.usual_text());
        let refusals =
            self.refusals.iter().map(|refusal| format!("; node {}: {}", refusal.name, refusal.why));
        problem + &refusals.collect::<String>()
    }

    fn usual_text(&self) -> String {
        let Failure { required, received, alive, .. } = self;
        match &self.cause {
            Cause::Invalid(invalid) | Cause::AnswerFull(invalid) => invalid.to_string(),
            Cause::UnknownKeyspace(name) => format!("keyspace: there is no keyspace {name:?}"),
            Cause::UnknownIndex { keyspace: Some(keyspace), name } => {
                format!("index: keyspace {keyspace:?} has no index {name:?}")
            }
            Cause::UnknownIndex { keyspace: None, name } => {
                format!("index: the keyspace has no index {name:?}")
            }
            Cause::Unavailable if alive < required => {
                format!(
                    "too few replicas reachable: {required} needed, {alive} alive \
                     (`quoral status` shows which nodes are down)"
                )
            }
            Cause::Unavailable => {
                format!("too few replicas took the request: {required} needed, {alive} reachable")
            }
            Cause::BehindSession => {
                format!(
                    "session: the {received} replicas that answered are behind what this session has seen"
                )
            }
            Cause::TooFewAcks if *required == 0 => "its outcome did not become known in time".into(),
            Cause::TooFewAcks if received >= required => format!(
                "the {received} replicas that answered have different versions, \
                 and the newest version could not be stored on enough of them"
            ),
            Cause::TooFewAcks => format!("{received} of {required} needed replicas answered in time"),
            Cause::NotArrived => "the deadline passed before the whole request had arrived".into(),
            Cause::NotBegun => "the deadline passed before this request was started".into(),
            Cause::Overloaded(delay) => format!("overloaded; try again in {} ms", delay.as_millis()),
            Cause::Conflict => "conflict: other transactions have held a key for too long; try again".into(),
            Cause::TooManySiblings(count) => format!(
                "the key has {count} siblings, the limit is {}: get it and write with its context",
                super::limits::SIBLINGS_MAX
            ),
            Cause::DiskFull(nodes) => {
                format!(
                    "the disk of {nodes} is full: puts are refused until there is room, deletes are accepted"
                )
            }
            Cause::OverQuota(problem) => problem.clone(),
            Cause::Storage(problem) | Cause::InDoubt(problem) => format!("storage: {problem}"),
            Cause::OwnersChanged(why) => format!("the owners of the partition are changing: {why}"),
            Cause::NotServing(state) => format!("this node is {state}"),
            Cause::NoLogin(why) => format!("not logged in: {why}"),
            Cause::Denied(why) => format!("not allowed: {why}"),
            Cause::FeedGap(why) => {
                format!("the stream of changes has a gap, and must begin again from the start: {why}")
            }
            Cause::Unsupported(what) => format!("{what} is not built yet"),
        }
    }

    /// What the failure means for the request: for example, that nothing was written. Empty if the problem
    /// itself makes that clear.
    fn consequence(&self) -> &'static str {
        match (self.applied, &self.cause) {
            (Applied::Maybe, _) => "; the write may have been applied, or may still be applied later",
            // The client must change the request before it can succeed, so it is clear that nothing was
            // applied.
            (_, Cause::Invalid(_) | Cause::AnswerFull(_) | Cause::TooManySiblings(_)) => "",
            (_, Cause::UnknownKeyspace(_) | Cause::UnknownIndex { .. }) => "",
            (_, Cause::Unsupported(_) | Cause::NoLogin(_) | Cause::Denied(_)) => "",
            // If `applied` is `No`, these causes are failures of reads, and reads never change anything.
            (_, Cause::TooFewAcks | Cause::BehindSession | Cause::FeedGap(_)) => "",
            (Applied::No, _) => "; nothing was applied",
        }
    }
}

impl From<Invalid> for Failure {
    fn from(invalid: Invalid) -> Failure {
        Failure::early(Cause::Invalid(invalid))
    }
}

impl std::error::Error for Failure {}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.problem(), self.consequence())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_millis(100);

    fn failure(cause: Cause, applied: Applied, [required, received, alive]: [u32; 3]) -> Failure {
        Failure { applied, required, received, alive, ..Failure::early(cause) }
    }

    /// The three numbers of each row are: answers required, answers received, replicas alive.
    #[test]
    fn each_failure_tells_its_cause_and_its_consequence() {
        use Applied::{Maybe, No};
        let may_be = "; the write may have been applied, or may still be applied later";
        for (cause, applied, numbers, text) in [
            (
                Cause::Unavailable,
                No,
                [2, 0, 1],
                "too few replicas reachable: 2 needed, 1 alive \
                 (`quoral status` shows which nodes are down); nothing was applied",
            ),
            (
                Cause::Unavailable,
                No,
                [2, 0, 3],
                "too few replicas took the request: 2 needed, 3 reachable; nothing was applied",
            ),
            (Cause::TooFewAcks, No, [2, 1, 3], "1 of 2 needed replicas answered in time"),
            (
                Cause::TooFewAcks,
                Maybe,
                [0; 3],
                "its outcome did not become known in time; the write may have been applied, or may still be \
                 applied later",
            ),
            (
                Cause::TooFewAcks,
                No,
                [2, 2, 3],
                "the 2 replicas that answered have different versions, \
                 and the newest version could not be stored on enough of them",
            ),
            (
                Cause::TooFewAcks,
                Maybe,
                [2, 1, 3],
                "1 of 2 needed replicas answered in time; the write may have been applied, or may still be \
                 applied later",
            ),
            (
                Cause::BehindSession,
                No,
                [2, 2, 2],
                "session: the 2 replicas that answered are behind what this session has seen",
            ),
            (
                Cause::Storage("the disk is full".into()),
                No,
                [2, 0, 3],
                "storage: the disk is full; nothing was applied",
            ),
            (Cause::Overloaded(DELAY), No, [0; 3], "overloaded; try again in 100 ms; nothing was applied"),
            (Cause::UnknownKeyspace("carts".into()), No, [0; 3], "keyspace: there is no keyspace \"carts\""),
            (
                Cause::UnknownIndex { keyspace: Some("carts".into()), name: "age".into() },
                No,
                [0; 3],
                "index: keyspace \"carts\" has no index \"age\"",
            ),
        ] {
            assert_eq!(failure(cause, applied, numbers).to_string(), text);
        }
        let early = failure(Cause::Unavailable, No, [2, 0, 1]).in_doubt().to_string();
        assert!(early.ends_with(may_be) && !early.contains("nothing was applied"), "{early}");
    }

    #[test]
    fn a_text_replaces_the_usual_one_and_survives_a_doubt() {
        let reported = Failure::with_text(Cause::Unavailable, "n2 is alone");
        assert_eq!(reported.to_string(), "n2 is alone; nothing was applied");
        assert!(reported.another_home_may() && reported.own_cause().is_none());
        assert_eq!(reported.clone().in_doubt(), Failure { applied: Applied::Maybe, ..reported });
    }

    #[test]
    fn the_text_of_a_missing_quorum_lists_each_refusal_with_its_reason() {
        let refusal =
            |node, why: &str| Refusal { node: NodeId(node), name: format!("n{node}"), why: why.into() };
        let refusals = [refusal(1, "storage: the disk is full"), refusal(2, "its clock is behind")].into();
        let failed = Failure { refusals, ..failure(Cause::TooFewAcks, Applied::Maybe, [2, 1, 3]) };
        assert_eq!(
            failed.to_string(),
            "1 of 2 needed replicas answered in time; node n1: storage: the disk is full; node n2: its clock is \
             behind; the write may have been applied, or may still be applied later"
        );
    }
}
