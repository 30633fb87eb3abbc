//! The connection to one of the two clusters that `site` and `mirror` work on, and the status that this cluster reports.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quoral_client::Credentials;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::cli::client::{Access, Client, Metadata};
use crate::cli::global::Global;
use crate::cli::output::{CliError, Exit, Op};
use crate::feed::sites::{Mismatch, SiteView};
use crate::proto::{self, sites_client::SitesClient};
use crate::ring::release::ReleaseLevel;
use crate::ring::sites::Site;
use crate::types::ids::LinkId;
use crate::types::key::Key;
use crate::types::limits::MESSAGE_BYTES_MAX;
use crate::types::time::WallMs;

const HEADING: &str = "The other site";
/// The minimum timeout of a call. One import can carry a thousand writes over a link with high latency.
const CALL_WITHIN: Duration = Duration::from_secs(20);

/// How the other site is reached. Each cluster has its own key and its own users.
#[derive(Debug, Clone, Args)]
pub struct SiteArgs {
    /// Name of the other site.
    #[arg(value_name = "SITE")]
    pub name: String,
    /// Its nodes. No others are used. [default: as `site add` has stored them]
    #[arg(long, help_heading = HEADING, value_delimiter = ',', value_name = "HOST:PORT,…")]
    pub at: Vec<String>,
    /// Use TLS, and trust its ca.pem.
    #[arg(long, help_heading = HEADING, env = "QUORAL_SITE_CA_FILE", hide_env_values = true, value_name = "FILE")]
    site_ca_file: Option<PathBuf>,
    /// Use TLS, and trust the system's authorities.
    #[arg(long, help_heading = HEADING)]
    site_tls: bool,
    /// Log in there with this token.
    #[arg(long, help_heading = HEADING, env = "QUORAL_SITE_TOKEN_FILE", hide_env_values = true, value_name = "FILE")]
    site_token_file: Option<PathBuf>,
    /// Log in there as administrator with its cluster.key.
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    site_key_file: Option<PathBuf>,
}

impl SiteArgs {
    /// Connects to the site at `--at`, or else where a keyspace of `here` lists it.
    pub fn connect(&self, global: &Global, listed: Option<&proto::SiteStatus>) -> Result<End, CliError> {
        let endpoints = if self.at.is_empty() { listed.map(|site| &site.endpoints) } else { Some(&self.at) };
        let endpoints =
            endpoints.ok_or_else(|| CliError::usage("--at: must name nodes of the other site"))?;
        let mut credentials = Credentials::new();
        if let Some(path) = &self.site_ca_file {
            credentials = credentials.ca_file(path);
        }
        if self.site_tls {
            credentials = credentials.system_roots();
        }
        if let Some(path) = &self.site_token_file {
            credentials = credentials.token_file(path);
        }
        if let Some(path) = &self.site_key_file {
            credentials = credentials.key_file(path);
        }
        let access = Access { credentials: credentials.read()?, ..Access::default() };
        let client = Client::connect(endpoints, global.timeout().max(CALL_WITHIN), &access)
            .map_err(|error| CliError { message: error.message.replace("--endpoints", "--at"), ..error })?;
        Ok(End { client, label: format!("site {}", self.name) })
    }
}

impl From<Mismatch> for CliError {
    fn from(mismatch: Mismatch) -> CliError {
        CliError::error(mismatch.to_string())
    }
}

/// The generated client of the `Sites` service, with a deadline.
pub type Sites = SitesClient<InterceptedService<Channel, Metadata>>;

/// Connections to one of the two clusters.
#[derive(Debug, Clone)]
pub struct End {
    /// Its errors don't name the cluster, so pass them through [`End::blame`].
    pub client: Client,
    label: String,
}

/// A snapshot of a cluster's status, keyspaces and id.
pub struct Survey {
    pub status: proto::StatusResponse,
    pub keyspaces: Vec<proto::KeyspaceInfo>,
    cluster: String,
}

/// The key and the record of a change.
pub fn keyed(change: proto::Change) -> Result<(Key, Bytes), CliError> {
    Ok((Key::new(change.key, change.sort)?, change.record))
}

