//! How the requests of a measurement are sent.

use quoral_client::{Error, Key, Keyspace, Pipeline};
use tonic::Code;

use super::plan::{Plan, Task};
use super::workload::Operation;
use crate::cli::request::client_level;

/// Sends requests with the Rust client, each to a node that stores its key. A request that fails is not sent again, so that each
/// error counts.
#[derive(Debug, Clone)]
pub struct Way {
    /// The keyspace of the measurement.
    pub keyspace: Keyspace,
    /// The streams on which all requests are sent, one to each node. `None` if each request is a separate gRPC call.
    pub stream: Option<Pipeline>,
}

impl Way {
    /// Sends one request of the measurement. Returns whether a read has found something; for a write it is true.
    pub async fn carry_out(&self, plan: &Plan, task: Task) -> Result<bool, Code> {
        match task.operation {
            Operation::Put | Operation::Insert | Operation::Renew => {
                self.put(plan, task.record).await.map(|()| true)
            }
            Operation::Delete => self.delete(plan, task.record).await.map(|()| true),
            Operation::Get => self.get(plan, task.record).await,
            Operation::Scan => self.scan(plan, task).await,
            Operation::GetPut => {
                let found = self.get(plan, task.record).await?;
                self.put(plan, task.record).await?;
                Ok(found)
            }
        }
    }

    /// Writes a record.
    pub async fn put(&self, plan: &Plan, record: u64) -> Result<(), Code> {
        plan.mark_written(record);
        let mut put = self.keyspace.put(key(plan, record), plan.value(record)).timeout(plan.timeout);
        if let Some(w) = plan.w {
            put = put.w(client_level(w));
        }
        if let Some(ttl) = plan.ttl {
            put = put.ttl(ttl);
        }
        if !plan.named {
            put = put.unnamed();
        }
        let sent = match &self.stream {
            Some(stream) => stream.put(put).await,
            None => put.await,
        };
        sent.map(drop).map_err(code)
    }

    /// Deletes a record after the measurement, whose `w` and request ids don't apply to that.
    pub async fn clean_up(&self, plan: &Plan, record: u64) -> Result<(), Code> {
        let delete = self.keyspace.delete(key(plan, record)).timeout(plan.timeout).unnamed();
        delete.await.map(drop).map_err(code)
    }

    async fn delete(&self, plan: &Plan, record: u64) -> Result<(), Code> {
        let mut delete = self.keyspace.delete(key(plan, record)).timeout(plan.timeout);
        if let Some(w) = plan.w {
            delete = delete.w(client_level(w));
        }
        if !plan.named {
            delete = delete.unnamed();
        }
        let sent = match &self.stream {
            Some(stream) => stream.delete(delete).await,
            None => delete.await,
        };
        sent.map(drop).map_err(code)
    }

    async fn get(&self, plan: &Plan, record: u64) -> Result<bool, Code> {
        let mut get = self.keyspace.get(key(plan, record)).timeout(plan.timeout);
        if let Some(r) = plan.r {
            get = get.r(client_level(r));
        }
        let sent = match &self.stream {
            Some(stream) => stream.get(get).await,
            None => get.await,
        };
        sent.map(|found| !found.is_empty()).map_err(code)
    }

    /// Reads the newest rows with the partition key of a record. `bench` refuses `--stream` together with scans.
    async fn scan(&self, plan: &Plan, task: Task) -> Result<bool, Code> {
        let (partition, _) = plan.key(task.record);
        let mut scan = self.keyspace.scan_key(partition).limit(task.rows).reverse().timeout(plan.timeout);
        if let Some(r) = plan.r {
            scan = scan.r(client_level(r));
        }
        let mut pages = scan.pages();
        let mut found = false;
        while let Some(page) = pages.next().await.map_err(code)? {
            found |= !page.entries.is_empty();
        }
        Ok(found)
    }
}

fn key(plan: &Plan, record: u64) -> Key {
    let (partition, sort) = plan.key(record);
    Key { partition, sort }
}

fn code(error: Error) -> Code {
    error.code
}
