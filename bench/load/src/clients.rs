//! The clients of the five systems. Each is what a program of its users would take, set up for speed.

use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use clap::ValueEnum;
use http::uri::PathAndQuery;
use prost::Message;
use quoral_client::proto::{PutRequest, PutResponse};
use quoral_client::{Keyspace, Pipeline};
use redis::aio::MultiplexedConnection;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use crate::cassandra::Cassandra;
use crate::echo;
use crate::etcd::{
    EtcdCompare, EtcdPutRequest, EtcdPutResponse, EtcdRangeRequest, EtcdRangeResponse, EtcdRequestOp,
    EtcdStatus, EtcdStatusRequest, EtcdTxnRequest, EtcdTxnResponse,
};

/// What is measured, and how its requests are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum System {
    /// Cassandra, with one connection to each node.
    Cassandra,
    /// The bare gRPC echo. A get is the same as a put.
    Echo,
    /// etcd, with linearizable reads. All requests go to the leader.
    Etcd,
    /// Quoral, with a gRPC call for each request, and no request ids.
    Quoral,
    /// Quoral, with a gRPC call for each request, and request ids.
    QuoralNamed,
    /// Quoral through a generated client: puts with random request ids and no other option, to each node in turn.
    QuoralPlain,
    /// Quoral's Rust client with its default settings: request ids, and one stream to each node.
    QuoralDefault,
    /// The same client in the keyspace "cas", which must have that policy.
    QuoralCas,
    /// Quoral, with all requests on one stream to each node.
    QuoralSession,
    /// Redis, with a connection for each request in flight. After each put, `WAIT 1` waits until a replica has it.
    Redis,
    /// Redis, with all requests on one connection. This is only for gets, because `WAIT` blocks its connection.
    RedisShared,
}

/// A connected client. Several of them may share a connection.
#[derive(Clone)]
pub enum Client {
    Cassandra(Arc<Cassandra>),
    Echo(Channel),
    Etcd(Channel),
    Quoral { keyspace: Keyspace, named: bool },
    QuoralPlain(Channel),
    QuoralSession(Pipeline, Keyspace),
    Redis(MultiplexedConnection),
}

pub type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Makes `count` clients.
pub async fn connect(system: System, endpoints: &[String], count: usize) -> Result<Vec<Client>> {
    let mut clients = Vec::new();
    match system {
        System::Cassandra => clients.push(Client::Cassandra(Arc::new(Cassandra::connect(endpoints).await?))),
        System::Echo => clients.push(Client::Echo(channel(&endpoints[0]).await?)),
        // The leader answers fastest, because the other members must ask it for each request. Quoral's client also knows
        // which node to ask.
        System::Etcd => {
            for endpoint in endpoints {
                let member = channel(endpoint).await?;
                let request = EtcdStatusRequest {};
                let status: EtcdStatus = call(&member, "/etcdserverpb.Maintenance/Status", request).await?;
                if status.header.is_some_and(|header| header.member_id == status.leader) {
                    clients.push(Client::Etcd(member));
                }
            }
        }
        System::QuoralPlain => {
            for endpoint in endpoints {
                clients.push(Client::QuoralPlain(channel(endpoint).await?));
            }
        }
        System::Quoral
        | System::QuoralNamed
        | System::QuoralDefault
        | System::QuoralCas
        | System::QuoralSession => {
            let client = quoral_client::Client::builder().endpoints(endpoints);
            let client =
                client.streams(matches!(system, System::QuoralDefault | System::QuoralCas)).connect().await?;
            let keyspace = client.keyspace(if system == System::QuoralCas { "cas" } else { "default" });
            clients.push(match system {
                System::QuoralSession => Client::QuoralSession(client.pipeline(), keyspace),
                _ => Client::Quoral { keyspace, named: system != System::Quoral },
            });
        }
        System::Redis | System::RedisShared => {
            let client = redis::Client::open(format!("redis://{}", endpoints[0]))?;
            for _ in 0..if system == System::Redis { count } else { 1 } {
                clients.push(Client::Redis(client.get_multiplexed_async_connection().await?));
            }
        }
    }
    if clients.is_empty() {
        return Err("etcd has no leader".into());
    }
    Ok(clients.iter().cycle().take(count).cloned().collect())
}

async fn channel(endpoint: &str) -> Result<Channel> {
    Ok(Endpoint::from_shared(format!("http://{endpoint}"))?.tcp_nodelay(true).connect().await?)
}

