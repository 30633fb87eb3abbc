//! The one place where rights are checked, behind all front ends. `src/security/login.rs` has the rules.
//!
//! The coordinator takes only [`Permitted`] requests, and the calls of operators need an [`AsAdmin`] or an [`AsMonitor`]. Only this
//! file makes them, so a new call or front end can't forget the check. Each refusal goes to the audit log.

mod history;
mod refusals;

use std::fmt::Display;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;

use super::batch::{BatchRequest, Item};
use super::feed::{CatchUpRequest, WatchRequest};
use super::requests::WriteRequest;
use super::top::{ClusterTop, TopView};
use super::touch::{AtomicRequest, KeyRequest, Touch};
use super::transaction::TransactRequest;
use super::valid::Valid;
use crate::ring::access::Audited;
use crate::ring::layout::ClusterMap;
use crate::security::login::{Caller, Identity, Mode, Need, NoLogin, Target, Transport, identify};
use crate::telemetry::audit::{Audit, Event, Outcome};
use crate::telemetry::security::Unprotected;
use crate::types::error::{Cause, Failure};
use crate::types::hash;
use crate::types::ids::{KeyspaceId, RequestId};
use crate::types::time::{WallMs, WallRange};

/// How often the token of an open stream is compared with the clock. One long timer would miss a step of the clock.
const EXPIRY_TICK: Duration = Duration::from_millis(250);

/// Checks the logins and rights of one node's callers.
pub struct Guard {
    /// What the node demands.
    pub mode: Mode,
    /// The cluster map, which has the users.
    pub map: watch::Receiver<Arc<ClusterMap>>,
    /// The time on which the nodes agree, by which tokens expire.
    pub now: Box<dyn Fn() -> WallRange + Send + Sync>,
    /// Whether the map here may be older than a new token: the node starts, is cut off, or has heard of a newer map.
    pub may_be_behind: Box<dyn Fn() -> bool + Send + Sync>,
    /// The audit log.
    pub audit: Arc<Audit>,
}

/// A request that its caller may make.
#[derive(Debug)]
pub struct Permitted<R> {
    request: R,
    permit: Permit,
}

/// Says for which keyspaces a check holds.
#[derive(Debug, Clone, Copy)]
pub struct Permit {
    next_keyspace: KeyspaceId,
}

impl Permit {
    /// Whether this keyspace existed at the check. A later one may have the name of a dropped one, and belong to others.
    pub fn holds_for(self, keyspace: KeyspaceId) -> bool {
        keyspace < self.next_keyspace
    }
}

impl<R> Deref for Permitted<R> {
    type Target = R;
    fn deref(&self) -> &R {
        &self.request
    }
}

impl<R> Permitted<R> {
    /// For which keyspaces the check holds.
    pub fn permit(&self) -> Permit {
        self.permit
    }

    /// For the coordinator.
    pub fn into_parts(self) -> (R, Permit) {
        (self.request, self.permit)
    }
}

impl Permitted<WriteRequest> {
    /// A write to this keyspace that another node has forwarded. That node has checked the rights.
    pub fn by_peer(request: Valid<WriteRequest>, keyspace: KeyspaceId) -> Self {
        Permitted {
            request: request.0,
            permit: Permit { next_keyspace: KeyspaceId(keyspace.0.saturating_add(1)) },
        }
    }

    pub fn timeout_mut(&mut self) -> &mut Duration {
        &mut self.request.timeout
    }
}

impl Permitted<TransactRequest> {
    pub fn timeout_mut(&mut self) -> &mut Duration {
        &mut self.request.timeout
    }
}

/// The proof that a caller has the right `monitor`.
#[derive(Debug, Clone, Copy)]
pub struct AsMonitor(());

/// The proof that a caller may say that a keyspace was backed up.
pub struct AsBackup(KeyspaceId);

impl AsBackup {
    /// The caller may read all of it.
    pub fn keyspace(&self) -> KeyspaceId {
        self.0
    }
}

/// The proof that a caller may mirror the keyspace with this name.
pub struct AsMirror(String, Permit);

impl AsMirror {
    /// The name of the keyspace for which the rights were checked.
    pub fn keyspace(&self) -> &str {
        &self.0
    }

    /// See [`Permit::holds_for`].
    pub fn holds_for(&self, keyspace: KeyspaceId) -> bool {
        self.1.holds_for(keyspace)
    }
}

/// The proof that a caller may make one change.
pub struct AsAdmin {
    event: Event,
    audit: Arc<Audit>,
}

