//! The options of `dev` for Redis clients, and the keyspaces that these need.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use clap::Args;
use quoral_client::NewKeyspace;
use tokio::time::{Instant, sleep};

use super::secrets::Secrets;
use crate::cli::client::{Access, Client};
use crate::cli::global::whole;
use crate::cli::output::CliError;
use crate::node::config::RedisConfig;
use crate::types::limits::TIMEOUT_DEFAULT;

const FIRST_PORT: u16 = 6_379;
/// Redis has this many databases by default, and frameworks rely on that: Laravel keeps its cache in database 1.
const DATABASES: usize = 16;
/// A cluster takes `cas` keyspaces only when it has reached the level of its release, which may come a little after it is ready.
const CREATED_WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug, Default, Args)]
pub(super) struct RedisArgs {
    /// Serve Redis clients, in the keyspace `redis`. A new DIR remembers the Redis options.
    #[arg(long)]
    redis: bool,
    /// Redis port of the first node; the others follow. [default: 6379]
    #[arg(long, requires = "redis", value_name = "PORT", value_parser = whole::<u16>(1..=u16::MAX.into()))]
    redis_port: Option<u16>,
    /// Run MULTI and RENAME on several keys key by key. They are then not atomic.
    #[arg(long, requires = "redis")]
    redis_loose_transactions: bool,
    /// Run the commands of a pipeline one after the other, also if their keys differ.
    #[arg(long, requires = "redis")]
    redis_ordered_pipelines: bool,
    /// Answer as a standalone Redis, and not as a Redis Cluster.
    #[arg(long, requires = "redis")]
    redis_standalone: bool,
}

impl RedisArgs {
    pub fn is_on(&self) -> bool {
        self.redis
    }

    /// Changes the settings of node `number`, and returns the keys of `[redis]` that have changed.
    pub fn apply(&self, number: usize, config: &mut RedisConfig) -> Result<toml::Table, CliError> {
        let mut changed = toml::Table::new();
        if self.redis && (config.listen.is_none() || self.redis_port.is_some()) {
            let port = u16::try_from(usize::from(self.redis_port.unwrap_or(FIRST_PORT)) + number - 1)
                .map_err(|_| {
                    CliError::usage(format!("--redis-port: node {number} would need a port over 65535"))
                })?;
            let at = config.listen.insert(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port));
            changed.insert("listen".into(), at.to_string().into());
        }
        if self.redis && config.databases == ["redis"] {
            config.databases.extend((1..DATABASES).map(|database| format!("redis-{database}")));
            config.create_keyspaces = true;
            changed.insert("databases".into(), config.databases.clone().into());
            changed.insert("create_keyspaces".into(), true.into());
        }
        if self.redis_ordered_pipelines {
            changed.insert("ordered_pipelines".into(), true.into());
        }
        if self.redis_standalone {
            changed.insert("cluster".into(), false.into());
        }
        if self.redis_loose_transactions {
            changed.insert("loose_transactions".into(), true.into());
        }
        Ok(changed)
    }
}

/// Returns when each node knows the keyspace of each database, or only that of database 0 if the nodes create the others.
pub(super) async fn create_keyspaces(
    endpoints: &[String],
    secrets: Option<&Secrets>,
    config: &RedisConfig,
) -> Result<(), CliError> {
    let deadline = Instant::now() + CREATED_WITHIN;
    let count = if config.create_keyspaces { 1 } else { config.databases.len() };
    for name in config.databases.iter().take(count).filter(|_| config.listen.is_some()) {
        let access = secrets.map_or(Ok(Access::default()), Secrets::access)?;
        for endpoint in endpoints.chunks(1) {
            let client = Client::connect(endpoint, TIMEOUT_DEFAULT, &access)?.routed()?;
            let create = async || {
                if !client.keyspaces().await?.iter().any(|known| known.name == *name) {
                    client.create_keyspace(NewKeyspace::cas(name)).await?;
                }
                Ok::<_, CliError>(())
            };
            while let Err(error) = create().await {
                if Instant::now() >= deadline {
                    return Err(CliError {
                        message: format!("keyspace {name} can't be created: {error}"),
                        ..error
                    });
                }
                sleep(Duration::from_millis(50)).await;
            }
        }
    }
    Ok(())
}
