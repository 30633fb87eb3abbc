//! The load of `bench/churn`: the sessions of `quoral bench --workload churn`, through each interface.
//!
//! One process sends it from start to end, because the nodes would catch up in any pause. It prints a line of JSON for each
//! window of time. The latencies include those of failed requests, and the rate does not.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, ValueEnum, value_parser};
use hdrhistogram::Histogram;
use quoral_client::{Action, Keyspace};
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, sleep, sleep_until};

use crate::cassandra::Cassandra;
use crate::clients::{self, Result, System};
use crate::dynamodb::Dynamodb;
use crate::sessions::Sessions;
use crate::transactions::two_keys;
use crate::values::value;
use crate::workload::{Draw, Operation, Workload};
use crate::{Random, cpu_micros, schedule};

/// Without this pause after an error, the workers would take the processors from a node that refuses them.
const ERROR_PAUSE: Duration = Duration::from_millis(5);
const LATENCY_MAX_MICROS: u64 = 3_600_000_000;

/// How the sessions are written.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Interface {
    /// Quoral's Rust client with its default settings, in the keyspace "default".
    Lww,
    /// The same client and requests in the keyspace "cas".
    Cas,
    /// `SETEX` and `DEL`, with a connection for each request in flight.
    Redis,
    /// `PutItem` and `DeleteItem`, with a connection for each request in flight.
    Dynamodb,
    /// Transactions of two keys, in the keyspace "cas".
    Transactions,
    /// Cassandra's `INSERT` with a TTL, and `DELETE`.
    Cassandra,
}

#[derive(Debug, Args)]
pub struct Steady {
    #[arg(value_enum)]
    interface: Interface,
    /// The addresses of the interface, as host:port.
    #[arg(long, value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    /// Number of requests in flight.
    #[arg(long, default_value_t = 64)]
    in_flight: usize,
    /// The most sessions that are in use at once.
    #[arg(long, default_value_t = 100_000)]
    keys: usize,
    #[arg(long, default_value_t = 100)]
    value_bytes: usize,
    /// Send this many requests a second, on schedule. The latency of a request counts from when it was due.
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// The TTL in seconds.
    #[arg(long, default_value_t = 10)]
    ttl: u64,
    /// Let no session die: write without a TTL, and write a session again instead of deleting it.
    #[arg(long)]
    no_deaths: bool,
    /// Cassandra's `gc_grace_seconds`.
    #[arg(long, default_value_t = 60)]
    grace: u32,
    #[arg(long, default_value_t = 12)]
    windows: u32,
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    window_seconds: u32,
    /// The processes of the server. Their CPU time is measured.
    #[arg(long, value_delimiter = ',')]
    pids: Vec<u32>,
}

/// What all workers have seen in the current window.
struct Window {
    /// In microseconds.
    latencies: Histogram<u64>,
    errors: u64,
}

impl Steady {
    pub async fn run(self) -> Result<()> {
        let mut whole_run = Histogram::<u64>::new_with_max(LATENCY_MAX_MICROS, 3)?;
        let window = Arc::new(Mutex::new(Window { latencies: whole_run.clone(), errors: 0 }));
        let ttl = Duration::from_secs(self.ttl);
        let mut workers = JoinSet::new();
        for (number, client) in self.connect().await?.into_iter().enumerate() {
            let worker = Worker {
                client,
                sessions: Sessions::new(self.keys.div_ceil(self.in_flight), ttl),
                schedule: self.rate.map(|rate| schedule(rate, number, self.in_flight)),
                ttl: (!self.no_deaths).then_some(ttl),
                value_bytes: self.value_bytes,
            };
            workers.spawn(worker.work(window.clone()));
        }
        let own = [std::process::id()];
        let start = Instant::now();
        let mut began = start;
        let mut server_before = cpu_micros(&self.pids)?;
        let mut client_before = cpu_micros(&own)?;
        for number in 1..=self.windows {
            sleep_until(start + Duration::from_secs(self.window_seconds.into()) * number).await;
            if let Some(ended) = workers.try_join_next() {
                ended?;
            }
            let now = Instant::now();
            let server = cpu_micros(&self.pids)?;
            let client = cpu_micros(&own)?;
            let mut window = window.lock().expect("no worker has panicked");
            whole_run.add(&window.latencies)?;
            println!(
                "{{\"second\": {:.3}, \"seconds\": {:.6}, \"requests\": {}, \"errors\": {}, \"p99_us\": {}, \
                 \"p999_so_far_us\": {}, \"server_cpu_total_us\": {}, \"client_cpu_total_us\": {}}}",
                (now - start).as_secs_f64(),
                (now - began).as_secs_f64(),
                window.latencies.len() - window.errors,
                window.errors,
                window.latencies.value_at_quantile(0.99),
                whole_run.value_at_quantile(0.999),
                server - server_before,
                client - client_before,
            );
            window.latencies.reset();
            window.errors = 0;
            began = now;
            server_before = server;
            client_before = client;
        }
        Ok(())
    }