/// The proof that a caller is an administrator who has logged in.
pub struct AsUserAdmin(AsAdmin);

impl From<AsUserAdmin> for AsAdmin {
    fn from(proof: AsUserAdmin) -> AsAdmin {
        proof.0
    }
}

impl AsAdmin {
    /// An administrator may also see everything.
    pub fn as_monitor(&self) -> AsMonitor {
        AsMonitor(())
    }

    /// Begins the line of the audit log about the change.
    pub fn begin(self, keyspace: Option<&str>, detail: Option<String>) -> Entry {
        let event = Event { keyspace: keyspace.map(str::to_owned), detail, ..self.event };
        Entry(Some(Box::new((event, self.audit))))
    }
}

/// A line of the audit log that waits for its outcome, or nothing if the request is not audited. The line is also written if
/// the caller goes away, and the request is dropped.
#[derive(Default)]
#[must_use = "the audit log would say that the outcome is unknown"]
pub struct Entry(Option<Box<(Event, Arc<Audit>)>>);

impl Entry {
    /// Writes the lines for all keys of a request, and returns its result.
    pub fn finish_all<T>(entries: Vec<Entry>, result: Result<T, Failure>) -> Result<T, Failure> {
        for entry in entries {
            entry.finish(&result);
        }
        result
    }

    /// Writes the line.
    pub fn finish<T, E: Display>(mut self, result: &Result<T, E>) {
        if let Some((event, audit)) = self.0.take().as_deref() {
            audit.record(
                event,
                &result.as_ref().map_or_else(|error| Outcome::Failed(error.to_string()), |_| Outcome::Ok),
            );
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        if let Some((event, audit)) = self.0.as_deref() {
            audit.record(event, &Outcome::Unknown);
        }
    }
}

/// Gives each user request ids of its own. Otherwise one user could find out which ids another has used, or use them first.
fn own_id(user: &str, id: RequestId) -> RequestId {
    let hash = hash::Hasher::new().update(&id.0.to_be_bytes()).update(user.as_bytes()).finish();
    RequestId(u128::from_be_bytes(hash))
}

/// Tells the caller which of its keys a refusal is about. The audit log must not have it, because a key can be a secret.
fn naming_key(refusal: Failure, key: &[u8]) -> Failure {
    match refusal.cause {
        Cause::Denied(why) => Failure::early(Cause::Denied(format!("key \"{}\": {why}", key.escape_ascii()))),
        _ => refusal,
    }
}

fn event(who: impl Display, caller: &Caller, what: &'static str) -> Event {
    Event { who: who.to_string(), from: Some(caller.address), what, ..Event::default() }
}

impl Guard {
    /// The current cluster map.
    pub fn map(&self) -> Arc<ClusterMap> {
        self.map.borrow().clone()
    }

