//! The table `redis`, through which a script runs commands on its keys.
//!
//! `redis.call` is not wrapped in Lua. `return redis.call(...)` would then be a tail call, and errors would lose their line.

use std::cell::RefCell;

use bytes::Bytes;
use mlua::{Error, Lua, MultiValue, Result, Scope, Table, Value};

use super::call::Call;
use super::meter::{Stop, spend, stop};
use super::values;
use crate::redis::missing::refusal_in_script;
use crate::redis::reply::{Protocol, Reply, double_text};
use crate::redis::slots::Slots;
use crate::redis::table::{self, Access, Spec};

/// Most commands don't touch each byte of the value, so a command is charged for only this fraction of them.
const STORED_BYTES_PER_PAID_BYTE: usize = 8;

const WRONG_ARITY: &str = "ERR Wrong number of args calling Redis command from script";
const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";

/// The name by which `EVALSHA` knows a script.
pub fn sha1_hex(bytes: &[u8]) -> String {
    sha1_smol::Sha1::from(bytes).digest().to_string()
}

/// An error reply that is thrown. A script sees it as a table with the field `err`.
#[derive(Debug, thiserror::Error)]
#[error("an error reply")]
pub struct Thrown(pub Bytes);

fn throw<T>(text: impl Into<Bytes>) -> Result<T> {
    Err(Error::external(Thrown(text.into())))
}

/// What the commands of one script share.
pub struct ScriptSession<'a, 'slots> {
    pub call: Call<'a>,
    pub slots: &'a mut Slots<'slots>,
    /// The form in which the script sees replies.
    pub protocol: Protocol,
}

impl ScriptSession<'_, '_> {
    fn command(&mut self, lua: &Lua, words: MultiValue) -> Result<Reply> {
        let refuse = |text: &'static str| Ok(Reply::error(text));
        let mut args = Vec::with_capacity(words.len());
        for word in words {
            args.push(match word {
                Value::String(text) => values::bytes(lua, &text)?,
                // The sum turns -0 into 0.
                _ if let Some(number) = values::number(&word) => double_text(number + 0.0).into(),
                _ => return refuse("ERR Lua redis lib command arguments must be strings or integers"),
            });
        }
        let Some(name) = args.first() else {
            return refuse("ERR Please specify at least one argument for this redis lib call");
        };
        if name.eq_ignore_ascii_case(b"time") && args.len() == 1 {
            let now = self.slots.any().now().believed.0;
            let parts = [now / 1_000, now % 1_000 * 1_000];
            return Ok(Reply::Array(parts.map(|part| Reply::Bulk(part.to_string().into())).into()));
        }
        if name.eq_ignore_ascii_case(b"publish") {
            return match args.len() {
                3 if self.call.is_read_only => refuse(READ_ONLY),
                // No client can subscribe, so the message has no receiver.
                3 => Ok(Reply::Integer(0)),
                _ => refuse(WRONG_ARITY),
            };
        }
        let Some(spec) = table::find(name) else {
            return Ok(refusal_in_script(name));
        };
        if spec.check_arity(args.len()).is_err() {
            return refuse(WRONG_ARITY);
        }
        if self.call.is_read_only && spec.access(&args) != Access::Read {
            return refuse(READ_ONLY);
        }
        self.check_keys(spec, &args).map_err(|reason| stop(lua, reason))?;
        spend(lua, self.slots.bytes_of(spec.keys(&args)) / STORED_BYTES_PER_PAID_BYTE)?;
        let reply = spec.run(self.slots, &args);
        if self.slots.is_too_large() {
            return Err(stop(lua, Stop::Size));
        }
        Ok(reply)
    }

    fn check_keys(&self, spec: &Spec, args: &[Bytes]) -> std::result::Result<(), Stop> {
        for key in spec.keys(args) {
            self.call.first_named.get_or_init(|| key.clone());
            if Some(key) != self.call.key && !self.slots.has_named(key) {
                let reason = if self.call.keys.contains(key) { Stop::OtherKey } else { Stop::UndeclaredKey };
                return Err(reason(spec.name));
            }
        }
        spec.check_keys(args).map_err(|_| Stop::DifferentKeys(spec.name))
    }
}

/// The functions that need Rust. The prelude adds the others.
pub fn library<'s>(
    lua: &Lua,
    scope: &'s Scope<'s, '_>,
    session: &'s RefCell<ScriptSession<'_, '_>>,
) -> Result<Table> {
    let redis = lua.create_table_with_capacity(0, 16)?;
    for (name, throws) in [("call", true), ("pcall", false)] {
        let function = scope.create_function(move |lua, words| {
            let mut session = session.borrow_mut();
            match session.command(lua, words)? {
                Reply::Error(text) if throws => throw(text),
                reply => values::from_reply(lua, reply, session.protocol),
            }
        })?;
        redis.raw_set(name, function)?;
    }
    let setresp = scope.create_function(|lua, version: Value| {
        session.borrow_mut().protocol = match lua.coerce_integer(version)? {
            Some(2) => Protocol::Resp2,
            Some(3) => Protocol::Resp3,
            _ => return throw("ERR RESP version must be 2 or 3."),
        };
        Ok(())
    })?;
    redis.raw_set("setresp", setresp)?;
    let sha1hex = lua.create_function(|lua, mut args: MultiValue| {
        let (Some(text), true) = (args.pop_front(), args.is_empty()) else {
            return throw("ERR wrong number of arguments");
        };
        let bytes = lua.coerce_string(text)?.map(|text| values::bytes(lua, &text)).transpose()?;
        Ok(sha1_hex(&bytes.unwrap_or_default()))
    })?;
    redis.raw_set("sha1hex", sha1hex)?;
    Ok(redis)
}
