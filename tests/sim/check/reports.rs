//! G10: `/readyz` and `status` say what requests really get.

use super::Finding;

/// How long `status` may differ from what requests get, in milliseconds. Gossip needs some seconds to notice a fault.
pub const STATUS_LAGS_MS: u64 = 10_000;

/// The errors of a get and a put in each partition, with the keyspace's own quorums.
#[derive(Debug, Clone, Default)]
pub struct Failures {
    pub gets: Vec<String>,
    pub puts: Vec<String>,
}

/// One answer of `status` about a keyspace, and the requests through the same node just after it.
#[derive(Debug, Clone, Default)]
pub struct Look {
    /// When the requests had ended.
    pub at_ms: u64,
    /// In how many partitions gets fail, according to `status`.
    pub unreadable: u32,
    /// In how many partitions puts fail, according to `status`.
    pub unwritable: u32,
    pub failures: Failures,
}

impl Look {
    /// What `status` got wrong. It must say that some gets fail exactly if some do, and the same of puts.
    pub fn untruth(&self) -> Option<String> {
        let of = |what: &str, claimed: u32, failed: &[String]| match (claimed, failed.first()) {
            (0, Some(first)) => Some(format!("{what} are fine, but {} failed: {first}", failed.len())),
            (1.., None) => Some(format!("{what} fail in {claimed} partitions, but none failed")),
            (0, None) | (1.., Some(_)) => None,
        };
        of("reads", self.unreadable, &self.failures.gets)
            .or_else(|| of("writes", self.unwritable, &self.failures.puts))
    }
}

/// `looks` follow each other while the faults stand still. They may not all be wrong for [`STATUS_LAGS_MS`].
pub fn g10_status(looks: &[Look]) -> Option<Finding> {
    let last = looks.last()?;
    let since = looks.iter().rev().take_while(|look| look.untruth().is_some()).last()?.at_ms;
    let untruth = last.untruth().filter(|_| last.at_ms - since >= STATUS_LAGS_MS)?;
    Some(Finding::new("G10", format!("from {since} to {} ms, status says that {untruth}", last.at_ms)))
}

/// `failures` are those after `killed` was killed while all other nodes were ready. There may be none.
pub fn g10_ready(killed: &str, failures: &Failures) -> Option<Finding> {
    let first = failures.gets.iter().chain(&failures.puts).next()?;
    let (gets, puts) = (failures.gets.len(), failures.puts.len());
    let text = format!(
        "all nodes but {killed} were ready, but without it {gets} gets and {puts} puts failed: {first}"
    );
    Some(Finding::new("G10", text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failures(gets: usize, puts: usize) -> Failures {
        Failures { gets: vec!["refused".into(); gets], puts: vec!["refused".into(); puts] }
    }

    #[test]
    fn status_may_be_late_but_not_wrong() {
        let look = |unreadable, unwritable, gets, puts| Look {
            at_ms: 0,
            unreadable,
            unwritable,
            failures: failures(gets, puts),
        };
        let at = |at_ms, look: &Look| Look { at_ms, ..look.clone() };
        let right = look(2, 0, 2, 0);
        assert_eq!(g10_status(&[right.clone(), at(STATUS_LAGS_MS, &right)]), None);
        for wrong in
            [look(0, 0, 1, 0), look(0, 0, 0, 1), look(1, 0, 0, 0), look(0, 1, 0, 0), look(1, 0, 0, 1)]
        {
            assert!(g10_status(&[wrong.clone(), at(STATUS_LAGS_MS, &wrong)]).is_some(), "{wrong:?}");
            assert_eq!(g10_status(&[wrong.clone(), at(STATUS_LAGS_MS - 1, &wrong)]), None);
            assert_eq!(g10_status(&[wrong.clone(), at(STATUS_LAGS_MS, &right)]), None);
        }
    }

    #[test]
    fn no_request_may_need_a_node_if_all_others_are_ready() {
        assert_eq!(g10_ready("n1", &failures(0, 0)), None);
        assert!(g10_ready("n1", &failures(1, 0)).is_some() && g10_ready("n1", &failures(0, 1)).is_some());
    }
}
