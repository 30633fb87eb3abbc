//! `quoral.v1.Users`: users, their rights and their tokens. No answer has the hash of a token.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tonic::{Code, Request, Response, Status};

use super::call::split;
use super::convert;
use crate::api::guard::AsAdmin;
use crate::api::{ChangeUserError, ClusterHandler, NewToken, UserRequest};
use crate::proto::{self, users_server::Users};
use crate::ring::access::{Right, Scope, Token, check_user_name};
use crate::ring::layout::ClusterMap;
use crate::security::login::Identity;
use crate::security::token::Secret;
use crate::security::users::{UserChange, UserError, named_rights};
use crate::types::error::Invalid;
use crate::types::limits::PARTITION_KEY_BYTES;
use crate::types::policy::check_long_name;

/// The gRPC service `Users` of one node.
pub struct UsersService<H>(pub Arc<H>);

type Changed = Result<Response<proto::UserChanged>, Status>;

fn read_right(message: proto::UserRight) -> Result<Right<String>, Invalid> {
    let proto::UserRight { right, keyspace, prefix } = message;
    let has_scope = !keyspace.is_empty() || !prefix.is_empty();
    let scope = || {
        Invalid::check_max("prefix", prefix.len(), PARTITION_KEY_BYTES, "bytes")?;
        let keyspace =
            (keyspace != "*").then(|| check_long_name("keyspace", &keyspace).map(|()| keyspace.clone()));
        Ok(Scope { keyspace: keyspace.transpose()?, prefix: prefix.to_vec() })
    };
    match &*right {
        "read" => scope().map(Right::Read),
        "write" => scope().map(Right::Write),
        "monitor" | "scripts" | "admin" if has_scope => Err(Invalid::new(
            "right",
            format!("{right} holds for the whole cluster, and takes no keyspace or prefix"),
        )),
        "monitor" => Ok(Right::Monitor),
        "scripts" => Ok(Right::Scripts),
        "admin" => Ok(Right::Admin),
        _ => Err(Invalid::new("right", "must be read, write, monitor, scripts or admin")),
    }
}

fn read_rights(rights: Vec<proto::UserRight>) -> Result<Vec<Right<String>>, Invalid> {
    rights.into_iter().map(read_right).collect()
}

fn some_rights(rights: Vec<proto::UserRight>) -> Result<Vec<Right<String>>, Invalid> {
    if rights.is_empty() {
        Err(Invalid::new("rights", "must have at least one right"))
    } else {
        read_rights(rights)
    }
}

fn lifetime(expires_in_ms: u64) -> Option<Duration> {
    (expires_in_ms > 0).then(|| Duration::from_millis(expires_in_ms))
}

fn user_info<'a>(
    map: &ClusterMap,
    name: &str,
    rights: &BTreeSet<Right>,
    tokens: impl Iterator<Item = &'a Token>,
) -> proto::UserInfo {
    let right = |right: &Right<String>| proto::UserRight {
        right: right.word().into(),
        keyspace: right.scope().map_or("", |scope| scope.keyspace.as_deref().unwrap_or("*")).into(),
        prefix: right.scope().map(|scope| scope.prefix.clone()).unwrap_or_default().into(),
    };
    let signing = || map.access.signing_keys.keys().filter_map(|hash| map.access.tokens.get(hash));
    let token = |token: &Token| proto::TokenInfo {
        id: token.id.to_string(),
        created_ms: token.created.0,
        expires_ms: token.expires.map_or(0, |at| at.0),
        dynamodb: signing().any(|other| other == token),
    };
    let mut tokens: Vec<_> = tokens.map(token).collect();
    // The map has them in the order of their hashes.
    tokens.sort_by(|a, b| (a.created_ms, &a.id).cmp(&(b.created_ms, &b.id)));
    proto::UserInfo {
        name: name.into(),
        rights: named_rights(map, rights).iter().map(right).collect(),
        tokens,
    }
}

fn known_user(map: &ClusterMap, name: &str) -> Option<proto::UserInfo> {
    let tokens = map.access.tokens.values().filter(|token| token.user == name);
    map.access.users.get(name).map(|rights| user_info(map, name, rights, tokens))
}

fn status_of(error: UserError) -> Status {
    let code = match error {
        UserError::Exists(_) => Code::AlreadyExists,
        UserError::UnknownUser(_) | UserError::UnknownToken(_) | UserError::UnknownKeyspace(_) => {
            Code::NotFound
        }
        UserError::Invalid(_) => Code::InvalidArgument,
    };
    convert::refusal(code, error.to_string())
}

impl<H: ClusterHandler> UsersService<H> {
    async fn change<M>(
        &self,
        request: Request<M>,
        read: impl FnOnce(M) -> Result<UserRequest, Invalid>,
    ) -> Changed {
        let (call, message) = split(request)?;
        let by = self.0.guard().user_admin(&call.caller, "change user").map_err(|f| convert::status(&f))?;
        let request = read(message).map_err(convert::invalid)?;
        check_user_name(&request.name).map_err(convert::invalid)?;
        let name = request.name.clone();
        let changed = self.0.change_user(by, request).await.map_err(|error| match error {
            ChangeUserError::Refused(error) => status_of(error),
            ChangeUserError::Failed(failure) => convert::status(&failure),
        })?;
        let map = &changed.map;
        Ok(Response::new(proto::UserChanged {
            user: known_user(map, &name).or(Some(proto::UserInfo { name, ..Default::default() })),
            token_id: changed.token.as_ref().map(|token| token.id.to_string()).unwrap_or_default(),
            token: changed.token.map(Secret::reveal).unwrap_or_default(),
            map_version: map.version.0,
            nodes_behind: changed.behind.iter().map(|node| map.name_of(*node)).collect(),
        }))
    }
}

