//! Judges what the nodes report about their modes, keys and certificates: what `status` must say, and what the cluster map
//! must record.
//!
//! Rules:
//! 1. A step of a key rotation is safe only when every member has answered, and has the same keys in the same order.
//! 2. The old key may be dropped only when no connection between nodes was made with it.
//! 3. The map is locked when every member requires logins. It is unlocked when every member has the key, and none requires
//!    logins. So only a holder of the key can go back.

use std::time::Duration;

use super::login::Mode;
use crate::types::ids::KeyId;
use crate::types::time::WallMs;

/// How long before its expiry `status` names a certificate. A short-lived one is named in the last quarter of its life, because
/// programs such as cert-manager renew it when a third is left.
const WARN_BEFORE: Duration = Duration::from_hours(30 * 24);

/// How one node protects its ports.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Posture {
    /// What the node demands.
    pub mode: Mode,
    /// The keys that it accepts. It uses the first.
    pub keys: Vec<KeyId>,
    /// Whether it has two keys, and uses the newer one.
    pub uses_new_key: bool,
    /// The connections that it has opened to other nodes, and that depend on a key that it does not use.
    pub old_key_connections: u64,
    /// When the first certificate of the operator's own chain expires.
    pub certificate_expires: Option<WallMs>,
    /// For how long the node's certificate in that chain was issued.
    pub certificate_lifetime: Option<Duration>,
    /// Why clients refuse that chain, apart from its expiry; empty if nothing is known.
    pub certificate_problem: String,
    /// Whether a port listens on another address than loopback.
    pub is_beyond_loopback: bool,
    /// Why a changed file can't be used; empty if there is none.
    pub problem: String,
}

/// The name of a member, and its report. There is none if it does not answer.
pub type Report<'a> = (&'a str, Option<&'a Posture>);

