//! The state of one connection: its login, protocol, database and open transaction. It turns each command into a reply or a task,
//! and never waits, so the next command of a pipeline already sees the new state.

use std::sync::Arc;

use bytes::Bytes;

use super::about;
use super::catalog::{self, text, unsupported};
use super::parser::{Frame, Limits};
use super::scope::{Scope, error_of};
use super::task::{self, Task};
use super::watch::Watch;
use crate::redis::args::integer;
use crate::redis::reply::{Protocol, Reply};
use crate::redis::table;
use crate::security::login::{Caller, Mode, NoLogin};
use crate::types::error::Cause;
use crate::types::limits::{BATCH_BYTES, NAME_BYTES};
use crate::version::cas::program::weight;

/// The size limit of a command before the login, in bytes. It is enough for `AUTH` and `HELLO`.
const STRANGER_BYTES: usize = 4 << 10;
/// An argument may always have this many bytes, even if values have a lower limit, because it may be a key or a script.
const ARGUMENT_BYTES_MIN: usize = 64 << 10;

const NEEDS_TLS: &str = "NOAUTH this node requires TLS: use rediss:// or redis-cli --tls, trust its ca.pem, and give a token as the password";
const WRONG_DATABASE: &str = "ERR this connection was refused the database that it asked for, so commands on keys are refused until a \
    SELECT succeeds (see redis.databases in docs/redis.md)";

/// What the connection must do for a command.
pub enum Work {
    Reply(Reply),
    /// The connection is closed after this reply.
    Last(Reply),
    Task(Task),
}

#[derive(Default)]
struct Transaction {
    tasks: Vec<Task>,
    bytes: usize,
    /// Whether a command was refused, so that `EXEC` must fail.
    is_spoilt: bool,
}

/// The state of one connection.
pub struct RedisSession {
    /// The current settings. A task keeps the scope that it started with.
    pub scope: Arc<Scope>,
    /// Whether the node requires a login, and the connection has never had one.
    pub is_stranger: bool,
    id: i64,
    name: Bytes,
    /// Whether the client has asked for another database than it has. Many clients ignore a refused `SELECT`, and would then read,
    /// overwrite or flush the keys of the previous database.
    is_database_wrong: bool,
    transaction: Option<Transaction>,
    watch: Watch,
}

impl RedisSession {
    /// `id` is the number of the connection.
    pub fn new(scope: Scope, id: i64) -> RedisSession {
        let guard = scope.server.node.guard();
        let is_stranger =
            guard.mode == Mode::Required && guard.identify(&guard.map(), &scope.caller).is_err();
        RedisSession {
            scope: scope.into(),
            is_stranger,
            id,
            name: Bytes::new(),
            is_database_wrong: false,
            transaction: None,
            watch: Watch::Nothing,
        }
    }

    /// The size limits for the next command. They are small until the client has logged in.
    pub fn limits(&self) -> Limits {
        match self.is_stranger {
            true => Limits { argument: STRANGER_BYTES, command: STRANGER_BYTES },
            false => Limits {
                argument: self.scope.server.node.value_limit().max(ARGUMENT_BYTES_MIN),
                command: BATCH_BYTES,
            },
        }
    }

