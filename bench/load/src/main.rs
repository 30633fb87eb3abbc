//! Sends the same load to Quoral, etcd, Redis, Cassandra or a bare gRPC echo, and prints one line of JSON. `bench/peers`
//! starts the servers and runs this program for each measurement.
//!
//! A fixed number of requests is in flight: when one is answered, the next one is sent. All run on one thread, because
//! the servers need the other cores of the machine.

mod cassandra;
mod churn;
mod clients;
mod dynamodb;
mod echo;
mod etcd;
mod import;
mod keys;
mod steady;
mod transactions;
mod values;
mod ycsb;

// The requests are drawn by the code of `quoral bench`, so that the two programs can't differ.
#[path = "../../../src/cli/bench/sessions.rs"]
mod sessions;
#[allow(dead_code)]
#[path = "../../../src/cli/bench/workload.rs"]
mod workload;

use std::error::Error;
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Parser, ValueEnum};
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, interval_at, sleep_until};

use self::clients::{Client, System};
use self::keys::{BUSY_KEY, Keys, Pattern};
use self::values::{document, email, value};
use self::workload::Workload;

const BATCH_PUTS: usize = 50;

/// A command of this program.
#[derive(Debug, Parser)]
enum Command {
    /// Serve the bare gRPC echo until the process is stopped.
    ServeEcho { address: SocketAddr },
    /// Write each key once.
    Fill {
        #[command(flatten)]
        load: Load,
        /// Write the records of the YCSB operations instead.
        #[arg(long)]
        ycsb: bool,
    },
    /// Write each key once into Quoral, with the call that restores use.
    Import {
        #[arg(long, value_delimiter = ',', required = true)]
        endpoints: Vec<String>,
        /// Leave out this many keys, which were written before.
        #[arg(long, default_value_t = 0)]
        skip: usize,
        #[arg(long)]
        keys: usize,
        #[arg(long, default_value_t = 100)]
        value_bytes: usize,
        /// Write JSON with the field `email`.
        #[arg(long)]
        json: bool,
    },
    /// Send requests for a while, and print how fast they were.
    Measure {
        #[arg(value_enum)]
        operation: Operation,
        #[command(flatten)]
        load: Load,
        /// How long to send the same load before the measurement.
        #[arg(long, default_value_t = 1)]
        warmup: u64,
        #[arg(long, default_value_t = 10)]
        seconds: u64,
        /// The processes of the server. Their CPU time is measured.
        #[arg(long, value_delimiter = ',')]
        pids: Vec<u32>,
    },
    /// Create, renew and delete sessions without a pause, and print a line for each window of time.
    Steady(steady::Steady),
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Operation {
    Put,
    Get,
    /// A batch of 50 puts with request ids. Only for Quoral.
    PutBatch,
    /// Half puts, half gets.
    Mixed,
    /// Gets, puts, puts that expire, and deletes. Some values are large. Only for Quoral.
    Churn,
    /// A put with a condition that should hold.
    PutIf,
    /// A transaction of two such puts, with `--pattern new` or `--pattern own`.
    PutTwo,
    /// Reads two of ten accounts, and moves 1 between them if neither has changed. The sum is checked at the end.
    Transfer,
    /// The same as a transaction of two adds, without a read. Only for Quoral.
    TransferByAdds,
    /// Adds 1. With `--pattern busy` the sum is checked at the end.
    Add,
    /// A put of JSON with the `email` that `import --json` has written.
    PutJson,
    /// A put of JSON with another `email` each time.
    PutNewEmail,
    /// Finds a key by the `email` that `import --json` has written, in the index "email".
    Query,
    /// Half puts, half gets, of popular records.
    YcsbA,
    /// 95% gets, 5% puts, of popular records.
    YcsbB,
    /// 95% scans of 1 to 100 rows, 5% inserts.
    YcsbE,
}

#[derive(Debug, Args)]
struct Load {
    #[arg(value_enum)]
    system: System,
    /// The addresses of the servers, as host:port.
    #[arg(long, value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    /// Number of requests in flight.
    #[arg(long, default_value_t = 64)]
    in_flight: usize,
    #[arg(long, default_value_t = 100_000)]
    keys: usize,
    #[arg(long, value_enum, default_value_t = Pattern::Random)]
    pattern: Pattern,
    #[arg(long, default_value_t = 100)]
    value_bytes: usize,
    /// Send this many requests a second, on schedule. The latency of a request counts from when it was due.
    #[arg(long)]
    rate: Option<u32>,
}

/// What one worker has seen during the measurement.
#[derive(Default)]
struct Seen {
    /// The latencies of the successful requests in microseconds.
    latencies: Vec<u32>,
    /// When they were answered, in microseconds after the start.
    answered_at: Vec<u64>,
    errors: u64,
    /// Conditions that did not hold. They don't count as successful.
    unmet: u64,
    /// These two also count the requests before and after the measured time, because all of them change a sum.
    acknowledged: i64,
    unknown: i64,
}

impl Seen {
    fn include(&mut self, other: Seen) {
        self.latencies.extend(other.latencies);
        self.answered_at.extend(other.answered_at);
        self.errors += other.errors;
        self.unmet += other.unmet;
        self.acknowledged += other.acknowledged;
        self.unknown += other.unknown;
    }