#[tonic::async_trait]
impl<H: ClusterHandler> Users for UsersService<H> {
    async fn who_am_i(
        &self,
        request: Request<proto::WhoAmIRequest>,
    ) -> Result<Response<proto::WhoAmIResponse>, Status> {
        let map = self.0.map();
        let who = self.0.guard().login(&map, &split(request)?.0.caller).map_err(|f| convert::status(&f))?;
        let admin = || user_info(&map, "", &BTreeSet::from([Right::Admin]), std::iter::empty());
        let (login, user) = match who {
            Identity::Anonymous => ("none", proto::UserInfo::default()),
            Identity::KeyHolder(_) => ("cluster key", admin()),
            Identity::User { name, rights, token } => {
                (token.map_or("certificate", |_| "token"), user_info(&map, name, rights, token.into_iter()))
            }
        };
        Ok(Response::new(proto::WhoAmIResponse { login: login.into(), user: Some(user) }))
    }

    async fn list_users(
        &self,
        request: Request<proto::ListUsersRequest>,
    ) -> Result<Response<proto::ListUsersResponse>, Status> {
        let (call, proto::ListUsersRequest { name }) = split(request)?;
        let by = self.0.guard().user_admin(&call.caller, "list users").map_err(|f| convert::status(&f))?;
        let map = self.0.newest_map(AsAdmin::from(by).as_monitor()).await;
        let users = if name.is_empty() {
            let mut tokens: Vec<&Token> = map.access.tokens.values().collect();
            tokens.sort_by_key(|token| &token.user);
            let mut tokens = tokens.into_iter().peekable();
            let one = |(name, rights): (&String, _)| {
                user_info(
                    &map,
                    name,
                    rights,
                    std::iter::from_fn(|| tokens.next_if(|token| token.user == *name)),
                )
            };
            map.access.users.iter().map(one).collect()
        } else {
            check_user_name(&name).map_err(convert::invalid)?;
            match known_user(&map, &name) {
                Some(user) => vec![user],
                None if (self.0.guard().may_be_behind)() => {
                    let why = "this node is starting or cut off, and does not know this user";
                    return Err(convert::refusal(Code::Unavailable, why.to_string()));
                }
                None => return Err(status_of(UserError::UnknownUser(name))),
            }
        };
        Ok(Response::new(proto::ListUsersResponse { users }))
    }

    async fn add_user(&self, request: Request<proto::AddUserRequest>) -> Changed {
        let read = |proto::AddUserRequest { name, rights, expires_in_ms, without_token }| {
            if without_token && expires_in_ms > 0 {
                return Err(Invalid::new("expires_in_ms", "is the lifetime of a token, but none is made"));
            }
            let token =
                (!without_token).then(|| NewToken { lifetime: lifetime(expires_in_ms), can_sign: false });
            Ok(UserRequest { name, change: UserChange::Add(read_rights(rights)?), token })
        };
        self.change(request, read).await
    }

    async fn remove_user(&self, request: Request<proto::RemoveUserRequest>) -> Changed {
        let read = |proto::RemoveUserRequest { name }| {
            Ok(UserRequest { name, change: UserChange::Remove, token: None })
        };
        self.change(request, read).await
    }

    async fn grant_rights(&self, request: Request<proto::RightsRequest>) -> Changed {
        let read = |proto::RightsRequest { name, rights }| {
            Ok(UserRequest { name, change: UserChange::Grant(some_rights(rights)?), token: None })
        };
        self.change(request, read).await
    }

    async fn revoke_rights(&self, request: Request<proto::RightsRequest>) -> Changed {
        let read = |proto::RightsRequest { name, rights }| {
            Ok(UserRequest { name, change: UserChange::Revoke(some_rights(rights)?), token: None })
        };
        self.change(request, read).await
    }

    async fn add_token(&self, request: Request<proto::AddTokenRequest>) -> Changed {
        let read = |proto::AddTokenRequest { name, expires_in_ms, dynamodb }| {
            let token = NewToken { lifetime: lifetime(expires_in_ms), can_sign: dynamodb };
            Ok(UserRequest { name, change: UserChange::AddToken, token: Some(token) })
        };
        self.change(request, read).await
    }

    async fn revoke_token(&self, request: Request<proto::RevokeTokenRequest>) -> Changed {
        let read = |proto::RevokeTokenRequest { name, token_id }| {
            // The error must not quote the text, which may be a whole token.
            let id = token_id
                .parse()
                .map_err(|_| Invalid::new("token_id", "must be the 8 hex digits after qrl_"))?;
            Ok(UserRequest { name, change: UserChange::RevokeToken(id), token: None })
        };
        self.change(request, read).await
    }
}
