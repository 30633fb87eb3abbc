//! Rights and tokens, as people type and read them.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use clap::Args;
use serde_json::{Map, Value, json};

use crate::cli::output::{self, CliError};
use crate::proto;
use crate::text::escape::escape;
use crate::types::time::WallMs;

// A doc comment here would replace the description of each verb that has these options.
#[derive(Debug, Args)]
pub struct RightsArgs {
    /// Get, scan, explain and dump in a keyspace, or in all with '*'.
    ///
    /// With a PREFIX, only for partition keys that begin with it. Can be given several times.
    #[arg(long, value_name = "KEYSPACE[:PREFIX]")]
    read: Vec<OsString>,
    /// Put, delete and load, in the same way. It does not include --read.
    #[arg(long, value_name = "KEYSPACE[:PREFIX]")]
    write: Vec<OsString>,
    /// See the status and the metrics, but no keys and no values.
    #[arg(long)]
    monitor: bool,
    /// Run Lua scripts by the Redis protocol, on keys that the user may read and write.
    #[arg(long)]
    scripts: bool,
    /// Do everything, also with keyspaces, nodes and users.
    #[arg(long)]
    admin: bool,
}

impl RightsArgs {
    /// The rights that the options name. The node checks the names of the keyspaces.
    pub fn parse(self) -> Result<Vec<proto::UserRight>, CliError> {
        let read = self.read.into_iter().map(|argument| on_keyspace("read", argument));
        let write = self.write.into_iter().map(|argument| on_keyspace("write", argument));
        let others = [("monitor", self.monitor), ("scripts", self.scripts), ("admin", self.admin)]
            .into_iter()
            .filter(|(_, given)| *given);
        let others =
            others.map(|(right, _)| Ok(proto::UserRight { right: right.into(), ..Default::default() }));
        read.chain(write).chain(others).collect()
    }
}

fn on_keyspace(right: &str, argument: OsString) -> Result<proto::UserRight, CliError> {
    let argument = argument.into_vec();
    let mut parts = argument.splitn(2, |byte| *byte == b':');
    let (keyspace, prefix) = (parts.next().unwrap_or_default(), parts.next());
    // `carts:$TENANT` with a variable that is not set must not give the whole keyspace.
    if keyspace.is_empty() || prefix.is_some_and(<[u8]>::is_empty) {
        return Err(CliError::usage(format!(
            "--{right}: is \"{}\", must be KEYSPACE or KEYSPACE:PREFIX, and neither part may be empty",
            escape(&argument)
        )));
    }
    if prefix.is_some_and(|prefix| prefix.ends_with(b"*")) {
        output::note(format!(
            "quoral: warning: --{right}: a prefix is no pattern, so its `*` matches only that character"
        ));
    }
    Ok(proto::UserRight {
        right: right.into(),
        keyspace: String::from_utf8_lossy(keyspace).into_owned(),
        prefix: prefix.unwrap_or_default().to_vec().into(),
    })
}

/// Makes a name or a prefix safe for one line in a terminal.
pub fn plain(text: impl AsRef<[u8]>) -> String {
    escape(text.as_ref())
}

/// The rights of a user in one line, such as `read prices, write carts:eu-`.
pub fn rights_text(user: &proto::UserInfo) -> String {
    let one = |of: &proto::UserRight| match (&*of.keyspace, &*of.prefix) {
        ("", _) => plain(&of.right),
        (keyspace, []) => plain(format!("{} {keyspace}", of.right)),
        (keyspace, prefix) => plain(format!("{} {keyspace}:", of.right)) + &plain(prefix),
    };
    let all: Vec<String> = user.rights.iter().map(one).collect();
    if all.is_empty() { "none".into() } else { all.join(", ") }
}

pub fn rights_json(user: &proto::UserInfo) -> Value {
    let one = |of: &proto::UserRight| {
        let mut object = Map::new();
        object.insert("right".into(), of.right.clone().into());
        if !of.keyspace.is_empty() {
            object.insert("keyspace".into(), of.keyspace.clone().into());
            output::insert_bytes(&mut object, "prefix", &of.prefix);
        }
        Value::Object(object)
    };
    user.rights.iter().map(one).collect()
}

/// When a token expires, for people.
pub fn expiry(token: &proto::TokenInfo) -> String {
    if token.expires_ms == 0 { "never".into() } else { WallMs(token.expires_ms).utc() }
}

pub fn tokens_json(user: &proto::UserInfo) -> Value {
    let one = |token: &proto::TokenInfo| {
        let expires_ms = (token.expires_ms > 0).then_some(token.expires_ms);
        json!({ "id": token.id, "created_ms": token.created_ms, "expires_ms": expires_ms, "dynamodb": token.dynamodb })
    };
    user.tokens.iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_follows_the_first_colon_and_is_shown_as_text() {
        let parse = |text: &str| on_keyspace("read", text.into());
        let rights = ["*", "carts:eu:", "carts:\u{1b}[2J\n\u{202e}"].map(|text| parse(text).expect(text));
        assert_eq!((&*rights[1].keyspace, &*rights[1].prefix), ("carts", &b"eu:"[..]));
        let user = proto::UserInfo { rights: rights.into(), ..Default::default() };
        assert_eq!(rights_text(&user), r"read *, read carts:eu:, read carts:\x1b[2J\n\xe2\x80\xae");
        for text in ["", ":eu", "carts:"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
