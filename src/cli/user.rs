//! `user` and `whoami`: users, their rights and their tokens.
//!
//! A verb that makes a token prints only the token on stdout, so that a script can capture it. The cluster can't show it again.

mod rights;

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::rights::{RightsArgs, expiry, plain, rights_json, rights_text, tokens_json};
use super::client::{Client, Users};
use super::columns::{self, WIDTH};
use super::global::{Global, parse_duration};
use super::output::{self, CliError, CliResult, Exit, Op};
use super::request::{millis, not_found, who_am_i};
use crate::proto;
use crate::types::time::WallMs;

/// Add and remove users, and change their rights and tokens.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral --key-file secrets/cluster.key user add shop --write carts
  quoral user grant shop --read prices
  quoral user list
  quoral user token add shop --expires 90d

These commands need cluster.key, or a user with the right admin. They exit 3 if
the user, the token or the keyspace does not exist. A revocation or a removal
exits 6 if it is stored, but a node has not confirmed it.")]
pub enum UserVerb {
    /// Add a user and print its first token; exits 4 if the name is taken.
    #[command(after_help = "Examples:
  quoral user add shop --read carts --write carts --read prices
  quoral user add eu --read carts:eu- --write carts:eu- --expires 30d
  (umask 077; quoral user add prometheus --monitor > prometheus.token)
  quoral user add backup --read '*' --no-token")]
    Add {
        /// Name of the user: letters, digits, '.', '_', '-' and '@'.
        name: String,
        #[command(flatten)]
        rights: RightsArgs,
        /// Lifetime of the token, such as 12h or 90d. [default: for ever]
        #[arg(long, value_name = "TIME", value_parser = parse_lifetime)]
        expires: Option<Duration>,
        /// Make no token, for a user who logs in with a client certificate.
        #[arg(long, conflicts_with = "expires")]
        no_token: bool,
    },
    /// List all users with their rights.
    #[command(after_help = "Examples:\n  quoral user list\n  quoral user list -o json")]
    List,
    /// Show the rights and the tokens of a user.
    #[command(after_help = "Examples:\n  quoral user show shop")]
    Show {
        /// Name of the user.
        name: String,
    },
    /// Remove a user with all its tokens.
    #[command(after_help = "Examples:\n  quoral user remove shop")]
    Remove {
        /// Name of the user.
        name: String,
    },
    /// Give a user more rights.
    #[command(after_help = "Examples:\n  quoral user grant shop --read prices --monitor")]
    Grant {
        /// Name of the user.
        name: String,
        #[command(flatten)]
        rights: RightsArgs,
    },
    /// Take back rights, named as they were granted.
    #[command(after_help = "Examples:\n  quoral user revoke eu --write carts:eu-")]
    Revoke {
        /// Name of the user.
        name: String,
        #[command(flatten)]
        rights: RightsArgs,
    },
    #[command(subcommand)]
    Token(TokenVerb),
}

/// Add, list and revoke the tokens of a user.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral user token add shop
  quoral user token list shop
  quoral user token revoke shop 3fa9c210

To replace a token without a pause: add one, give it to the programs, and then
revoke the old one.")]
pub enum TokenVerb {
    /// Make one more token, and print it.
    #[command(
        after_help = "Examples:\n  quoral user token add shop --expires 90d\n  quoral user token add shop --dynamodb"
    )]
    Add {
        /// Name of the user.
        name: String,
        /// Lifetime of the token, such as 12h or 90d. [default: for ever]
        #[arg(long, value_name = "TIME", value_parser = parse_lifetime)]
        expires: Option<Duration>,
        /// Let the token sign DynamoDB requests too: its id is the access key, and the token is the secret key.
        #[arg(long)]
        dynamodb: bool,
    },
    /// List the ids of a user's tokens, and when they expire.
    #[command(after_help = "Examples:\n  quoral user token list shop")]
    List {
        /// Name of the user.
        name: String,
    },
    /// Revoke a token, and end its open streams.
    #[command(after_help = "Examples:\n  quoral user token revoke shop 3fa9c210")]
    Revoke {
        /// Name of the user.
        name: String,
        /// Id of the token: the 8 hex digits that follow qrl_.
        id: String,
    },
}

/// Show which user you are logged in as, and your rights.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral whoami --ca-file ca.pem --token-file shop.token
  quoral whoami -o json")]
pub struct WhoamiArgs {}

/// The protocol takes 0 for a token that never expires.
fn parse_lifetime(text: &str) -> Result<Duration, String> {
    Some(parse_duration(text)?).filter(|time| !time.is_zero()).ok_or("is 0, must be at least 1ms".into())
}

