//! What the requests of a measurement do, and which keys they take.
//!
//! The workloads A to F are those of the Yahoo! Cloud Serving Benchmark (YCSB: "Benchmarking cloud serving systems with
//! YCSB", Cooper and others, 2010). Keys are chosen as its program does it:
//!
//! - *zipfian*: a few keys get most requests. The popularity of 10 billion ranks falls with the power 0.99, and a hash
//!   spreads the ranks over the keys. So the most popular key gets about 4% of the requests, however many keys there are.
//! - *latest*: the newest key is the most popular one, and popularity falls with age in the same way.
//! - *uniform*: all keys are equally popular.
//!
//! This file only decides. It sends nothing.

use std::collections::BTreeSet;

use clap::ValueEnum;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rand_distr::{Distribution as _, Zipf};

/// How quickly popularity falls from one rank to the next, as in YCSB.
const SKEW: f64 = 0.99;
/// How many ranks the hash spreads over the keys, as in YCSB.
const RANKS: f64 = 1e10;
/// The most rows that a scan reads, as in YCSB. The smallest number is 1, and all are equally likely.
pub const SCAN_ROWS_MAX: u64 = 100;

/// What one request does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Writes a key that exists, or that only this measurement writes.
    Put,
    /// Reads a key.
    Get,
    /// Writes a new key.
    Insert,
    /// Reads the newest rows of a partition key.
    Scan,
    /// Reads a key, then writes it. This counts as one operation.
    GetPut,
    /// Writes a session again, which begins its TTL anew.
    Renew,
    /// Deletes a session.
    Delete,
}

impl Operation {
    /// All operations, in the order in which reports show them.
    pub const ALL: [Operation; 7] = [
        Operation::Put,
        Operation::Get,
        Operation::Insert,
        Operation::Scan,
        Operation::GetPut,
        Operation::Renew,
        Operation::Delete,
    ];

    /// The name of the operation in reports.
    pub fn name(self) -> &'static str {
        match self {
            Operation::Put => "put",
            Operation::Get => "get",
            Operation::Insert => "insert",
            Operation::Scan => "scan",
            Operation::GetPut => "get+put",
            Operation::Renew => "renew",
            Operation::Delete => "delete",
        }
    }

    fn writes(self) -> bool {
        !matches!(self, Operation::Get | Operation::Scan)
    }
}

/// The kinds of requests, and how often each of them comes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// Puts only.
    Put,
    /// Gets only.
    Get,
    /// Half puts, half gets.
    Mixed,
    /// Sessions with a TTL: 40% inserts, 40% renewals, 20% deletes.
    Churn,
    // The letters are the workloads of YCSB.
    /// Half puts, half gets, of popular keys.
    #[value(alias = "ycsb-a")]
    A,
    /// 95% gets, 5% puts, of popular keys.
    #[value(alias = "ycsb-b")]
    B,
    /// Gets only, of popular keys.
    #[value(alias = "ycsb-c")]
    C,
    /// 95% gets of the newest keys, 5% inserts.
    #[value(alias = "ycsb-d")]
    D,
    /// 95% scans of 1 to 100 rows, 5% inserts.
    #[value(alias = "ycsb-e")]
    E,
    /// Half gets, half gets with a put after them.
    #[value(alias = "ycsb-f")]
    F,
}

/// Which keys the requests take.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Distribution {
    /// All keys equally often.
    Uniform,
    /// A few keys very often.
    Zipfian,
    /// The newest keys most often.
    Latest,
}

impl Workload {
    /// The operations, each with its share in percent.
    fn shares(self) -> &'static [(Operation, u32)] {
        match self {
            Workload::Put => &[(Operation::Put, 100)],
            Workload::Get | Workload::C => &[(Operation::Get, 100)],
            Workload::Mixed | Workload::A => &[(Operation::Put, 50), (Operation::Get, 50)],
            Workload::Churn => &[(Operation::Insert, 40), (Operation::Renew, 40), (Operation::Delete, 20)],
            Workload::B => &[(Operation::Put, 5), (Operation::Get, 95)],
            Workload::D => &[(Operation::Insert, 5), (Operation::Get, 95)],
            Workload::E => &[(Operation::Insert, 5), (Operation::Scan, 95)],
            Workload::F => &[(Operation::Get, 50), (Operation::GetPut, 50)],
        }
    }

    /// Whether this is one of YCSB's workloads.
    pub fn is_ycsb(self) -> bool {
        !matches!(self, Workload::Put | Workload::Get | Workload::Mixed | Workload::Churn)
    }

    /// Whether any request reads.
    pub fn reads(self) -> bool {
        !matches!(self, Workload::Put | Workload::Churn)
    }

    /// Whether any request writes.
    pub fn writes(self) -> bool {
        self.shares().iter().any(|(operation, _)| operation.writes())
    }

    /// Whether any request is a scan.
    pub fn scans(self) -> bool {
        self == Workload::E
    }

    /// Which keys the requests take, unless the user chooses something else.
    pub fn distribution(self) -> Distribution {
        match self {
            Workload::D => Distribution::Latest,
            workload if workload.is_ycsb() => Distribution::Zipfian,
            _ => Distribution::Uniform,
        }
    }

    /// The name of the workload, as `--workload` takes it.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// Draws the requests of one worker. The same seed always gives the same requests.
#[derive(Debug)]
pub struct Draw {
    random: SmallRng,
    workload: Workload,
    distribution: Distribution,
    ranks: Zipf<f64>,
}

impl Draw {
    /// Begins the requests of the worker with this seed.
    pub fn new(workload: Workload, distribution: Distribution, seed: u64) -> Draw {
        // Both numbers are constants that the library accepts.
        let ranks = Zipf::new(RANKS, SKEW).expect("valid constants");
        Draw { random: SmallRng::seed_from_u64(seed), workload, distribution, ranks }
    }