/// What the cluster map must say in [`crate::ring::access::Access::is_locked`]. `None` if it must stay as it is.
pub fn lock(reports: &[Report<'_>]) -> Option<bool> {
    let all = |mode| reports.iter().all(|(_, posture)| posture.is_some_and(|posture| posture.mode == mode));
    [(Mode::Required, true), (Mode::Optional, false)]
        .into_iter()
        .find(|(mode, _)| all(*mode))
        .map(|(_, lock)| lock)
}

/// The names of the members whose report fits, as one text. `None` if there are none.
fn names(reports: &[Report<'_>], fits: impl Fn(Option<&Posture>) -> bool) -> Option<String> {
    let names: Vec<&str> =
        reports.iter().filter(|(_, posture)| fits(*posture)).map(|(name, _)| *name).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// What an operator should know, as sentences.
pub fn notes(reports: &[Report<'_>], now: WallMs) -> Vec<String> {
    let with = |fits: fn(&Posture) -> bool| names(reports, |posture| posture.is_some_and(fits));
    let mut notes = Vec::new();
    notes.extend(with(|posture| posture.mode == Mode::Off && posture.is_beyond_loopback).map(|nodes| {
        format!("Not secure: anyone who reaches {nodes} can read, change and drop everything. {MENDS_OPEN}")
    }));
    notes.extend(with(|posture| posture.mode == Mode::Optional).map(|nodes| {
        format!(
            "Not secure yet: TLS and logins are optional on {nodes}. When all nodes have the key and the metric \
             quoral_unprotected_total stands still, restart each with security.mode = \"required\"."
        )
    }));
    notes.extend(rotation(reports));
    for (name, posture) in reports.iter().filter_map(|(name, posture)| Some((name, (*posture)?))) {
        if !posture.problem.is_empty() {
            notes.push(format!("{name} goes on with the former content of a file: {}.", posture.problem));
        }
        if !posture.certificate_problem.is_empty() {
            notes.push(format!("The certificate of {name} {}.", posture.certificate_problem));
        }
        let margin = posture.certificate_lifetime.map_or(WARN_BEFORE, |life| WARN_BEFORE.min(life / 4));
        let is_soon = |at: &WallMs| Duration::from_millis(at.0.saturating_sub(now.0)) <= margin;
        notes.extend(posture.certificate_expires.filter(is_soon).map(|at| {
            let verb = if at <= now { "has expired" } else { "expires" };
            format!("The certificate of {name} {verb} at {}: replace its security.cert_file, with the whole chain.", at.utc())
        }));
    }
    notes
}

/// What to do about a node that listens beyond loopback without a key.
pub const MENDS_OPEN: &str =
    "Run `quoral key init`, and set [security] key_file = \"cluster.key\"; see docs/security.md.";

fn rotation(reports: &[Report<'_>]) -> Option<String> {
    let known = reports.iter().filter_map(|(name, posture)| Some((name, (*posture)?)));
    let (first_name, first) = known.clone().find(|(_, posture)| !posture.keys.is_empty())?;
    let differs = |posture: &Posture| !posture.keys.is_empty() && posture.keys != first.keys;
    if let Some(others) = names(reports, |posture| posture.is_some_and(differs)) {
        return Some(format!(
            "The key file of {first_name} differs from that of {others}. Copy the newest one to all nodes before the \
             next `quoral key rotate`."
        ));
    }
    if first.keys.len() == 1 {
        return None;
    }
    let step = if first.uses_new_key { 2 } else { 1 };
    let unknown = names(reports, |posture| posture.is_none_or(|posture| posture.keys.is_empty()));
    let reconnecting =
        names(reports, |posture| posture.is_some_and(|posture| posture.old_key_connections > 0));
    let next = match (unknown, reconnecting.filter(|_| first.uses_new_key)) {
        (Some(nodes), _) => format!("The next step is not safe yet: the keys of {nodes} are not known."),
        (None, Some(nodes)) => format!("The next step is not safe yet: connections of {nodes} still use the old key."),
        (None, None) if first.uses_new_key => {
            "All nodes use the new key, so it is safe to drop the old one: `quoral key rotate`.".into()
        }
        (None, None) => {
            "All nodes accept the new key. When all clients have the new ca.pem, the next step is safe: `quoral key \
             rotate`."
                .into()
        }
    };
    Some(format!("The cluster key is being replaced, step {step} of 3. {next}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `keys` has one digit for each key. A greater one is newer.
    fn node(mode: Mode, keys: &str) -> Option<Posture> {
        let keys: Vec<KeyId> = keys.bytes().map(|digit| KeyId(digit.into())).collect();
        Some(Posture { mode, uses_new_key: !keys.is_sorted(), keys, ..Posture::default() })
    }

    fn reports(nodes: &[Option<Posture>; 2]) -> [Report<'_>; 2] {
        [("n1", nodes[0].as_ref()), ("n2", nodes[1].as_ref())]
    }

    #[test]
    fn the_lock_changes_only_when_all_members_agree() {
        let modes = [node(Mode::Off, ""), node(Mode::Optional, "1"), node(Mode::Required, "1"), None];
        for (a, b) in (0..4).flat_map(|a| (0..4).map(move |b| (a, b))) {
            let expected =
                [((1, 1), false), ((2, 2), true)].iter().find(|(at, _)| *at == (a, b)).map(|(_, lock)| *lock);
            assert_eq!(lock(&reports(&[modes[a].clone(), modes[b].clone()])), expected, "{a} {b}");
        }
    }

    #[test]
    fn status_says_what_is_open_and_which_step_is_safe() {
        let with = |keys| node(Mode::Required, keys);
        let changed = |keys, change: fn(&mut Posture)| {
            let mut posture = with(keys);
            posture.iter_mut().for_each(change);
            posture
        };
        const DAY: u64 = 86_400_000;
        let of_six_days = |expires| {
            let certificate_lifetime = Some(Duration::from_millis(6 * DAY));
            with("1").map(|n| Posture {
                certificate_expires: Some(WallMs(expires)),
                certificate_lifetime,
                ..n
            })
        };
        for (nodes, expected) in [
            ([with("1"), of_six_days(3 * DAY)], None),
            ([with("1"), of_six_days(2 * DAY)], Some("of n2 expires")),
            ([with("1"), changed("1", |n| n.certificate_problem = "is weak".into())], Some("of n2 is weak")),
            ([with("1"), None], None),
            ([node(Mode::Off, ""), node(Mode::Off, "")], None),
            (
                [with("1"), Some(Posture { is_beyond_loopback: true, ..Posture::default() })],
                Some("reaches n2 can"),
            ),
            ([with("1"), node(Mode::Optional, "1")], Some("optional on n2")),
            ([with("12"), with("1")], Some("of n1 differs from that of n2")),
            ([with("12"), with("21")], Some("differs")),
            ([with("12"), None], Some("step 1 of 3. The next step is not safe yet: the keys of n2")),
            ([with("12"), with("12")], Some("step 1 of 3. All nodes accept")),
            (
                [with("21"), changed("21", |n| n.old_key_connections = 1)],
                Some("not safe yet: connections of n2"),
            ),
            ([with("21"), with("21")], Some("step 2 of 3. All nodes use the new key")),
            ([with("1"), changed("1", |n| n.certificate_expires = Some(WallMs(32 * DAY)))], None),
            (
                [with("1"), changed("1", |n| n.certificate_expires = Some(WallMs(31 * DAY)))],
                Some("of n2 expires"),
            ),
            ([with("1"), changed("1", |n| n.certificate_expires = Some(WallMs(DAY)))], Some("has expired")),
            (
                [with("1"), changed("1", |n| n.problem = "it is empty".into())],
                Some("n2 goes on with the former"),
            ),
        ] {
            let notes = notes(&reports(&nodes), WallMs(DAY));
            assert_eq!(notes.len(), usize::from(expected.is_some()), "{notes:?}");
            assert!(notes.iter().zip(expected).all(|(note, part)| note.contains(part)), "{notes:?}");
        }
    }
}