/// What it means for the operator that a node lacks a change.
#[derive(Clone, Copy)]
enum Change {
    Allows,
    Forbids,
}

impl UserVerb {
    /// Sends the request to one node, and prints the answer.
    pub async fn run(self, global: &Global) -> CliResult {
        let client = global.client()?;
        match self {
            UserVerb::Add { name, rights, expires, no_token } => {
                let expires_in_ms = expires.map_or(0, millis);
                let request = proto::AddUserRequest {
                    name,
                    rights: rights.parse()?,
                    expires_in_ms,
                    without_token: no_token,
                };
                let send = |mut users: Users, request| async move { users.add_user(request).await };
                let changed = client.call_with(Op::Write, request, send).await;
                report(global, changed, Change::Allows, |user| {
                    format!("is added, with the rights: {}", rights_text(user))
                })
            }
            UserVerb::List => {
                let all = users(&client, "").await?;
                let row = |user: &proto::UserInfo| {
                    vec![plain(&user.name), user.tokens.len().to_string(), rights_text(user)]
                };
                let text =
                    columns::table(&["USER", "TOKENS", "RIGHTS"], &all.iter().map(row).collect::<Vec<_>>());
                print(global, &json!({ "users": all.iter().map(user_json).collect::<Vec<_>>() }), text)
            }
            UserVerb::Show { name } => {
                let user = find(&client, &name).await?;
                let tokens =
                    if user.tokens.is_empty() { "tokens: none\n".into() } else { tokens_text(&user) };
                let text = format!("user: {}\nrights: {}\n{tokens}", plain(&user.name), rights_text(&user));
                print(global, &user_json(&user), text)
            }
            UserVerb::Remove { name } => {
                let send = |mut users: Users, request| async move { users.remove_user(request).await };
                let changed = client.call_with(Op::Write, proto::RemoveUserRequest { name }, send).await;
                report(global, changed, Change::Forbids, |_| "is removed".into())
            }
            UserVerb::Grant { name, rights } => {
                let send = |mut users: Users, request| async move { users.grant_rights(request).await };
                let changed = client.call_with(Op::Write, rights_request(name, rights)?, send).await;
                report(global, changed, Change::Allows, rights_now)
            }
            UserVerb::Revoke { name, rights } => {
                let send = |mut users: Users, request| async move { users.revoke_rights(request).await };
                let changed = client.call_with(Op::Write, rights_request(name, rights)?, send).await;
                report(global, changed, Change::Forbids, rights_now)
            }
            UserVerb::Token(verb) => verb.run(global, &client).await,
        }
    }
}

impl TokenVerb {
    async fn run(self, global: &Global, client: &Client) -> CliResult {
        match self {
            TokenVerb::Add { name, expires, dynamodb } => {
                let request =
                    proto::AddTokenRequest { name, expires_in_ms: expires.map_or(0, millis), dynamodb };
                let send = |mut users: Users, request| async move { users.add_token(request).await };
                let changed = client.call_with(Op::Write, request, send).await;
                if dynamodb && let Ok(changed) = &changed {
                    note_signing(changed);
                }
                report(global, changed, Change::Allows, tokens_now)
            }
            TokenVerb::List { name } => {
                let user = find(client, &name).await?;
                print(global, &json!({ "user": user.name, "tokens": tokens_json(&user) }), tokens_text(&user))
            }
            TokenVerb::Revoke { name, id } => {
                // Someone who has found a leaked token pastes all of it. Its secret part must not get into an error or a log.
                let token_id =
                    id.strip_prefix("qrl_").map_or(&*id, |rest| rest.get(..8).unwrap_or(rest)).to_owned();
                let send = |mut users: Users, request| async move { users.revoke_token(request).await };
                let changed =
                    client.call_with(Op::Write, proto::RevokeTokenRequest { name, token_id }, send).await;
                report(global, changed, Change::Forbids, tokens_now)
            }
        }
    }
}

/// Says how an SDK uses a new token.
fn note_signing(changed: &proto::UserChanged) {
    let id = plain(&changed.token_id);
    output::note(format!("AWS_ACCESS_KEY_ID is {id}, and AWS_SECRET_ACCESS_KEY is the token"));
}