    /// The longest time in which no request of any worker succeeded, in microseconds.
    fn longest_pause(&mut self, measured: Duration) -> u64 {
        self.answered_at.extend([0, measured.as_micros() as u64]);
        self.answered_at.sort_unstable();
        self.answered_at.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
    }

    fn check_sum(&self, growth: i64) -> Result<(), String> {
        let Seen { acknowledged, unknown, .. } = *self;
        let text = format!(
            "the sum grew by {growth}: {acknowledged} adds were acknowledged, and {unknown} have an unknown outcome"
        );
        if !(acknowledged..=acknowledged + unknown).contains(&growth) {
            return Err(format!("an add was lost or doubled: {text}"));
        }
        eprintln!("{text}");
        Ok(())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    match Command::parse() {
        Command::ServeEcho { address } => Ok(echo::serve(address).await?),
        Command::Fill { load, ycsb } => fill(&load, ycsb).await,
        Command::Import { endpoints, skip, keys, value_bytes, json } => {
            let make =
                |key: &[u8]| if json { document(key, value_bytes, 0) } else { value(key, value_bytes) };
            import::fill(&endpoints, skip..keys, make).await
        }
        Command::Measure { operation, load, warmup, seconds, pids } => {
            let start = Instant::now() + Duration::from_secs(warmup);
            measure(operation, &load, start, Duration::from_secs(seconds), &pids).await
        }
        Command::Steady(steady) => steady.run().await,
    }
}

fn key(number: usize) -> Bytes {
    Bytes::from(format!("key-{number:08}"))
}

async fn fill(load: &Load, is_ycsb: bool) -> Result<(), Box<dyn Error + Send + Sync>> {
    let mut workers = JoinSet::new();
    for (worker, mut client) in
        clients::connect(load.system, &load.endpoints, load.in_flight).await?.into_iter().enumerate()
    {
        let numbers = (worker..load.keys).step_by(load.in_flight);
        let Load { keys, value_bytes, .. } = *load;
        workers.spawn(async move {
            for number in numbers {
                if is_ycsb {
                    ycsb::fill(&mut client, number as u64, keys as u64).await?;
                } else {
                    let key = key(number);
                    client.put(key.clone(), value(&key, value_bytes)).await?;
                }
            }
            Ok::<_, Box<dyn Error + Send + Sync>>(())
        });
    }
    while let Some(ended) = workers.join_next().await {
        ended??;
    }
    Ok(())
}

async fn measure(
    operation: Operation,
    load: &Load,
    start: Instant,
    time: Duration,
    pids: &[u32],
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let end = start + time;
    let mut workers = JoinSet::new();
    let clients = clients::connect(load.system, &load.endpoints, load.in_flight).await?;
    let has_sum = matches!((operation, load.pattern), (Operation::Add, Pattern::Busy));
    let sum_before = if has_sum { Some(clients[0].add(BUSY_KEY, 0).await?) } else { None };
    for (worker, client) in clients.iter().cloned().enumerate() {
        let keys = Keys::new(load, worker);
        let schedule = load.rate.map(|rate| schedule(rate, worker, load.in_flight));
        workers.spawn(work(client, operation, keys, load.value_bytes, start..end, schedule));
    }
    let own = [std::process::id()];
    sleep_until(start).await;
    let (server_before, client_before) = (cpu_micros(pids)?, cpu_micros(&own)?);
    sleep_until(end).await;
    let (server_after, client_after) = (cpu_micros(pids)?, cpu_micros(&own)?);

    let mut seen = Seen::default();
    // The successful requests of the slowest worker, and of the fastest.
    let mut fewest = usize::MAX;
    let mut most = 0;
    while let Some(ended) = workers.join_next().await {
        let own = ended?.ok_or("all old keys were used before the end: give more --keys")?;
        fewest = fewest.min(own.latencies.len());
        most = most.max(own.latencies.len());
        seen.include(own);
    }
    if matches!(operation, Operation::Transfer | Operation::TransferByAdds) {
        transactions::check_sum(&clients[0]).await?;
    }
    if let Some(before) = sum_before {
        seen.check_sum(clients[0].add(BUSY_KEY, 0).await? - before)?;
    }
    let pause = seen.longest_pause(time);
    let Seen { mut latencies, errors, unmet, .. } = seen;
    if latencies.is_empty() {
        return Err(
            format!("no request succeeded: {errors} failed, and {unmet} conditions did not hold").into()
        );
    }
    latencies.sort_unstable();
    let count = latencies.len();
    let slowest = latencies[count - 1];
    println!(
        "{{\"per_second\": {:.0}, \"p50_us\": {}, \"p99_us\": {}, \"server_cpu_us\": {:.1}, \"client_cpu_us\": {:.1}, \
         \"max_us\": {slowest}, \"errors\": {errors}, \"unmet\": {unmet}, \"pause_us\": {pause}, \
         \"fewest\": {fewest}, \"most\": {most}}}",
        count as f64 / time.as_secs_f64(),
        latencies[count / 2],
        latencies[count * 99 / 100],
        (server_after - server_before) as f64 / count as f64,
        (client_after - client_before) as f64 / count as f64,
    );
    Ok(())
}

/// When the requests of one worker are due, if all workers together send `rate` a second.
fn schedule(rate: u32, worker: usize, workers: usize) -> Interval {
    let gap = Duration::from_secs(1) / rate;
    interval_at(Instant::now() + gap * worker as u32, gap * workers as u32)
}

/// Sends one request after the other until the end. Only answers that arrive in the `measured` time count, and later failures.
/// Returns `None` if the keys run out.
async fn work(
    mut client: Client,
    operation: Operation,
    mut keys: Keys,
    value_bytes: usize,
    measured: std::ops::Range<Instant>,
    mut schedule: Option<Interval>,
) -> Option<Seen> {
    let mut seen = Seen::default();
    loop {
        let sent = match &mut schedule {
            Some(schedule) => schedule.tick().await,
            None => Instant::now(),
        };
        if sent >= measured.end {
            return Some(seen);
        }
        let result = send(&mut client, operation, &mut keys, value_bytes).await?;
        let answered = Instant::now();
        match &result {
            Ok(applied) => seen.acknowledged += i64::from(*applied),
            Err(error) if error.downcast_ref().is_some_and(quoral_client::Error::surely_not_applied) => {}
            Err(_) => seen.unknown += 1,
        }
        match result {
            _ if answered < measured.start => {}
            Ok(_) if answered >= measured.end => {}
            Ok(true) => {
                seen.latencies.push((answered - sent).as_micros() as u32);
                seen.answered_at.push((answered - measured.start).as_micros() as u64);
            }
            Ok(false) => seen.unmet += 1,
            Err(error) => {
                if seen.errors == 0 {
                    eprintln!("{error}");
                }
                seen.errors += 1;
            }
        }
    }
}

/// Returns whether the conditions of the request held, or `None` if the keys have run out.
async fn send(
    client: &mut Client,
    operation: Operation,
    keys: &mut Keys,
    value_bytes: usize,
) -> Option<clients::Result<bool>> {
    let (key, exists) = keys.take()?;
    let result = match operation {
        Operation::Put => client.put(key.clone(), value(&key, value_bytes)).await.map(|()| true),
        Operation::Mixed if keys.random.next().is_multiple_of(2) => {
            client.put(key.clone(), value(&key, value_bytes)).await.map(|()| true)
        }
        Operation::Get | Operation::Mixed => client.get(key).await.map(|()| true),
        Operation::PutBatch => {
            let more: Option<Vec<_>> = (1..BATCH_PUTS).map(|_| keys.take()).collect();
            let keys = more?.into_iter().map(|(key, _)| key).chain([key]);
            put_batch(client, keys, value_bytes).await.map(|()| true)
        }
        Operation::Churn => {
            async {
                churn::send(client.keyspace()?, key, value_bytes, keys.random.next()).await?;
                Ok(true)
            }
            .await
        }
        Operation::PutIf => client.put_if(key.clone(), value(&key, value_bytes), exists).await,
        Operation::PutTwo => transactions::put_two(client, key, value_bytes, exists).await,
        Operation::Transfer => transactions::transfer(client, keys.random.next()).await,
        Operation::TransferByAdds => transactions::transfer_by_adds(client, keys.random.next()).await,
        Operation::PutJson | Operation::PutNewEmail => {
            let version =
                if matches!(operation, Operation::PutJson) { 0 } else { keys.random.next() % 1_000_000 };
            client.put(key.clone(), document(&key, value_bytes, version)).await.map(|()| true)
        }
        Operation::Query => {
            async { Ok(client.keyspace()?.query("email").equal(email(&key, 0)).count().await? == 1) }.await
        }
        Operation::Add => client.add(key, 1).await.map(|_| true),
        Operation::YcsbA => ycsb::send(client, Workload::A, keys).await.map(|()| true),
        Operation::YcsbB => ycsb::send(client, Workload::B, keys).await.map(|()| true),
        Operation::YcsbE => ycsb::send(client, Workload::E, keys).await.map(|()| true),
    };
    Some(result)
}

async fn put_batch(
    client: &Client,
    keys: impl Iterator<Item = Bytes>,
    value_bytes: usize,
) -> clients::Result<()> {
    let mut batch = client.keyspace()?.batch();
    for key in keys {
        batch = batch.put(key.clone(), value(&key, value_bytes));
    }
    for outcome in batch.await? {
        outcome?;
    }
    Ok(())
}

/// The CPU time that the processes have used so far, in microseconds.
fn cpu_micros(pids: &[u32]) -> Result<u64, Box<dyn Error + Send + Sync>> {
    /// Linux counts the times in /proc in hundredths of a second.
    const TICK_MICROS: u64 = 10_000;
    let mut ticks = 0;
    for pid in pids {
        let stat =
            fs::read_to_string(format!("/proc/{pid}/stat")).map_err(|e| format!("process {pid}: {e}"))?;
        // The name of the program stands in parentheses and may contain spaces. User and system time are the 12th and
        // 13th field after it.
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
        ticks += fields.skip(11).take(2).map(|field| field.parse::<u64>().unwrap_or(0)).sum::<u64>();
    }
    Ok(ticks * TICK_MICROS)
}

/// Random numbers (splitmix64).
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}