impl Client {
    pub async fn put(&mut self, key: Bytes, value: Bytes) -> Result<()> {
        match self {
            Client::Cassandra(cassandra) => cassandra.put(&key, &value).await?,
            Client::Echo(channel) => {
                call::<_, echo::Payload>(channel, echo::PATH, echo::Payload { value }).await?;
            }
            Client::Etcd(channel) => {
                call::<_, EtcdPutResponse>(channel, "/etcdserverpb.KV/Put", EtcdPutRequest { key, value })
                    .await?;
            }
            Client::Quoral { keyspace, named } => {
                let put = keyspace.put(key, value);
                if *named {
                    put.await?
                } else {
                    put.unnamed().await?
                };
            }
            Client::QuoralPlain(channel) => {
                let request_id = Bytes::copy_from_slice(&rand::random::<[u8; 16]>());
                let put = PutRequest { key, value, request_id, ..PutRequest::default() };
                call::<_, PutResponse>(channel, "/quoral.v1.Kv/Put", put).await?;
            }
            Client::QuoralSession(pipeline, keyspace) => {
                pipeline.put(keyspace.put(key, value).unnamed()).await?;
            }
            Client::Redis(connection) => {
                let mut commands = redis::pipe();
                commands.set(&key[..], &value[..]).ignore().cmd("WAIT").arg(1).arg(400);
                let (replicas,): (u32,) = commands.query_async(connection).await?;
                if replicas == 0 {
                    return Err("no replica had the value in time".into());
                }
            }
        }
        Ok(())
    }

    /// Writes if the key has this value already, or with `exists` false if it has none. Returns whether the condition held.
    pub async fn put_if(&self, key: Bytes, value: Bytes, exists: bool) -> Result<bool> {
        if let (Client::Cassandra(cassandra), false) = (self, exists) {
            return cassandra.put_if_absent(&key, &value).await;
        }
        if let Client::Etcd(channel) = self {
            let compare = EtcdCompare::value(key.clone(), exists.then(|| value.clone()));
            return Ok(etcd_txn(channel, vec![compare], vec![EtcdRequestOp::put(key, value)])
                .await?
                .succeeded);
        }
        let put = self.keyspace()?.put(key, value.clone());
        let conditional = if exists { put.if_value(value) } else { put.if_absent() };
        Ok(conditional.await?.applied)
    }

    pub async fn put_sorted(&self, key: Bytes, sort: &[u8], value: Bytes) -> Result<()> {
        if let Client::Cassandra(cassandra) = self {
            return cassandra.put_sorted(&key, sort, &value).await;
        }
        self.keyspace()?.put((key, sort), value).await?;
        Ok(())
    }

    /// Reads the rows of a partition key that have the greatest sort keys, and returns their number.
    pub async fn scan(&self, key: Bytes, limit: u64) -> Result<usize> {
        if let Client::Cassandra(cassandra) = self {
            return cassandra.scan(&key, limit).await;
        }
        let mut pages = self.keyspace()?.scan_key(key).limit(limit).reverse().pages();
        let mut found = 0;
        while let Some(page) = pages.next().await? {
            found += page.entries.len();
        }
        Ok(found)
    }

    /// Returns the sum.
    pub async fn add(&self, key: Bytes, amount: i64) -> Result<i64> {
        Ok(self.keyspace()?.add(key, amount).await?.number)
    }

    pub fn keyspace(&self) -> Result<&Keyspace> {
        let Client::Quoral { keyspace, .. } = self else {
            return Err("this system lacks the operation".into());
        };
        Ok(keyspace)
    }

    /// Reads a value. It is an error if there is none.
    pub async fn get(&mut self, key: Bytes) -> Result<()> {
        let length = match self {
            Client::Cassandra(cassandra) => cassandra.get(&key).await?,
            Client::Echo(_) => return self.put(key.clone(), key).await,
            Client::Etcd(channel) => {
                let range: EtcdRangeResponse =
                    call(channel, "/etcdserverpb.KV/Range", EtcdRangeRequest { key }).await?;
                range.kvs.first().map_or(0, |found| found.value.len())
            }
            Client::Quoral { keyspace, .. } => keyspace.get(key).await?.one()?.map_or(0, |value| value.len()),
            Client::QuoralPlain(_) => return Err("this system lacks the operation".into()),
            Client::QuoralSession(pipeline, keyspace) => {
                pipeline.get(keyspace.get(key)).await?.one()?.map_or(0, |value| value.len())
            }
            Client::Redis(connection) => {
                let value: Vec<u8> = redis::cmd("GET").arg(&key[..]).query_async(connection).await?;
                value.len()
            }
        };
        if length == 0 { Err("a key has no value".into()) } else { Ok(()) }
    }
}

/// Makes a gRPC call, as a generated client does.
async fn call<Q, A>(channel: &Channel, path: &'static str, request: Q) -> std::result::Result<A, Status>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let codec = ProstCodec::<Q, A>::default();
    Ok(grpc.unary(Request::new(request), PathAndQuery::from_static(path), codec).await?.into_inner())
}

/// Makes the requests of `success` if all comparisons hold.
pub async fn etcd_txn(
    channel: &Channel,
    compare: Vec<EtcdCompare>,
    success: Vec<EtcdRequestOp>,
) -> Result<EtcdTxnResponse> {
    Ok(call(channel, "/etcdserverpb.KV/Txn", EtcdTxnRequest { compare, success }).await?)
}