impl WhoamiArgs {
    /// Asks one node, and prints the answer.
    pub async fn run(self, global: &Global) -> CliResult {
        let proto::WhoAmIResponse { login, user } = who_am_i(&global.client()?).await?;
        let user = user.unwrap_or_default();
        let name = (!user.name.is_empty()).then_some(&user.name);
        let mut text = name.map_or_else(String::new, |name| format!("user: {}\n", plain(name)));
        text += &match user.tokens.first() {
            Some(token) => format!("login: token {}\nexpires: {}\n", plain(&token.id), expiry(token)),
            None => format!("login: {}\n", plain(&login)),
        };
        text += &format!("rights: {}\n", rights_text(&user));
        let json = json!({ "login": login, "user": name, "rights": rights_json(&user), "tokens": tokens_json(&user) });
        print(global, &json, text)
    }
}

/// The user with this name, or all users if the name is empty.
pub(super) async fn users(client: &Client, name: &str) -> Result<Vec<proto::UserInfo>, CliError> {
    let send = |mut users: Users, request| async move { users.list_users(request).await };
    let answer = client.call_with(Op::Read, proto::ListUsersRequest { name: name.into() }, send).await;
    Ok(answer.map_err(not_found)?.users)
}

async fn find(client: &Client, name: &str) -> Result<proto::UserInfo, CliError> {
    let found = users(client, name).await?.into_iter().find(|user| user.name == name);
    found.ok_or_else(|| CliError::new(Exit::NotFound, format!("user: there is no user {name:?}")))
}

fn rights_request(name: String, rights: RightsArgs) -> Result<proto::RightsRequest, CliError> {
    let rights = rights.parse()?;
    if rights.is_empty() {
        return Err(CliError::usage(
            "one of --read, --write, --monitor, --scripts and --admin must be given",
        ));
    }
    Ok(proto::RightsRequest { name, rights })
}

fn print(global: &Global, json: &Value, text: String) -> CliResult {
    if global.json() { output::print_json(json) } else { output::print(text) }.map(|()| Exit::Done)
}

fn user_json(user: &proto::UserInfo) -> Value {
    json!({ "user": user.name, "rights": rights_json(user), "tokens": tokens_json(user) })
}

fn tokens_text(user: &proto::UserInfo) -> String {
    let has_signing = user.tokens.iter().any(|token| token.dynamodb);
    let columns = if has_signing { 4 } else { 3 };
    let row = |token: &proto::TokenInfo| {
        let can_sign = if token.dynamodb { "yes" } else { "no" };
        [plain(&token.id), WallMs(token.created_ms).utc(), expiry(token), can_sign.into()][..columns].to_vec()
    };
    let head = ["TOKEN", "CREATED", "EXPIRES", "DYNAMODB"];
    columns::table(&head[..columns], &user.tokens.iter().map(row).collect::<Vec<_>>())
}

fn rights_now(user: &proto::UserInfo) -> String {
    format!("now has the rights: {}", rights_text(user))
}

fn tokens_now(user: &proto::UserInfo) -> String {
    format!("now has {}", columns::count(user.tokens.len() as u64, "token", "tokens"))
}

/// Prints the answer to a change. `what` continues a sentence that begins with the user.
fn report(
    global: &Global,
    changed: Result<proto::UserChanged, CliError>,
    change: Change,
    what: impl Fn(&proto::UserInfo) -> String,
) -> CliResult {
    let proto::UserChanged { user, token, token_id, map_version, nodes_behind } =
        changed.map_err(not_found)?;
    let user = user.unwrap_or_default();
    let has_token = !token.is_empty();
    if global.json() {
        output::print_json(&json!({
            "user": user.name,
            "rights": rights_json(&user),
            "token": has_token.then_some(&token),
            "token_id": has_token.then_some(&token_id),
            "map_version": map_version,
            "nodes_behind": nodes_behind,
        }))?;
    } else {
        output::note(format!("user {:?} {}", user.name, what(&user)));
        if has_token {
            output::note(format!("token {token_id} is shown only this once, so save it now"));
            if let Some(new) = user.tokens.iter().find(|known| known.id == token_id && known.expires_ms > 0) {
                output::note(format!("it expires at {}", expiry(new)));
            }
            output::print_line(plain(&token))?;
        }
    }
    if nodes_behind.is_empty() {
        return Ok(Exit::Done);
    }
    output::note(columns::wrap(WIDTH, &behind_text(&nodes_behind, change)).trim_end());
    Ok(match change {
        Change::Allows => Exit::Done,
        Change::Forbids => Exit::Unknown,
    })
}

fn behind_text(nodes: &[String], change: Change) -> String {
    let meaning = match change {
        Change::Allows => "Until a node hears of it, it refuses what the change allows.",
        Change::Forbids => {
            "The change is stored, but until a node hears of it, it still allows what the change forbids. If such a node \
             runs and clients can reach it, stop it or bring it back to the cluster."
        }
    };
    format!("These nodes have not confirmed the change: {}. {meaning}", nodes.join(", "))
}
