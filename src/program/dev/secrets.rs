//! The key and the token of `dev --secure`, in the folder `secrets` of the cluster's directory.
//!
//! All nodes read the same key file, so `quoral key rotate DIR/secrets` needs no copying. The token is never printed, because
//! terminals and CI keep their output.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quoral_client::Credentials;
use tokio::time::{Instant, sleep};

use crate::cli::client::{Access, Client, Users};
use crate::cli::completion::quoted;
use crate::cli::key::{self, CA_FILE, KEY_FILE, files};
use crate::cli::output::{self, CliError, Exit, Op};
use crate::cli::request::who_am_i;
use crate::proto;
use crate::text::escape::printable;
use crate::types::limits::TIMEOUT_DEFAULT;

/// The key file, as the configuration of a node names it.
pub(super) const KEY_FROM_NODE: &str = "../secrets/cluster.key";
const TOKEN_FILE: &str = "token";
const USER: &str = "dev";
/// A new cluster takes users only when it has reached the level of its release, which comes a little after it is ready.
const USER_WITHIN: Duration = Duration::from_secs(30);

/// The folder of secrets. Its path is absolute, because the lines to export are used in other shells.
pub(super) struct Secrets(PathBuf);

impl Secrets {
    /// Makes the key and its `ca.pem`, unless the directory has them.
    pub fn prepare(dir: &Path) -> Result<Secrets, CliError> {
        let folder = dir.canonicalize().map_err(|error| CliError::file(dir, &error))?.join("secrets");
        if !folder.join(KEY_FILE).exists() {
            key::init(&folder)?;
        }
        let keys = key::read(&folder.join(KEY_FILE))?;
        if !folder.join(CA_FILE).exists() {
            files::create(&folder.join(CA_FILE), &keys.ca_pem(), files::PUBLIC)?;
        }
        Ok(Secrets(folder))
    }

    /// Makes sure that the token file has a token that the cluster takes. With `dynamodb`, it must be able to sign requests.
    pub async fn ensure_token(&self, endpoints: &[String], dynamodb: bool) -> Result<(), CliError> {
        let deadline = Instant::now() + USER_WITHIN;
        loop {
            match self.try_token(endpoints, dynamodb).await {
                Err(error) if error.reached == output::Reached::Nobody || Instant::now() >= deadline => {
                    return Err(CliError {
                        message: format!("user {USER} can't be added: {error}"),
                        ..error
                    });
                }
                Err(_) => sleep(Duration::from_millis(50)).await,
                Ok(()) => return Ok(()),
            }
        }
    }

    /// What a client of the cluster needs to log in as its administrator.
    pub fn access(&self) -> Result<Access, CliError> {
        Ok(Access {
            credentials: Credentials::new().key_file(self.0.join(KEY_FILE)).read()?,
            ..Access::default()
        })
    }

    async fn try_token(&self, endpoints: &[String], dynamodb: bool) -> Result<(), CliError> {
        let file = self.0.join(TOKEN_FILE);
        let with_key = Credentials::new().key_file(self.0.join(KEY_FILE));
        let client = |credentials: Credentials| {
            let access = Access { credentials: credentials.read()?, ..Access::default() };
            Client::connect(endpoints, TIMEOUT_DEFAULT, &access)
        };
        if let Ok(client) = client(with_key.token_file(&file)) {
            match who_am_i(&client).await {
                Err(error) if error.exit == Exit::Denied && error.reached == output::Reached::Node => {}
                // The user has given the nodes a certificate of another authority, so the token can't be checked here.
                Err(error) if error.exit == Exit::Denied => return Ok(()),
                Ok(me)
                    if dynamodb
                        && !me.user.iter().flat_map(|user| &user.tokens).any(|token| token.dynamodb) => {}
                other => return other.map(drop),
            }
        }
        let token =
            new_token(&Client::connect(endpoints, TIMEOUT_DEFAULT, &self.access()?)?, dynamodb).await?;
        if file.exists() {
            output::note(format!(
                "{}: the cluster does not take this token, so it is replaced",
                file.display()
            ));
        }
        files::replace(&file, &format!("{token}\n"), files::SECRET)
    }

    /// The lines that let a shell use the cluster.
    pub fn exports(&self) -> String {
        let line = |variable: &str, file: &str| {
            format!("  export {variable}={}\n", printable(&quoted(&self.0.join(file).to_string_lossy())))
        };
        line("QUORAL_CA_FILE", CA_FILE) + &line("QUORAL_TOKEN_FILE", TOKEN_FILE)
    }
}

/// Adds the user unless it exists, and gives it a token.
async fn new_token(client: &Client, dynamodb: bool) -> Result<String, CliError> {
    let rights = vec![proto::UserRight { right: "admin".into(), ..Default::default() }];
    let request =
        proto::AddUserRequest { name: USER.into(), rights, without_token: true, ..Default::default() };
    let add_user = |mut users: Users, request| async move { users.add_user(request).await };
    if let Err(error) = client.call_with(Op::Write, request, add_user).await
        && error.code != "ALREADY_EXISTS"
    {
        return Err(error);
    }
    let request = proto::AddTokenRequest { name: USER.into(), expires_in_ms: 0, dynamodb };
    let add_token = |mut users: Users, request| async move { users.add_token(request).await };
    Ok(client.call_with(Op::Write, request, add_token).await?.token)
}