    /// The memory of the open transaction, in bytes.
    pub fn queued_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |open| open.bytes)
    }

    /// Handles the next command.
    pub fn handle(&mut self, frame: Frame) -> Work {
        let frame = frame.map_err(|why| match self.is_stranger {
            true => Reply::error("NOAUTH Authentication required."),
            false => Reply::error(format!("ERR {why}")),
        });
        frame.and_then(|args| self.work_for(args)).unwrap_or_else(|error| {
            self.spoil();
            Work::Reply(error)
        })
    }

    /// Takes note of a command that is refused without a look at it. The commands after it must not run as if it had not been sent:
    /// in another database, outside of their transaction, or without their `WATCH`.
    pub fn pass_over(&mut self, frame: &Frame) {
        if let Ok(args) = frame {
            self.note_wanted_database(args);
            match catalog::own_name(args) {
                Ok("multi") => self.transaction = Some(Transaction::default()),
                Ok("exec" | "discard") => (self.transaction, self.watch) = Default::default(),
                Ok("watch") => self.watch = Watch::Refused,
                _ => {}
            }
        }
        self.spoil();
    }

    /// Call this before anything can refuse the command. A `SELECT` that succeeds undoes it.
    fn note_wanted_database(&mut self, args: &[Bytes]) {
        let wanted = match args {
            [name, number] if name.eq_ignore_ascii_case(b"select") => integer(number).ok(),
            [name, ..] if name.eq_ignore_ascii_case(b"select") => None,
            // In Redis, it goes back to database 0.
            [name] if name.eq_ignore_ascii_case(b"reset") => Some(0),
            _ => return,
        };
        self.is_database_wrong = wanted != Some(self.scope.database as i64);
    }

    fn check_database(&self, uses_keys: bool) -> Result<(), Reply> {
        if uses_keys && self.is_database_wrong { Err(Reply::error(WRONG_DATABASE)) } else { Ok(()) }
    }

    /// Makes an open transaction fail at its `EXEC`, and frees its memory.
    pub fn spoil(&mut self) {
        self.transaction
            .iter_mut()
            .for_each(|open| *open = Transaction { is_spoilt: true, ..Transaction::default() });
    }

    fn work_for(&mut self, args: Vec<Bytes>) -> Result<Work, Reply> {
        // A web page can make a browser send an HTTP request here. The lines of its body must not run as commands.
        if args[0].eq_ignore_ascii_case(b"post") || args[0].eq_ignore_ascii_case(b"host:") {
            return Ok(Work::Last(Reply::error("ERR this port speaks the Redis protocol, not HTTP")));
        }
        let bytes = weight(&args);
        if let Some(spec) = table::find(&args[0]) {
            self.check_login()?;
            self.check_database(spec.keys != table::Keys::None)?;
            let task = Task::of_command(&self.scope, spec, args)?;
            if spec.name == "unwatch" && self.transaction.is_none() {
                self.watch = Watch::Nothing;
            }
            return self.run_or_queue(task, bytes);
        }
        self.note_wanted_database(&args);
        let name = catalog::own_name(&args)?;
        if !matches!(name, "auth" | "hello" | "quit") {
            self.check_login().inspect_err(|_| {
                // `AUTH` is refused inside a transaction, so the client must be able to leave it without a login.
                if matches!(name, "exec" | "discard") {
                    (self.transaction, self.watch) = Default::default();
                }
            })?;
        }
        self.check_database(catalog::uses_keys(name))?;
        Ok(Work::Reply(match (name, &mut self.transaction) {
            ("quit", _) => return Ok(Work::Last(Reply::OK)),
            ("eval" | "evalsha" | "eval_ro" | "evalsha_ro", _) => {
                return self.run_or_queue(Task::of_script(&self.scope, name, args)?, bytes);
            }
            ("multi", open @ None) => {
                *open = Some(Transaction::default());
                Reply::OK
            }
            ("exec", Some(_)) => return self.exec(),
            ("discard", Some(_)) => {
                (self.transaction, self.watch) = Default::default();
                Reply::OK
            }
            ("exec" | "discard", None) => Reply::error(format!("ERR {} without MULTI", name.to_uppercase())),
            ("multi", Some(_)) => Reply::error("ERR MULTI calls can not be nested"),
            ("watch", Some(_)) => Reply::error("ERR WATCH inside MULTI is not allowed"),
            (_, Some(_)) => return Err(unsupported(&args[..1], "inside MULTI, only commands on keys are")),
            ("watch", None) => return Ok(Work::Task(Task::Watch(self.watch.add(&self.scope, &args[1..])?))),
            ("hello", None) => self.hello(&args[1..])?,
            ("auth", None) if args.len() > 3 => Reply::error("ERR syntax error"),
            ("auth", None) => self.log_in(&args[args.len() - 1])?,
            ("select", None) => self.select(&args[1])?,
            ("client", None) => self.client(&args)?,
            ("info", None) => about::info(&self.scope, &args),
            ("config", None) => about::config(&self.scope, &args),
            ("cluster", None) => about::cluster(&self.scope, &args),
            ("command", None) => catalog::command(&args),
            ("readonly" | "readwrite", None) => Reply::OK,
            ("time", None) => {
                let now = (self.scope.server.node.guard().now)().believed.0;
                Reply::Array(vec![text((now / 1_000).to_string()), text((now % 1_000 * 1_000).to_string())])
            }
            (_, None) => return Ok(Work::Task(Task::Alone(name, args))),
        }))
    }

    /// The token is checked against the current cluster map for each command, so revoking it also affects open connections.
    fn check_login(&self) -> Result<(), Reply> {
        let (guard, caller) = (self.scope.server.node.guard(), &self.scope.caller);
        if guard.mode == Mode::Off {
            return Ok(());
        }
        let Err(why) = guard.identify(&guard.map(), caller).map(drop) else { return Ok(()) };
        let failure = guard.refuse_login(caller, &why);
        Err(match why {
            NoLogin::Missing => Reply::error("NOAUTH Authentication required."),
            NoLogin::PlainText => Reply::error(NEEDS_TLS),
            _ => error_of(&failure),
        })
    }

    /// The user name is ignored, because the token identifies the user. A node without a cluster key accepts any password.
    fn log_in(&mut self, token: &[u8]) -> Result<Reply, Reply> {
        let caller: Caller = self.scope.caller.with_header(Some(&[b"Bearer ", token].concat()));
        let guard = self.scope.server.node.guard();
        if let Err(why) = guard.identify(&guard.map(), &caller) {
            let failure = guard.refuse_login(&caller, &why);
            return Err(match (&why, &failure.cause) {
                (NoLogin::PlainText, _) => Reply::error(NEEDS_TLS),
                (NoLogin::Malformed, _) => {
                    Reply::error("WRONGPASS the password must be a token of Quoral, which begins with qrl_")
                }
                (NoLogin::UnknownToken | NoLogin::Expired { .. }, Cause::NoLogin(_)) => {
                    Reply::error(format!("WRONGPASS {why}"))
                }
                _ => error_of(&failure),
            });
        }
        Arc::make_mut(&mut self.scope).caller = caller;
        self.is_stranger = false;
        Ok(Reply::OK)
    }

    fn hello(&mut self, args: &[Bytes]) -> Result<Reply, Reply> {
        let protocol = match args.first().map(|version| &version[..]) {
            None => self.scope.protocol,
            Some(b"2") => Protocol::Resp2,
            Some(b"3") => Protocol::Resp3,
            Some(_) => return Err(Reply::error("NOPROTO unsupported protocol version")),
        };
        let mut options = args.get(1..).unwrap_or_default();
        loop {
            options = match options {
                [] => break,
                [option, _, token, rest @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                    self.log_in(token).map(|_| rest)?
                }
                [option, name, rest @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                    self.set_name(name).map(|_| rest)?
                }
                _ => return Err(Reply::error("ERR Syntax error in HELLO option")),
            };
        }
        self.check_login()?;
        Arc::make_mut(&mut self.scope).protocol = protocol;
        Ok(about::hello(&self.scope, self.id))
    }

    fn select(&mut self, number: &[u8]) -> Result<Reply, Reply> {
        let number = integer(number)?;
        let database =
            usize::try_from(number).ok().filter(|number| *number < self.scope.server.databases.len());
        let unknown = "ERR DB index is out of range: redis.databases names a keyspace for each number";
        Arc::make_mut(&mut self.scope).database = database.ok_or(Reply::error(unknown))?;
        self.is_database_wrong = false;
        Ok(Reply::OK)
    }

    fn set_name(&mut self, name: &Bytes) -> Result<Reply, Reply> {
        if name.len() > 16 * NAME_BYTES || !name.iter().all(u8::is_ascii_graphic) {
            return Err(Reply::error(
                "ERR Client names cannot contain spaces, newlines or special characters.",
            ));
        }
        self.name = name.clone();
        Ok(Reply::OK)
    }

    fn client(&mut self, args: &[Bytes]) -> Result<Reply, Reply> {
        match (&args[1].to_ascii_lowercase()[..], &args[2..]) {
            (b"setname", [name]) => self.set_name(name),
            (b"getname", []) => Ok(if self.name.is_empty() { Reply::Null } else { text(self.name.clone()) }),
            (b"id", []) => Ok(Reply::Integer(self.id)),
            (b"setinfo", [_, _]) => Ok(Reply::OK),
            _ => Err(unsupported(&args[..2], "only CLIENT SETNAME, GETNAME, ID and SETINFO are")),
        }
    }

    fn run_or_queue(&mut self, task: Task, bytes: usize) -> Result<Work, Reply> {
        let Some(open) = &mut self.transaction else { return Ok(Work::Task(task)) };
        let bytes = open.bytes + bytes + size_of::<Task>();
        if bytes > BATCH_BYTES {
            return Err(Reply::error(format!(
                "ERR the transaction is over the limit of {BATCH_BYTES} bytes. Send fewer commands in one MULTI block"
            )));
        }
        open.bytes = bytes;
        open.tasks.push(task);
        Ok(Work::Reply(Reply::Status("QUEUED".into())))
    }

    fn exec(&mut self) -> Result<Work, Reply> {
        let Transaction { tasks, is_spoilt, .. } = self.transaction.take().unwrap_or_default();
        let watch = std::mem::take(&mut self.watch);
        if is_spoilt {
            return Err(Reply::error("EXECABORT Transaction discarded because of previous errors."));
        }
        Ok(Work::Task(task::transaction(&self.scope, tasks, watch.into_keys(&self.scope)?)))
    }
}
