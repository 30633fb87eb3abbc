//! The connection to one of the two clusters that `site` and `mirror` work on.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quoral_client::{Credentials, RawWatch};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::cli::client::{Access, Client, Metadata};
use crate::cli::global::Global;
use crate::cli::output::{CliError, Exit, Op};
use crate::feed::linking::Mismatch;
use crate::mirror::end::End;
use crate::mirror::error::{EndError, MirrorError, Recovery};
use crate::mirror::survey::Survey;
use crate::proto::{self, sites_client::SitesClient};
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
    pub fn connect(
        &self,
        global: &Global,
        listed: Option<&proto::SiteStatus>,
    ) -> Result<ClusterEnd, CliError> {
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
        Ok(ClusterEnd { client, label: format!("site {}", self.name) })
    }
}

impl From<Mismatch> for CliError {
    fn from(mismatch: Mismatch) -> CliError {
        CliError::error(mismatch.to_string())
    }
}

impl From<MirrorError> for CliError {
    fn from(error: MirrorError) -> CliError {
        let exit = match error {
            MirrorError::UnknownSite { .. } => Exit::NotFound,
            MirrorError::Invalid(_) => Exit::Usage,
            MirrorError::Mismatch(_) | MirrorError::BadRecord(_) => Exit::Error,
        };
        CliError::new(exit, error.to_string())
    }
}

impl EndError for CliError {
    fn recovery(&self) -> Recovery {
        match self.exit {
            Exit::Unavailable | Exit::Unknown => Recovery::Retry,
            Exit::Gap => Recovery::Rescan,
            _ => Recovery::Stop,
        }
    }

    fn about(self, subject: &str) -> CliError {
        CliError { message: format!("{subject}: {}", self.message), ..self }
    }
}

/// The generated client of the `Sites` service, with a deadline.
pub type Sites = SitesClient<InterceptedService<Channel, Metadata>>;

/// Connections to one of the two clusters.
#[derive(Debug, Clone)]
pub struct ClusterEnd {
    /// Its errors don't name the cluster, so pass them through [`ClusterEnd::blame`].
    pub client: Client,
    label: String,
}

impl ClusterEnd {
    /// The cluster of `--endpoints`. The client discovers the other nodes, so it survives the loss of the given ones.
    pub fn here(global: &Global) -> Result<ClusterEnd, CliError> {
        let timeout = global.client()?.timeout().max(CALL_WITHIN);
        let client = Client::connect(&global.endpoints, timeout, &global.access()?)?.with_all_nodes()?;
        Ok(ClusterEnd { client, label: "this site".into() })
    }

    /// The same error, with the name of this cluster.
    pub fn blame(&self, error: impl Into<CliError>) -> CliError {
        error.into().about(&self.label)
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
}

impl End for ClusterEnd {
    type Error = CliError;
    type Watch = RawWatch;

    fn label(&self) -> &str {
        &self.label
    }

    async fn survey(&self) -> Result<Survey, CliError> {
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

    fn watch(&self, request: proto::WatchRequest) -> RawWatch {
        self.client.watch_raw(proto::WatchRequest { whole: true, hashed: request.scan_only, ..request })
    }

    async fn next_message(&self, watch: &mut RawWatch) -> Result<Option<proto::WatchResponse>, CliError> {
        watch.next().await.map_err(|error| self.blame(error))
    }

    async fn import(&self, request: proto::ImportFromSiteRequest) -> Result<(), CliError> {
        self.call(request, |mut sites, request| async move { sites.import_from_site(request).await }).await?;
        Ok(())
    }

    async fn confirm(&self, request: proto::ConfirmSiteRequest) -> Result<WallMs, CliError> {
        let answer =
            self.call(request, |mut sites, request| async move { sites.confirm_site(request).await });
        Ok(WallMs(answer.await?.now_ms))
    }
}
