//! `backup drill`: restores a backup into a temporary node, and removes that node again.
//!
//! The node has a private folder and a cluster key of its own, so other users of the machine can't read the data.

use std::fs::{self, File, Permissions};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use clap::Args;
use quoral_client::Credentials;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::allowed::Allowed;
use super::cluster::{ASK_EVERY, Cluster};
use super::restore::Restore;
use super::store_args::StoreArgs;
use super::terminal::Terminal;
use super::times::parse_moment;
use crate::backup::catalog::Catalog;
use crate::backup::store::Store;
use crate::cli::client::Access;
use crate::cli::global::Global;
use crate::cli::key::{self, KEY_FILE};
use crate::cli::output::{CliError, CliResult, Exit};
use crate::ring::layout::DEFAULT_KEYSPACE;
use crate::types::time::WallMs;

const READY_WITHIN: Duration = Duration::from_secs(30);
/// Another program can take a free port before the node listens on it.
const STARTS: usize = 3;

/// Restore into a temporary node, to prove that a backup works.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral backup drill /backups/quoral
  quoral backup drill s3://bucket/quoral --dir /var/tmp -o json

It prints how old the data is and how long the restore took. It needs no
cluster, only disk space for one copy of the data.")]
pub struct DrillArgs {
    #[command(flatten)]
    pub(super) store: StoreArgs,
    /// Restore the state of this time, as `backup restore --at` does. [default: the newest backup]
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    at: Option<WallMs>,
    /// Where the node gets its folder. [default: $TMPDIR or /tmp]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    allowed: Allowed,
}

impl DrillArgs {
    pub(super) async fn run(self, global: &Global, store: &Store) -> CliResult {
        let only = global.keyspace.as_deref();
        let (_, selection) = Catalog::list(store).await?.select(only, self.at, &Terminal).await?;
        let parent = self.dir.unwrap_or_else(std::env::temp_dir);
        let mut starts = 1;
        let (_node, cluster) = loop {
            let mut node = TemporaryNode::start(&parent)?;
            match node.ready().await {
                Err(_) if starts < STARTS => starts += 1,
                cluster => break (node, cluster?),
            }
        };
        let with_users = only.is_none() && selection.users.is_some();
        Restore {
            cluster: &cluster,
            store,
            only,
            new_name: None,
            at: self.at,
            with_users,
            with_data: true,
            replaces_default: false,
            disables_table_ttl: false,
            allowed: self.allowed,
        }
        .run()
        .await?
        .print(global)?;
        Ok(Exit::Done)
    }
}

struct TemporaryNode {
    /// It stops when its stdin ends, so it does not outlive a command that is killed.
    process: Child,
    endpoint: String,
    dir: TempDir,
}

impl TemporaryNode {
    fn start(parent: &Path) -> Result<TemporaryNode, CliError> {
        let dir = tempfile::Builder::new()
            .prefix("quoral-drill-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent);
        let dir = dir.map_err(|error| CliError::io("the folder of the temporary node (--dir)", &error))?;
        key::init(dir.path())?;
        TemporaryNode::spawn(dir).map_err(|error| CliError::io("the temporary node", &error))
    }

    fn spawn(dir: TempDir) -> io::Result<TemporaryNode> {
        let listeners = [(); 3].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let [client, peer, http] = listeners.map(|listener| listener?.local_addr());
        let [client, peer, http] = [client?, peer?, http?];
        let id = format!("{:016x}", rand::random::<u64>());
        let config = format!(
            "[node]\nid = \"{id}\"\nname = \"drill\"\ndata_dir = \"data\"\n\
             [listen]\nclient = \"{client}\"\npeer = \"{peer}\"\nhttp = \"{http}\"\n\
             [security]\nkey_file = \"{KEY_FILE}\"\n\
             [bootstrap]\nfounding_wait_ms = 0\nnodes = [{{ id = \"{id}\", name = \"drill\", address = \"{peer}\" }}]\n"
        );
        let file = dir.path().join("quoral.toml");
        fs::write(&file, config)?;
        let mut command = Command::new(std::env::current_exe()?);
        // These variables would win over the file, and could name the directory of a real node.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"QUORAL_"))
        {
            command.env_remove(name);
        }
        command.args(["serve", "--stop-with-parent", "--config"]).arg(file).process_group(0);
        let process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(File::create(dir.path().join("log"))?)
            .spawn()?;
        Ok(TemporaryNode { process, endpoint: client.to_string(), dir })
    }

    async fn ready(&mut self) -> Result<Cluster, CliError> {
        let credentials = Credentials::new().key_file(self.dir.path().join(KEY_FILE)).read()?;
        let until = Instant::now() + READY_WITHIN;
        loop {
            let access = Access { credentials: credentials.clone(), ..Access::default() };
            let serving = async {
                let cluster =
                    Cluster::connect(std::slice::from_ref(&self.endpoint), READY_WITHIN, access).await?;
                cluster.client.keyspace(DEFAULT_KEYSPACE).get("ready").await?;
                Ok::<_, CliError>(cluster)
            };
            match serving.await {
                Ok(cluster) => return Ok(cluster),
                Err(_) if Instant::now() < until && matches!(self.process.try_wait(), Ok(None)) => {
                    sleep(ASK_EVERY).await
                }
                Err(error) => {
                    let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
                    return Err(CliError::error(format!(
                        "the temporary node does not start: {}",
                        log.lines().last().unwrap_or(&error.message)
                    )));
                }
            }
        }
    }
}

impl Drop for TemporaryNode {
    /// The node must have ended before its folder is removed, or it would make new files there.
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