    /// The next operation.
    pub fn operation(&mut self) -> Operation {
        let mut percent = self.random.random_range(0..100);
        for (operation, share) in self.workload.shares() {
            if percent < *share {
                return *operation;
            }
            percent -= share;
        }
        unreachable!("the shares of each workload add up to 100, and a test holds that")
    }

    /// A number below `count`, which must not be 0. The greatest number is the newest one.
    pub fn below(&mut self, count: u64) -> u64 {
        match self.distribution {
            Distribution::Uniform => self.random.random_range(0..count),
            Distribution::Zipfian => scrambled(self.ranks.sample(&mut self.random) as u64) % count,
            Distribution::Latest => {
                let ages = Zipf::new(count as f64, SKEW).expect("there is at least one");
                // Ranks begin at 1. A rounded result can be one too large.
                count - (ages.sample(&mut self.random) as u64).clamp(1, count)
            }
        }
    }

    /// How many rows the next scan reads.
    pub fn rows(&mut self) -> u64 {
        self.random.random_range(1..=SCAN_ROWS_MAX)
    }
}

/// Spreads the ranks evenly over all numbers, with the hash function FNV-1a.
fn scrambled(rank: u64) -> u64 {
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    rank.to_le_bytes().into_iter().fold(0xcbf2_9ce4_8422_2325, mix)
}

/// The numbers of the records that a measurement inserts.
///
/// Inserts end in any order. Requests take only records below the first insert that has not ended, so that they find
/// what they read.
#[derive(Debug)]
pub struct Records {
    next: u64,
    ended_below: u64,
    ended_early: BTreeSet<u64>,
}

impl Records {
    /// Begins with `count` records that exist.
    pub fn new(count: u64) -> Records {
        Records { next: count, ended_below: count, ended_early: BTreeSet::new() }
    }

    /// The number of records whose inserts have begun.
    pub fn begun(&self) -> u64 {
        self.next
    }

    /// The number of records that requests can take.
    pub fn readable(&self) -> u64 {
        self.ended_below
    }

    /// Begins an insert, and returns the number of its record.
    pub fn begin(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    /// Ends an insert, whether it succeeded or not.
    pub fn end(&mut self, record: u64) {
        self.ended_early.insert(record);
        while self.ended_early.remove(&self.ended_below) {
            self.ended_below += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often each of `count` numbers is drawn in 100 000 draws.
    fn counts(distribution: Distribution, count: u64) -> Vec<u32> {
        let mut draw = Draw::new(Workload::Get, distribution, 7);
        let mut counts = vec![0; count as usize];
        (0..100_000).for_each(|_| counts[draw.below(count) as usize] += 1);
        counts
    }

    #[test]
    fn the_shares_of_each_workload_are_those_of_ycsb() {
        for (workload, expected) in [
            (Workload::A, "put 50 get 50"),
            (Workload::B, "put 5 get 95"),
            (Workload::C, "get 100"),
            (Workload::D, "get 95 insert 5"),
            (Workload::E, "insert 5 scan 95"),
            (Workload::F, "get 50 get+put 50"),
        ] {
            let mut draw = Draw::new(workload, workload.distribution(), 1);
            let drawn: Vec<Operation> = (0..100_000).map(|_| draw.operation()).collect();
            let percent = |wanted| drawn.iter().filter(|drawn| **drawn == wanted).count() as f64 / 1_000.0;
            let shares = Operation::ALL.map(|operation| (operation.name(), percent(operation).round()));
            let shares: Vec<String> =
                shares.iter().filter(|(_, share)| *share > 0.0).map(|(n, s)| format!("{n} {s}")).collect();
            assert_eq!(shares.join(" "), expected);
        }
        for workload in Workload::value_variants() {
            assert_eq!(workload.shares().iter().map(|(_, share)| share).sum::<u32>(), 100, "{workload:?}");
        }
    }

    #[test]
    fn keys_are_chosen_by_popularity() {
        let uniform = counts(Distribution::Uniform, 10);
        assert!(uniform.iter().all(|count| (9_000..11_000).contains(count)), "{uniform:?}");

        // With YCSB's constants, the sum of all ranks' weights is 26.469, so the first rank gets 3.78% of the requests.
        let mut zipfian = counts(Distribution::Zipfian, 100_000);
        assert!(zipfian[0] < 100, "the popular keys are not the first ones");
        zipfian.sort_unstable_by(|a, b| b.cmp(a));
        assert!((3_500..4_100).contains(&zipfian[0]), "{:?}", &zipfian[..5]);
        assert!((1_700..2_200).contains(&zipfian[1]), "{:?}", &zipfian[..5]);

        let latest = counts(Distribution::Latest, 1_000);
        let newest: u32 = latest[990..].iter().sum();
        assert!(latest[999] > latest[998] && latest[998] > latest[990] && newest > 35_000, "{newest}");
        assert_eq!(counts(Distribution::Latest, 1), [100_000]);
    }

    #[test]
    fn the_seed_decides_the_requests() {
        let draw = |seed| {
            let mut draw = Draw::new(Workload::A, Distribution::Zipfian, seed);
            (0..5).map(|_| (draw.operation(), draw.below(1_000))).collect::<Vec<_>>()
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
    }

    #[test]
    fn a_record_is_read_only_after_all_earlier_inserts_have_ended() {
        let mut records = Records::new(10);
        assert_eq!([records.begin(), records.begin(), records.begin()], [10, 11, 12]);
        records.end(11);
        assert_eq!((records.readable(), records.begun()), (10, 13));
        records.end(10);
        assert_eq!(records.readable(), 12);
        records.end(12);
        assert_eq!(records.readable(), 13);
    }
}