    /// Who a caller is by `map`, or why it is not logged in. Nothing is logged.
    pub fn identify<'a>(&self, map: &'a ClusterMap, caller: &Caller) -> Result<Identity<'a>, NoLogin> {
        identify(&map.access, self.mode, caller, || (self.now)().believed)
    }

    /// Who the caller of a request is by `map`.
    pub fn login<'a>(&self, map: &'a ClusterMap, caller: &Caller) -> Result<Identity<'a>, Failure> {
        let who = self.identify(map, caller).map_err(|why| self.refuse_login(caller, &why))?;
        if self.mode == Mode::Optional && caller.transport == Transport::Plain {
            Unprotected::RequestWithoutTls.count();
        }
        if self.mode == Mode::Optional && who == Identity::Anonymous {
            Unprotected::RequestWithoutLogin.count();
        }
        Ok(who)
    }

    /// Finishes when the login of an open stream is no longer valid, with the error that ends the stream.
    pub async fn lapse(&self, caller: &Caller) -> Failure {
        let mut maps = self.map.clone();
        loop {
            let map = maps.borrow_and_update().clone();
            let expires = match self.identify(&map, caller) {
                Ok(Identity::User { token, .. }) => token.is_some_and(|token| token.expires.is_some()),
                Ok(Identity::Anonymous | Identity::KeyHolder(_)) => return std::future::pending().await,
                Err(why) => return self.refuse_login(caller, &why),
            };
            tokio::select! {
                biased;
                changed = maps.changed() => if changed.is_err() { return std::future::pending().await },
                () = tokio::time::sleep(EXPIRY_TICK), if expires => {}
            }
        }
    }

    fn check(
        &self,
        map: &ClusterMap,
        caller: &Caller,
        who: Identity<'_>,
        request: &mut impl KeyRequest,
    ) -> Result<Entry, Failure> {
        if who == Identity::Anonymous && map.access.audited.is_empty() {
            return Ok(Entry::default());
        }
        if request.needs_scripts() {
            self.scripts(caller)?;
        }
        let Touch { verb, is_write, is_read, keyspace, partition_key, sort_key } = request.touch();
        let target = Target { keyspace: map.keyspace(keyspace).map(|known| known.id), partition_key };
        let event = || Event { keyspace: Some(keyspace.to_owned()), ..event(who, caller, verb) };
        let needs = [
            is_write.then_some((Need::Write(target), "write")),
            is_read.then_some((Need::Read(target), "read")),
        ];
        if let Some((_, right)) =
            needs.into_iter().flatten().find(|(need, _)| !who.may(*need) && !request.is_on_scripts())
        {
            let keys = if partition_key.is_empty() { "all keys" } else { "this key" };
            return Err(self.deny(
                caller,
                event(),
                &format!("`{right}` for {keys} of keyspace {keyspace:?}"),
            ));
        }
        let is_audited = match target.keyspace.map_or(Audited::Off, |id| map.access.audited(id)) {
            Audited::Off => false,
            Audited::Writes => is_write,
            Audited::All => true,
        };
        let text = |bytes: &[u8]| (!bytes.is_empty()).then(|| bytes.escape_ascii().to_string());
        let line = || {
            Box::new((
                Event { key: text(partition_key), sort: text(sort_key), ..event() },
                self.audit.clone(),
            ))
        };
        let entry = Entry(is_audited.then(line));
        if let (Identity::User { name, .. }, Some(id)) = (who, request.request_id()) {
            *id = own_id(name, *id);
        }
        Ok(entry)
    }

    /// Checks one request for keys, or one page of a scan.
    pub fn permit<R: KeyRequest>(
        &self,
        caller: &Caller,
        request: Valid<R>,
    ) -> Result<(Permitted<R>, Entry), Failure> {
        let (map, mut request) = (self.map(), request.0);
        let entry = self.check(&map, caller, self.login(&map, caller)?, &mut request)?;
        Ok((Permitted { request, permit: Permit { next_keyspace: map.next_keyspace } }, entry))
    }

    /// Checks the request of an open stream by the current map. Only a refusal goes to the audit log.
    pub fn permit_again<R: KeyRequest>(&self, caller: &Caller, request: Valid<R>) -> Result<(), Failure> {
        self.permit(caller, request).map(|(_, mut entry)| entry.0 = None)
    }

    /// A confirmed backup silences an alarm, so a right to read is not enough.
    pub fn backup(&self, caller: &Caller, keyspace: &str, id: KeyspaceId) -> Result<AsBackup, Failure> {
        self.monitor(caller, "confirm backup")?;
        let known = self.map().keyspace(keyspace).map(|known| known.id);
        let need = Need::Read(Target { keyspace: known, partition_key: &[] });
        self.require(
            caller,
            "confirm backup",
            need,
            &format!("`read` for all keys of keyspace {keyspace:?}"),
        )?;
        known
            .filter(|known| *known == id)
            .map(AsBackup)
            .ok_or_else(|| self.unless_behind(Failure::early(Cause::UnknownKeyspace(keyspace.into()))))
    }

    /// A backup that catches up reads like a watch of each keyspace. It delays only the transactions on those
    /// keyspaces. There is an entry for each keyspace whose values it reads. Keyspaces that were dropped are taken
    /// out of the request.
    pub fn permit_catch_up(
        &self,
        caller: &Caller,
        request: Valid<CatchUpRequest>,
    ) -> Result<(Permitted<CatchUpRequest>, Vec<Entry>), Failure> {
        let map = self.map();
        let who = self.identify(&map, caller).map_err(|why| self.refuse_login(caller, &why))?;
        let mut request = request.0;
        request.keyspaces.retain(|id| !map.is_gone_for_clients(*id));
        if request.keyspaces.is_empty() {
            // Otherwise a user without any right could use up the nodes' room for notes.
            self.monitor(caller, "catch up")?;
        }
        let mut entries = Vec::new();
        for id in &request.keyspaces {
            let unknown =
                || Failure::early(Cause::NotServing(format!("without a keyspace that has the id {id}")));
            let watch = WatchRequest {
                keyspace: map.keyspace_by_id(*id).ok_or_else(unknown)?.name.clone(),
                partition_key: None,
                from_start: false,
                cursor: Bytes::new(),
                whole: true,
                scan_only: false,
                hashed: false,
            };
            // The validation refuses the names of internal keyspaces.
            let mut watch = watch.validate()?.0;
            let mut entry = match self.check(&map, caller, who, &mut watch) {
                Ok(entry) => entry,
                Err(refusal) => return Entry::finish_all(entries, Err(refusal)),
            };
            if request.read.iter().all(|one| one.keyspace != *id) {
                entry.0 = None;
            }
            entries.push(entry);
        }
        Ok((Permitted { request, permit: Permit { next_keyspace: map.next_keyspace } }, entries))
    }

    /// A mirror's marks allow tombstones to be purged and clear the lag alert, so it needs `monitor` besides `read` and `write`.
    pub fn mirror(&self, caller: &Caller, keyspace: String) -> Result<AsMirror, Failure> {
        self.monitor(caller, "mirror")?;
        let map = self.map();
        let all = Target { keyspace: map.keyspace(&keyspace).map(|known| known.id), partition_key: &[] };
        for (need, right) in [(Need::Read(all), "read"), (Need::Write(all), "write")] {
            self.require(
                caller,
                "mirror",
                need,
                &format!("`{right}` for all keys of keyspace {keyspace:?}"),
            )?;
        }
        Ok(AsMirror(keyspace, Permit { next_keyspace: map.next_keyspace }))
    }

    /// Checks a call that shows the settings of a keyspace in `map`, and returns its id.
    pub fn know(
        &self,
        map: &ClusterMap,
        caller: &Caller,
        what: &'static str,
        keyspace: &str,
    ) -> Result<KeyspaceId, Failure> {
        let known = map.keyspace(keyspace).map(|known| known.id);
        self.require(
            caller,
            what,
            known.map_or(Need::Monitor, Need::Know),
            &format!("`read` or `write` for keyspace {keyspace:?}"),
        )?;
        known.ok_or_else(|| Failure::early(Cause::UnknownKeyspace(keyspace.into())))
    }

    /// Checks that a caller may learn the schema of a table, or that `map` has no such table. A right on all keyspaces allows both.
    pub fn know_table(
        &self,
        map: &ClusterMap,
        caller: &Caller,
        what: &'static str,
        name: &str,
    ) -> Result<(), Failure> {
        let who = self.identify(map, caller).map_err(|why| self.refuse_login(caller, &why))?;
        if who.may(Need::Know(map.keyspace(name).map_or(map.next_keyspace, |known| known.id))) {
            return Ok(());
        }
        let event = Event { keyspace: Some(name.to_owned()), ..event(who, caller, what) };
        Err(self.deny(caller, event, &format!("`read` or `write` for keyspace {name:?}")))
    }

    /// Checks each item of a batch, and replaces those that are not allowed by their refusal. There is an entry for each item.
    pub fn permit_batch(
        &self,
        caller: &Caller,
        request: Valid<BatchRequest>,
    ) -> Result<(Permitted<BatchRequest>, Vec<Entry>), Failure> {
        let (map, mut request) = (self.map(), request.0);
        let who = self.login(&map, caller)?;
        let check = |item: &mut Result<Item, Failure>| {
            let checked = match item {
                Ok(Item::Write(request)) => self.check(&map, caller, who, request),
                Ok(Item::Get(request)) => self.check(&map, caller, who, request),
                Err(_) => Ok(Entry::default()),
            };
            checked.map_err(|refusal| *item = Err(refusal)).unwrap_or_default()
        };
        let entries = request.items.iter_mut().map(check).collect();
        Ok((Permitted { request, permit: Permit { next_keyspace: map.next_keyspace } }, entries))
    }

    /// Checks all keys of a transaction. There is an entry for each.
    pub fn permit_all<R: AtomicRequest>(
        &self,
        caller: &Caller,
        request: Valid<R>,
    ) -> Result<(Permitted<R>, Vec<Entry>), Failure> {
        let map = self.map();
        let mut request = request.0;
        let who = self.login(&map, caller)?;
        let mut entries = Vec::new();
        for part in request.parts() {
            match self.check(&map, caller, who, part) {
                Ok(entry) => entries.push(entry),
                Err(refusal) => {
                    let logged = Entry::finish_all(entries, Err(refusal));
                    return logged.map_err(|refusal| naming_key(refusal, part.touch().partition_key));
                }
            }
        }
        if let (Identity::User { name, .. }, Some(id)) = (who, request.request_id()) {
            *id = own_id(name, *id);
        }
        Ok((Permitted { request, permit: Permit { next_keyspace: map.next_keyspace } }, entries))
    }

    /// Whether the caller has the right `monitor`. A refusal is neither logged nor counted here, so the call must
    /// still pass its usual permission check.
    pub fn may_monitor(&self, caller: &Caller) -> bool {
        self.identify(&self.map(), caller).is_ok_and(|who| who.may(Need::Monitor))
    }

    /// Returns `None` for a caller who has logged in but lacks the right `monitor`, and gets only what routing needs.
    pub fn monitor_or_client(&self, caller: &Caller) -> Result<Option<AsMonitor>, Failure> {
        Ok(self.login(&self.map(), caller)?.may(Need::Monitor).then_some(AsMonitor(())))
    }

    fn require(
        &self,
        caller: &Caller,
        what: &'static str,
        need: Need<'_>,
        right: &str,
    ) -> Result<AsAdmin, Failure> {
        let map = self.map();
        let who = self.login(&map, caller)?;
        let event = event(who, caller, what);
        if who.may(need) {
            return Ok(AsAdmin { event, audit: self.audit.clone() });
        }
        if who != Identity::Anonymous {
            return Err(self.deny(caller, event, right));
        }
        let why = match self.mode {
            Mode::Off => {
                "users need a cluster key, and this node has no security.key_file: see docs/security.md"
            }
            Mode::Optional | Mode::Required => {
                "managing users always needs a login: give the cluster key (--key-file)"
            }
        };
        self.audit.refuse(caller.address, event, why.into());
        Err(Failure::early(Cause::NoLogin(why.into())))
    }

    /// Checks a call that shows the state of the cluster. `what` names the call in the audit log.
    pub fn monitor(&self, caller: &Caller, what: &'static str) -> Result<AsMonitor, Failure> {
        self.require(caller, what, Need::Monitor, "`monitor`").map(|_| AsMonitor(()))
    }

    /// Checks a call that loads or runs a Lua script. The rights for the script's key are checked with its request.
    pub fn scripts(&self, caller: &Caller) -> Result<(), Failure> {
        self.require(caller, "script", Need::Scripts, "`scripts`").map(drop)
    }

    /// Checks a call that deletes all keys of a keyspace, before it has deleted the first.
    pub fn flush(&self, caller: &Caller, keyspace: &str) -> Result<(), Failure> {
        let all =
            Target { keyspace: self.map().keyspace(keyspace).map(|known| known.id), partition_key: &[] };
        self.require(
            caller,
            "flushdb",
            Need::Write(all),
            &format!("`write` for all keys of keyspace {keyspace:?}"),
        )
        .map(drop)
    }

    /// Checks the right `monitor`, and hides each key that the caller may not read. A hidden key is not logged as a refusal.
    pub fn show_top(&self, caller: &Caller, top: &ClusterTop) -> Result<TopView, Failure> {
        let map = self.map();
        let who = self.identify(&map, caller).map_err(|why| self.refuse_login(caller, &why))?;
        if !who.may(Need::Monitor) {
            return Err(self.deny(caller, event(who, caller, "top"), "`monitor`"));
        }
        let mut view = top.0.clone();
        view.hide_keys(|key| {
            who.may(Need::Read(Target { keyspace: Some(key.keyspace), partition_key: &key.partition_key }))
        });
        Ok(view)
    }

    /// Checks a call that changes keyspaces or nodes, or begins work.
    pub fn admin(&self, caller: &Caller, what: &'static str) -> Result<AsAdmin, Failure> {
        self.require(caller, what, Need::Admin, "`admin`")
    }

    /// Checks a call that shows or changes users.
    pub fn user_admin(&self, caller: &Caller, what: &'static str) -> Result<AsUserAdmin, Failure> {
        self.require(caller, what, Need::ManageUsers, "`admin`").map(AsUserAdmin)
    }
}

/// For tests, also those of other crates.
impl Guard {
    /// A guard that knows the users of `map`, whose clock stands still, and that logs nothing.
    pub fn of(mode: Mode, map: watch::Receiver<Arc<ClusterMap>>) -> Guard {
        Guard {
            mode,
            map,
            now: Box::new(|| WallRange::exact(WallMs(0))),
            may_be_behind: Box::new(|| false),
            audit: Arc::default(),
        }
    }

    /// The guard of a node without a key.
    pub fn open() -> Guard {
        Guard::of(Mode::Off, watch::channel(Arc::new(crate::ring::samples::map(1))).1)
    }
}
