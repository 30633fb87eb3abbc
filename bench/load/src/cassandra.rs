//! The client of Cassandra. All statements are prepared and use `QUORUM`. The driver sends each one to a replica of its key.

use std::time::Duration;

use scylla::client::session::Session;
use scylla::client::session_builder::SessionBuilder;
use scylla::statement::Consistency;
use scylla::statement::prepared::PreparedStatement;
use scylla::value::{CqlValue, Row};

use crate::clients::Result;

/// The values are random, so compression would only cost time. Scans read the newest rows, so these come first.
const SCHEMA: [&str; 3] = [
    "CREATE KEYSPACE bench WITH replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 3}",
    "CREATE TABLE bench.plain (key blob PRIMARY KEY, value blob) WITH compression = {'enabled': false}",
    "CREATE TABLE bench.sorted (key blob, sort blob, value blob, PRIMARY KEY (key, sort)) \
     WITH CLUSTERING ORDER BY (sort DESC) AND compression = {'enabled': false}",
];

pub struct Cassandra {
    session: Session,
    put: PreparedStatement,
    put_if_absent: PreparedStatement,
    put_with_ttl: PreparedStatement,
    delete: PreparedStatement,
    get: PreparedStatement,
    put_sorted: PreparedStatement,
    scan: PreparedStatement,
}

impl Cassandra {
    /// The first client of a cluster creates the tables.
    pub async fn connect(endpoints: &[String]) -> Result<Cassandra> {
        let session =
            SessionBuilder::new().known_nodes(endpoints).keyspaces_to_fetch(["bench"]).build().await?;
        if session.get_cluster_state().get_keyspace("bench").is_none() {
            for statement in SCHEMA {
                session.query_unpaged(statement, ()).await?;
            }
        }
        let prepare = async |text: &str| -> Result<PreparedStatement> {
            let mut statement = session.prepare(text).await?;
            statement.set_consistency(Consistency::Quorum);
            // This spares the server the names and types of the columns in each answer.
            statement.set_use_cached_result_metadata(text.starts_with("SELECT"));
            Ok(statement)
        };
        Ok(Cassandra {
            put: prepare("INSERT INTO bench.plain (key, value) VALUES (?, ?)").await?,
            put_if_absent: prepare("INSERT INTO bench.plain (key, value) VALUES (?, ?) IF NOT EXISTS")
                .await?,
            put_with_ttl: prepare("INSERT INTO bench.plain (key, value) VALUES (?, ?) USING TTL ?").await?,
            delete: prepare("DELETE FROM bench.plain WHERE key = ?").await?,
            get: prepare("SELECT value FROM bench.plain WHERE key = ?").await?,
            put_sorted: prepare("INSERT INTO bench.sorted (key, sort, value) VALUES (?, ?, ?)").await?,
            scan: prepare("SELECT sort, value FROM bench.sorted WHERE key = ? LIMIT ?").await?,
            session,
        })
    }

    pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<()> {
        self.session.execute_unpaged(&self.put, (key, value)).await?;
        Ok(())
    }

    pub async fn put_with_ttl(&self, key: &[u8], value: &[u8], ttl: Duration) -> Result<()> {
        self.session.execute_unpaged(&self.put_with_ttl, (key, value, i32::try_from(ttl.as_secs())?)).await?;
        Ok(())
    }

    pub async fn delete(&self, key: &[u8]) -> Result<()> {
        self.session.execute_unpaged(&self.delete, (key,)).await?;
        Ok(())
    }

    /// Sets how long the table of puts keeps its tombstones.
    pub async fn set_grace(&self, seconds: u32) -> Result<()> {
        let statement = format!("ALTER TABLE bench.plain WITH gc_grace_seconds = {seconds}");
        self.session.query_unpaged(statement, ()).await?;
        Ok(())
    }

    /// Returns whether the key was absent.
    pub async fn put_if_absent(&self, key: &[u8], value: &[u8]) -> Result<bool> {
        let answer = self.session.execute_unpaged(&self.put_if_absent, (key, value)).await?;
        let row: Row = answer.into_rows_result()?.first_row()?;
        Ok(row.columns.first() == Some(&Some(CqlValue::Boolean(true))))
    }

    /// Returns the length of the value, or 0 if there is none.
    pub async fn get(&self, key: &[u8]) -> Result<usize> {
        let rows = self.session.execute_unpaged(&self.get, (key,)).await?.into_rows_result()?;
        Ok(rows.maybe_first_row::<(&[u8],)>()?.map_or(0, |(value,)| value.len()))
    }

    pub async fn put_sorted(&self, key: &[u8], sort: &[u8], value: &[u8]) -> Result<()> {
        self.session.execute_unpaged(&self.put_sorted, (key, sort, value)).await?;
        Ok(())
    }

    /// Returns how many rows it has read.
    pub async fn scan(&self, key: &[u8], limit: u64) -> Result<usize> {
        let answer = self.session.execute_unpaged(&self.scan, (key, i32::try_from(limit)?)).await?;
        let rows = answer.into_rows_result()?;
        Ok(rows.rows::<(&[u8], &[u8])>()?.try_fold(0, |count, row| row.map(|_| count + 1))?)
    }
}