impl End {
    /// The cluster of `--endpoints`. The client discovers the other nodes, so it survives the loss of the given ones.
    pub fn here(global: &Global) -> Result<End, CliError> {
        let timeout = global.client()?.timeout().max(CALL_WITHIN);
        let client = Client::connect(&global.endpoints, timeout, &global.access()?)?.with_all_nodes()?;
        Ok(End { client, label: "this site".into() })
    }

    /// The same error, with the name of this cluster.
    pub fn blame(&self, error: impl Into<CliError>) -> CliError {
        let error = error.into();
        CliError { message: format!("{}: {}", self.label, error.message), ..error }
    }

    /// Sends one request of the `Sites` service. All of them can be repeated.
    pub async fn call<M: Clone, T, F>(&self, message: M, send: impl Fn(Sites, M) -> F) -> Result<T, CliError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let sites = |channel, metadata| {
            SitesClient::with_interceptor(channel, metadata).max_encoding_message_size(MESSAGE_BYTES_MAX)
        };
        let answer = self
            .client
            .call(Op::NamedWrite, |channel, metadata| send(sites(channel, metadata), message.clone()));
        answer.await.map_err(|error| self.blame(error))
    }

    /// Asks for the state of the cluster, which needs the right `monitor`.
    pub async fn survey(&self) -> Result<Survey, CliError> {
        let client = &self.client;
        let (status, ids, listed) = tokio::try_join!(
            client
                .call_cluster(Op::Read, |mut node| async move { node.status(proto::StatusRequest {}).await }),
            client.call_cluster(Op::Read, |mut node| async move {
                node.identify(proto::IdentifyRequest {}).await
            }),
            client.call_cluster(Op::Read, |mut node| async move {
                node.list_keyspaces(proto::ListKeyspacesRequest {}).await
            }),
        )
        .map_err(|error| self.blame(error))?;
        if status.routing_only {
            return Err(
                self.blame(CliError::new(Exit::Denied, "not allowed: the user lacks the right `monitor`"))
            );
        }
        Ok(Survey {
            status,
            keyspaces: listed.keyspaces,
            cluster: format!("{}-{}", ids.cluster_id, ids.founding_id),
        })
    }

    /// A stream of whole records. With `scan_only` their values are hashes.
    pub fn watch(&self, request: proto::WatchRequest) -> quoral_client::RawWatch {
        self.client.watch_raw(proto::WatchRequest { whole: true, hashed: request.scan_only, ..request })
    }
}

impl Survey {
    /// The entry of a keyspace for the site with this name.
    pub fn site(&self, keyspace: &str, name: &str) -> Option<&proto::SiteStatus> {
        self.status.sites.iter().find(|site| site.keyspace == keyspace && site.name == name)
    }

    /// Like [`Survey::site`], with the error for a name that is not listed.
    pub fn listed(&self, keyspace: &str, name: &str) -> Result<&proto::SiteStatus, CliError> {
        let problem =
            || format!("keyspace {keyspace:?} has no site {name:?}: `quoral site list` shows the sites");
        self.site(keyspace, name).ok_or_else(|| CliError::new(Exit::NotFound, problem()))
    }

    /// `None` if there is no keyspace of this name.
    pub fn keyspace(&self, name: &str) -> Option<&proto::KeyspaceInfo> {
        self.keyspaces.iter().find(|info| info.name == name)
    }

    /// The input for the checks of a link. `name` is the site name of this cluster.
    pub fn view(&self, keyspace: &str, name: &str) -> SiteView {
        let site = |of: &proto::SiteStatus| {
            let proto::SiteStatus { name, own_name, endpoints, added_ms, link, .. } = of.clone();
            (LinkId(link), Site { name, own_name, endpoints, added: WallMs(added_ms) })
        };
        SiteView {
            name: name.to_owned(),
            cluster: self.cluster.clone(),
            level: ReleaseLevel::of_wire(self.status.release_level),
            partitions: self.status.partitions,
            nodes: self.status.nodes.iter().filter_map(|node| node.node_id.parse().ok()).collect(),
            conflicts: self.keyspace(keyspace).and_then(|info| info.conflicts.parse().ok()),
            sites: self.status.sites.iter().filter(|of| of.keyspace == keyspace).map(site).collect(),
        }
    }
}