    /// Makes a client for each request in flight.
    async fn connect(&self) -> Result<Vec<Client>> {
        let endpoints = self.endpoints.iter().cycle().take(self.in_flight);
        let keyspace = async |system| -> Result<Keyspace> {
            Ok(clients::connect(system, &self.endpoints, 1).await?[0].keyspace()?.clone())
        };
        Ok(match self.interface {
            Interface::Lww => {
                let keyspace = keyspace(System::QuoralDefault).await?;
                endpoints.map(|_| Client::Grpc(keyspace.clone())).collect()
            }
            Interface::Cas => {
                let keyspace = keyspace(System::QuoralCas).await?;
                endpoints.map(|_| Client::Grpc(keyspace.clone())).collect()
            }
            Interface::Transactions => {
                let keyspace = keyspace(System::QuoralCas).await?;
                endpoints.map(|_| Client::Transactions(keyspace.clone())).collect()
            }
            Interface::Dynamodb => {
                endpoints.map(|endpoint| Client::Dynamodb(Box::new(Dynamodb::new(endpoint)))).collect()
            }
            Interface::Redis => {
                // The library's own timeouts would turn slow answers into errors.
                let config =
                    AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
                let mut clients = Vec::new();
                for endpoint in endpoints {
                    let node = redis::Client::open(format!("redis://{endpoint}"))?;
                    clients.push(Client::Redis(
                        node.get_multiplexed_async_connection_with_config(&config).await?,
                    ));
                }
                clients
            }
            Interface::Cassandra => {
                let cassandra = Arc::new(Cassandra::connect(&self.endpoints).await?);
                cassandra.set_grace(self.grace).await?;
                endpoints.map(|_| Client::Cassandra(cassandra.clone())).collect()
            }
        })
    }
}

struct Worker {
    client: Client,
    sessions: Sessions,
    schedule: Option<Interval>,
    /// `None` if no session dies.
    ttl: Option<Duration>,
    value_bytes: usize,
}

impl Worker {
    /// Sends one request after the other, until its task is dropped.
    async fn work(mut self, window: Arc<Mutex<Window>>) {
        let started = Instant::now();
        let mut random = Random(rand::random());
        let mut draw = Draw::new(Workload::Churn, Workload::Churn.distribution(), random.next());
        loop {
            let due = match &mut self.schedule {
                Some(schedule) => schedule.tick().await,
                None => Instant::now(),
            };
            let (operation, record) = self.sessions.draw(&mut draw, started.elapsed(), || random.next());
            let key = format!("{record:016x}");
            let result = if operation == Operation::Delete && self.ttl.is_some() {
                self.client.delete(key).await
            } else {
                self.client.put(key, self.value_bytes, self.ttl).await
            };
            {
                let mut window = window.lock().expect("no worker has panicked");
                window.latencies.saturating_record(due.elapsed().as_micros() as u64);
                window.errors += u64::from(result.is_err());
                if let (Err(error), 1) = (&result, window.errors) {
                    eprintln!("{error}");
                }
            }
            if result.is_err() {
                sleep(ERROR_PAUSE).await;
            }
        }
    }
}

enum Client {
    Grpc(Keyspace),
    Redis(MultiplexedConnection),
    Dynamodb(Box<Dynamodb>),
    Transactions(Keyspace),
    Cassandra(Arc<Cassandra>),
}

impl Client {
    async fn put(&mut self, key: String, value_bytes: usize, ttl: Option<Duration>) -> Result<()> {
        let bytes = value(key.as_bytes(), value_bytes);
        match (self, ttl) {
            (Client::Grpc(keyspace), Some(ttl)) => drop(keyspace.put(key, bytes).ttl(ttl).await?),
            (Client::Grpc(keyspace), None) => drop(keyspace.put(key, bytes).await?),
            (Client::Redis(connection), Some(ttl)) => {
                redis::cmd("SETEX")
                    .arg(key)
                    .arg(ttl.as_secs())
                    .arg(&bytes[..])
                    .exec_async(connection)
                    .await?;
            }
            (Client::Redis(connection), None) => {
                redis::cmd("SET").arg(key).arg(&bytes[..]).exec_async(connection).await?;
            }
            (Client::Dynamodb(dynamodb), ttl) => {
                let letters: String = bytes.iter().map(|byte| char::from(b'a' + byte % 26)).collect();
                dynamodb.put(&key, &letters, ttl).await?;
            }
            (Client::Transactions(keyspace), ttl) => {
                let puts = two_keys(key.into()).map(|key| {
                    let put = Action::put(key.clone(), value(&key, value_bytes));
                    if let Some(ttl) = ttl { put.ttl(ttl) } else { put }
                });
                commit(keyspace, puts).await?;
            }
            (Client::Cassandra(cassandra), Some(ttl)) => {
                cassandra.put_with_ttl(key.as_bytes(), &bytes, ttl).await?
            }
            (Client::Cassandra(cassandra), None) => cassandra.put(key.as_bytes(), &bytes).await?,
        }
        Ok(())
    }

    async fn delete(&mut self, key: String) -> Result<()> {
        match self {
            Client::Grpc(keyspace) => drop(keyspace.delete(key).await?),
            Client::Redis(connection) => redis::cmd("DEL").arg(key).exec_async(connection).await?,
            Client::Dynamodb(dynamodb) => dynamodb.delete(&key).await?,
            Client::Transactions(keyspace) => {
                commit(keyspace, two_keys(Bytes::from(key)).map(Action::delete)).await?
            }
            Client::Cassandra(cassandra) => cassandra.delete(key.as_bytes()).await?,
        }
        Ok(())
    }
}

async fn commit(keyspace: &Keyspace, actions: [Action; 2]) -> Result<()> {
    if !keyspace.transact().actions(actions).await?.applied {
        return Err("a transaction without conditions was not applied".into());
    }
    Ok(())
}
