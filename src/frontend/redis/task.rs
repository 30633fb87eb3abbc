//! The work for a command that needs the database, from its arguments to its encoded reply.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;

use super::scope::{Scope, encoded, error_of};
use super::watch::{self, WATCH_FAILED, Watched, WatchedKeys};
use super::{atomic, databases, one_key, scan, scripts, several};
use crate::lua;
use crate::net::transport::BoxFuture;
use crate::redis::args::integer;
use crate::redis::reply::{Reply, head};
use crate::redis::table::{Access, Spec};
use crate::types::error::{Applied, Cause, Failure};
use crate::types::limits::BATCH_ANSWER_BYTES;
use crate::version::cas::program::{Framing, Program, Script, Source, Step};
use crate::version::cas::program_reply::ProgramReply;

/// The most commands of a pipeline, and the most bytes, that are merged into one request.
const MERGED_STEPS: usize = 128;
const MERGED_BYTES: usize = 64 << 10;

/// The commands that are merged. The replies of all but a script are short, so a merged request needs little memory.
const MERGED: [&str; 13] = [
    "decr", "decrby", "eval", "hincrby", "hset", "incr", "incrby", "lpush", "rpush", "sadd", "set", "setex",
    "zadd",
];

/// One command, or one transaction.
#[derive(Clone)]
pub enum Task {
    Program {
        key: Option<Bytes>,
        program: Program,
        watched: Option<Watched>,
    },
    /// A command or a transaction that is atomic on several keys.
    Atomic(Program, WatchedKeys),
    /// A command that names different keys, and runs once for each.
    EachKey(&'static Spec, Vec<Bytes>),
    Rename {
        from: Bytes,
        to: Bytes,
        if_absent: bool,
    },
    Watch(WatchedKeys),
    /// A script that declares different keys, and perhaps uses only one of them.
    Script(Script),
    /// A transaction with scripts that names different keys, and perhaps uses only one of them.
    Undecided(Vec<Task>, WatchedKeys),
    /// A transaction on several keys, which is not atomic.
    Loose(Vec<Task>),
    /// The name and arguments of a command that runs alone. It waits for the earlier commands of its connection, and the later
    /// ones wait for it.
    Alone(&'static str, Vec<Bytes>),
}

impl Task {
    /// The task for a command of the table.
    pub fn of_command(scope: &Scope, spec: &'static Spec, args: Vec<Bytes>) -> Result<Task, Reply> {
        spec.check_arity(args.len())?;
        spec.check_keys(&args)?;
        // A rename needs no transaction if it names one key twice, or if transactions are loose.
        if matches!(spec.name, "rename" | "renamenx")
            && (scope.server.loose_transactions || args[1] == args[2])
        {
            return Ok(Task::Rename {
                from: args[1].clone(),
                to: args[2].clone(),
                if_absent: spec.name == "renamenx",
            });
        }
        let key = spec.keys(&args).next().cloned();
        if spec.keys(&args).all(|other| Some(other) == key.as_ref()) {
            return Ok(Task::Program { key, program: scope.program(Step::Command(args)), watched: None });
        }
        if spec.is_per_key {
            return Ok(Task::EachKey(spec, args));
        }
        let program = scope.program(Step::Command(args));
        scope.check_key_count(program.keys().len())?;
        Ok(Task::Atomic(program, WatchedKeys::new()))
    }

    /// The task for one of the four forms of `EVAL`.
    pub fn of_script(scope: &Scope, name: &str, mut args: Vec<Bytes>) -> Result<Task, Reply> {
        let count = integer(&args[2])?;
        let count =
            usize::try_from(count).map_err(|_| Reply::error("ERR Number of keys can't be negative"))?;
        let mut keys = args.split_off(3);
        if count > keys.len() {
            return Err(Reply::error("ERR Number of keys can't be greater than number of args"));
        }
        let rest = keys.split_off(count);
        let key = keys.first().cloned();
        let source = args.swap_remove(1);
        let source = if name.starts_with("evalsha") { Source::Hash(source) } else { Source::Text(source) };
        let script = Script { source, keys, args: rest, is_read_only: name.ends_with("_ro") };
        if script.keys.iter().any(|other| Some(other) != key.as_ref()) {
            return Ok(Task::Script(script));
        }
        Ok(Task::Program { key, program: scope.program(Step::Script(script)), watched: None })
    }

    /// The keys on which it must wait for earlier commands of its connection.
    pub fn keys(&self) -> BTreeSet<&Bytes> {
        match self {
            Task::Program { key, .. } => key.iter().collect(),
            Task::EachKey(spec, args) => spec.keys(args).collect(),
            Task::Rename { from, to, .. } => [from, to].into(),
            Task::Atomic(program, watched) => atomic::keys_of(program, watched),
            Task::Watch(keys) => keys.keys().collect(),
            Task::Script(script) => script.keys.iter().collect(),
            Task::Undecided(tasks, watched) => {
                tasks.iter().flat_map(Task::keys).chain(watched.keys()).collect()
            }
            Task::Loose(tasks) => tasks.iter().flat_map(Task::keys).collect(),
            Task::Alone(..) => BTreeSet::new(),
        }
    }

    fn uses_database(&self) -> bool {
        match self {
            Task::Program { key, .. } => key.is_some(),
            Task::EachKey(..) | Task::Rename { .. } | Task::Watch(..) | Task::Loose(_) => true,
            Task::Script(_) | Task::Undecided(..) | Task::Atomic(..) => true,
            Task::Alone(name, _) => matches!(*name, "scan" | "keys" | "dbsize" | "flushdb"),
        }
    }

    /// Whether running it twice does no harm.
    pub fn only_reads(&self) -> bool {
        match self {
            Task::Program { program, .. } | Task::Atomic(program, _) => !program.writes(),
            Task::EachKey(spec, args) => spec.access(args) == Access::Read,
            Task::Script(script) => script.is_read_only,
            Task::Loose(tasks) | Task::Undecided(tasks, _) => tasks.iter().all(Task::only_reads),
            Task::Alone(name, _) => matches!(*name, "scan" | "keys"),
            Task::Rename { .. } | Task::Watch(..) => false,
        }
    }

    /// Merges the next task of a pipeline into this one if it is the same command on the same key, so that both share one write.
    /// Otherwise it returns the next task.
    pub fn merge(&mut self, next: Task) -> Option<Task> {
        let Task::Program { key: key @ Some(_), program, .. } = self else { return Some(next) };
        let kind = program.steps.first().map(Step::kind);
        // `SET` with options may return the old value.
        let is_short =
            kind.is_some_and(|kind| MERGED.contains(&kind.0) && kind != ("set", Access::ReadWrite));
        match next {
            Task::Program { key: next_key, program: more, .. }
                if is_short
                    && next_key == *key
                    && [program.framing, more.framing] == [Framing::Pipeline; 2]
                    && program.steps.len() < MERGED_STEPS
                    && kind == more.steps.first().map(Step::kind)
                    && program.bytes() + more.bytes() <= MERGED_BYTES =>
            {
                program.steps.extend(more.steps);
                None
            }
            next => Some(next),
        }
    }

    /// How many replies the client waits for.
    pub fn replies(&self) -> usize {
        match self {
            Task::Program { program: Program { framing: Framing::Pipeline, steps, .. }, .. } => steps.len(),
            _ => 1,
        }
    }

    /// Returns the encoded replies, also for a failure.
    pub fn run(self, scope: &Scope) -> BoxFuture<'_, Bytes> {
        Box::pin(async move {
            let replies = self.replies();
            let opened = if self.uses_database() { databases::open(scope).await } else { Ok(()) };
            let result = match (opened, self) {
                (Err(failure), _) => Err(failure),
                (Ok(()), Task::Program { key: Some(key), program, watched }) if program.has_script() => {
                    Box::pin(run_scripts_of_key(scope, key, program, watched)).await
                }
                (Ok(()), Task::Program { key, program, watched }) => {
                    run_program(scope, key, program, watched).await
                }
                // The futures of these rare commands are large.
                (Ok(()), other) => Box::pin(other.run_other(scope)).await,
            };
            result
                .unwrap_or_else(|failure| error_of(&failure).to_bytes(scope.protocol).repeat(replies).into())
        })
    }

    async fn run_other(self, scope: &Scope) -> Result<Bytes, Failure> {
        let reply = match self {
            Task::Program { .. } => return Ok(self.run(scope).await),
            Task::EachKey(spec, args) => return several::each_key(scope, spec, &args).await,
            Task::Script(script) => return run_script(scope, script).await,
            Task::Undecided(tasks, watched) => return run_undecided(scope, tasks, watched).await,
            Task::Atomic(program, watched) => return atomic::run(scope, program, &watched).await,
            Task::Loose(tasks) => return Ok(run_loose(scope, tasks).await),
            Task::Rename { from, to, if_absent } => several::rename(scope, &from, &to, if_absent).await?,
            Task::Watch(keys) => watch::read(scope, keys).await?,
            Task::Alone("scan", args) => scan::scan(scope, &args).await?,
            Task::Alone("keys" | "dbsize", args) => scan::keys(scope, args.get(1)).await?,
            Task::Alone("flushdb", args) => scan::flush(std::slice::from_ref(scope), &args).await?,
            Task::Alone("flushall", args) => scan::flush(&databases::in_use(scope).await?, &args).await?,
            Task::Alone("script", args) => scripts::script(scope, &args).await?,
            // `WAIT` and `WAITAOF`. Each write that was acknowledged is on the disks of a majority already.
            Task::Alone(name, args) => {
                if let Some(error) = args[1..].iter().find_map(|number| integer(number).err()) {
                    return Ok(error.to_bytes(scope.protocol));
                }
                let map = scope.server.node.guard().map();
                let copies = map.keyspace(scope.keyspace()).map_or(0, |keyspace| usize::from(keyspace.n));
                let others = Reply::Integer((copies.min(map.layout.members.len()) / 2) as i64);
                if name == "wait" { others } else { Reply::Array(vec![Reply::Integer(1), others]) }
            }
        };
        Ok(reply.to_bytes(scope.protocol))
    }
}

/// The task for the commands between `MULTI` and `EXEC`.
pub fn transaction(scope: &Scope, tasks: Vec<Task>, watched: WatchedKeys) -> Task {
    let keys: BTreeSet<&Bytes> = tasks.iter().flat_map(Task::keys).chain(watched.keys()).collect();
    if keys.len() <= 1 {
        let key = keys.first().copied().cloned();
        Task::Program { key, program: program_of(scope, tasks), watched: watched.into_values().next() }
    } else if tasks.iter().any(is_script) {
        Task::Undecided(tasks, watched)
    } else {
        on_several_keys(scope, tasks, watched)
    }
}

async fn run_undecided(scope: &Scope, tasks: Vec<Task>, watched: WatchedKeys) -> Result<Bytes, Failure> {
    let of_commands = tasks.iter().filter(|task| !is_script(task)).flat_map(Task::keys);
    let used = of_commands.chain(watched.keys()).cloned().collect();
    match begin_on_one_key(scope, program_of(scope, tasks.clone()), used, &watched).await? {
        Some(reply) => Ok(reply),
        None => Ok(on_several_keys(scope, tasks, watched).run(scope).await),
    }
}

async fn run_script(scope: &Scope, script: Script) -> Result<Bytes, Failure> {
    let program = scope.program(Step::Script(script));
    let reply = begin_on_one_key(scope, program, BTreeSet::new(), &WatchedKeys::new()).await?;
    Ok(reply.expect("one script has only one first key"))
}

/// Above a quota, a script is refused on one key, because it might add data. As a transaction it is refused only if it does, so it
/// can still read, drain a queue, and renew or release a lock.
async fn run_scripts_of_key(
    scope: &Scope,
    key: Bytes,
    program: Program,
    watched: Option<Watched>,
) -> Result<Bytes, Failure> {
    match run_program(scope, Some(key.clone()), program.clone(), watched.clone()).await {
        Err(Failure { cause: Cause::OverQuota(_), applied: Applied::No, .. }) => {}
        result => return result,
    }
    let watched = WatchedKeys::from_iter(watched.map(|stamp| (key, stamp)));
    if program.framing != Framing::Pipeline {
        return atomic::run(scope, program, &watched).await;
    }
    // Several scripts of a pipeline may have been merged into this program. Each runs alone, so that the quota refuses only those that add data.
    let mut replies = Vec::new();
    for step in program.steps {
        let reply = atomic::run(scope, scope.program(step), &watched).await;
        replies.extend(reply.unwrap_or_else(|failure| error_of(&failure).to_bytes(scope.protocol)));
    }
    Ok(replies.into())
}

/// Runs a program with scripts on one key, which is cheaper than a transaction and needs no rights for the other keys. If a script
/// goes on to a second key, the program runs again on all keys. `used` has the keys that it uses outside of scripts.
///
/// Returns `None`, and runs nothing, if it is clear from the start that one key is not enough.
async fn begin_on_one_key(
    scope: &Scope,
    program: Program,
    used: BTreeSet<Bytes>,
    watched: &WatchedKeys,
) -> Result<Option<Bytes>, Failure> {
    let mut pinned = program.clone();
    let Some(key) = one_key::choose_key(scope, &mut pinned, used).await? else { return Ok(None) };
    let stamp = watched.get(&key).cloned();
    let result = run_program(scope, Some(key), pinned, stamp).await;
    let needs_all_keys = match &result {
        Ok(reply) => lua::is_stop_at_second_key(reply),
        // On one key a script needs the right to write it. A transaction needs that right only for the keys that change.
        // The same holds for room under a quota.
        Err(Failure { cause: Cause::Denied(_) | Cause::OverQuota(_), applied: Applied::No, .. }) => {
            scope.check_key_count(atomic::keys_of(&program, watched).len()).is_ok()
        }
        Err(_) => false,
    };
    if needs_all_keys {
        return atomic::run(scope, program, watched).await.map(Some);
    }
    result.map(Some)
}

fn is_script(task: &Task) -> bool {
    matches!(task, Task::Script(_)) || matches!(task, Task::Program { program, .. } if program.has_script())
}

fn on_several_keys(scope: &Scope, tasks: Vec<Task>, watched: WatchedKeys) -> Task {
    if scope.server.loose_transactions && watched.is_empty() {
        Task::Loose(tasks)
    } else {
        Task::Atomic(program_of(scope, tasks), watched)
    }
}

fn program_of(scope: &Scope, tasks: Vec<Task>) -> Program {
    let mut steps = Vec::new();
    for task in tasks {
        match task {
            Task::Program { program, .. } | Task::Atomic(program, _) => steps.extend(program.steps),
            Task::Script(script) => steps.push(Step::Script(script)),
            Task::EachKey(_, args) => steps.push(Step::Command(args)),
            Task::Rename { from, to, if_absent } => {
                let name = if if_absent { "renamenx" } else { "rename" };
                steps.push(Step::Command(vec![name.into(), from, to]));
            }
            // These are never queued.
            Task::Watch(..) | Task::Loose(_) | Task::Undecided(..) | Task::Alone(..) => {}
        }
    }
    let value_limit = scope.server.node.value_limit();
    Program { steps, framing: Framing::Transaction(None), protocol: scope.protocol, value_limit }
}

async fn run_program(
    scope: &Scope,
    key: Option<Bytes>,
    mut program: Program,
    watched: Option<Watched>,
) -> Result<Bytes, Failure> {
    if let Some(watched) = watched {
        let Some(stamp) = watched.get() else {
            return Ok(WATCH_FAILED.to_bytes(scope.protocol));
        };
        program.framing = Framing::Transaction(Some(*stamp));
    }
    if program.has_script() {
        Box::pin(scripts::resolve(scope, &mut program)).await?;
    }
    let program = Arc::new(program);
    let reply = scope.run(key.as_ref(), program.clone()).await?;
    if reply != ProgramReply::MustSplit || program.steps.len() == 1 {
        return encoded(reply);
    }
    // One of several merged commands has exceeded a limit, and nothing was changed.
    let single =
        |step: &Step| Task::Program { key: key.clone(), program: scope.program(step.clone()), watched: None };
    let mut replies = Vec::new();
    for step in &program.steps {
        append(scope, &mut replies, &single(step).run(scope).await);
    }
    Ok(replies.into())
}

/// Tasks that follow each other and have different keys run at the same time, unless pipelines are ordered.
async fn run_loose(scope: &Scope, mut tasks: Vec<Task>) -> Bytes {
    let mut replies = Vec::new();
    head(&mut replies, '*', tasks.len());
    tasks.reverse();
    while !tasks.is_empty() {
        let length = if scope.server.ordered_pipelines { 1 } else { wave_length(tasks.iter().rev()) };
        let wave = tasks.split_off(tasks.len() - length);
        for reply in join_all(wave.into_iter().rev().map(|task| task.run(scope))).await {
            append(scope, &mut replies, &reply);
        }
    }
    replies.into()
}

/// How many of the first tasks run together. The number of their keys is limited, because each may bring a large value.
fn wave_length<'a>(tasks: impl Iterator<Item = &'a Task>) -> usize {
    let mut busy = BTreeSet::new();
    let fits =
        |task: &&'a Task| task.keys().into_iter().all(|key| busy.insert(key)) && busy.len() <= several::WIDTH;
    tasks.take(several::WIDTH).take_while(fits).count().max(1)
}

fn append(scope: &Scope, replies: &mut Vec<u8>, reply: &[u8]) {
    let too_long = || {
        Reply::error("UNKNOWN the command has run, but the replies together are too large")
            .to_bytes(scope.protocol)
    };
    match replies.len() + reply.len() > BATCH_ANSWER_BYTES && reply.len() > too_long().len() {
        true => replies.extend_from_slice(&too_long()),
        false => replies.extend_from_slice(reply),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::table;

    #[test]
    fn a_wave_has_each_key_once_and_not_many_keys() {
        let mget = |keys: std::ops::Range<u8>| {
            let args = std::iter::once("mget".into()).chain(keys.map(|key| vec![key].into()));
            Task::EachKey(table::find(b"mget").expect("a command"), args.collect())
        };
        for (keys, length) in
            [([0..2, 2..4, 3..5], 2), ([0..16, 16..32, 32..34], 2), ([0..40, 40..42, 42..44], 1)]
        {
            assert_eq!(wave_length(keys.map(mget).iter()), length);
        }
    }
}
