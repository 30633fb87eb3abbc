//! `backup restore`: chooses the backup, and fills its keyspaces. Nothing is changed until all files and all keyspaces are checked.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::allowed::Allowed;
use super::cluster::Cluster;
use super::destination::{Destination, State};
use super::fill::Source;
use super::store_args::StoreArgs;
use super::terminal::Terminal;
use super::times::{now, parse_moment, show_span};
use super::users;
use crate::backup::catalog::{Catalog, Selection, some_names, suggest_earlier};
use crate::backup::cut::Cut;
use crate::backup::error::{BackupError, BackupErrorKind};
use crate::backup::hold::Hold;
use crate::backup::manifest::Saved;
use crate::backup::names::ManifestName;
use crate::backup::store::Store;
use crate::backup::sums::Sums;
use crate::cli::columns::{count, table};
use crate::cli::global::Global;
use crate::cli::output::{self, CliError, CliResult, Exit, note};
use crate::cli::progress::thousands;
use crate::cli::request::millis;
use crate::proto::KeyspaceInfo;
use crate::ring::layout::DEFAULT_KEYSPACE;
use crate::text::date::check_past;
use crate::types::policy::check_long_name;
use crate::types::time::WallMs;

/// Restore keyspaces; exits 4 if that would overwrite data.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral backup restore s3://bucket/quoral --users
  quoral backup restore /backups/quoral --at 2026-03-01T14:05:00Z
  quoral backup restore /backups/quoral --keyspace carts --as old --at 10m
  quoral backup restore /backups/quoral --keyspace default --replace-default

It creates the keyspaces, and can fill a `default` that is empty. Each is closed
to clients until it is complete. If the command is stopped, the same command
resumes it.")]
pub struct RestoreArgs {
    #[command(flatten)]
    pub(super) store: StoreArgs,
    /// Restore one keyspace under this name.
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// Restore the state of this time. [default: the newest backup]
    ///
    /// A time such as 2026-03-01T14:05:00Z, a Unix time, or how long ago, such as 1h30m. A keyspace without a
    /// history gets the last backup that had ended by then.
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    at: Option<WallMs>,
    /// Also restore users and their rights, without tokens.
    #[arg(long)]
    users: bool,
    /// Restore only users and rights, after the keys have been restored.
    #[arg(long)]
    users_only: bool,
    /// Permanently delete all keys of `default`, once the backup is checked.
    #[arg(long)]
    replace_default: bool,
    /// Restore DynamoDB tables with their TTL disabled, so that they keep their expired items.
    #[arg(long)]
    disable_table_ttl: bool,
    #[command(flatten)]
    allowed: Allowed,
}

impl RestoreArgs {
    pub(super) async fn run(self, global: &Global, store: &Store) -> CliResult {
        let new_name = self.new_name.as_deref();
        new_name.map_or(Ok(()), |name| check_long_name("--as", name))?;
        let cluster = Cluster::of(global).await?;
        let restore = Restore {
            cluster: &cluster,
            store,
            only: global.keyspace.as_deref(),
            new_name,
            at: self.at,
            with_users: self.users || self.users_only,
            with_data: !self.users_only,
            replaces_default: self.replace_default,
            disables_table_ttl: self.disable_table_ttl,
            allowed: self.allowed,
        };
        let report = restore.run().await.map_err(|mut error| {
            if self.users && error.exit == Exit::Conflict {
                error.message += ". If only the users are missing, add --users-only";
            }
            error
        })?;
        report.print(global)?;
        if let Some(names) = report.names(|to| to.saved.changes.is_some()) {
            note(format!(
                "restore: the history of {names} is not restored, nor a table's stream or recovery; \
                 `quoral keyspace update NAME --history` begins a new one"
            ));
        }
        if report.users > 0 {
            note("restore: tokens are not restored; `quoral user token add NAME` makes one");
        }
        if report.is_other_cluster && global.keyspace.is_none() {
            note(
                "restore: if this cluster replaces the one that was saved, run `quoral backup create` once with --new-cluster",
            );
        }
        Ok(Exit::Done)
    }
}

pub struct Restore<'a> {
    pub cluster: &'a Cluster,
    pub store: &'a Store,
    pub only: Option<&'a str>,
    pub new_name: Option<&'a str>,
    pub at: Option<WallMs>,
    pub with_users: bool,
    pub with_data: bool,
    pub replaces_default: bool,
    pub disables_table_ttl: bool,
    pub allowed: Allowed,
}

pub struct Report {
    manifest: ManifestName,
    at: Option<WallMs>,
    keyspaces: Vec<(Destination, Sums)>,
    users: u64,
    is_other_cluster: bool,
    began: WallMs,
    took_ms: u64,
}

/// The hold of a restore, with the name of that restore in the cluster map.
struct RestoreHold {
    hold: Hold,
    restoring: String,
}

impl RestoreHold {
    /// The hold stays if a keyspace may still be closed for the restore.
    async fn end(self, cluster: &Cluster, is_complete: bool) {
        let is_ours = |info: &KeyspaceInfo| info.restoring.starts_with(&self.restoring);
        if is_complete || cluster.keyspaces().await.is_ok_and(|all| !all.iter().any(is_ours)) {
            self.hold.release().await;
        }
    }
}

/// `exact` is the time to which any keyspace of the restore is restored from saved changes.
fn stopped(destination: &Destination, exact: Option<WallMs>, error: CliError) -> CliError {
    let name = &destination.name;
    let how = if exact.is_some() { " without --at" } else { "" };
    let message =
        format!("the restore of {name:?} is not complete: {error}. The same command{how} resumes from here");
    CliError { message, ..error }
}

/// Like `stopped`, but only while the keyspace is still closed for this restore, or if that can't be told.
async fn unfinished(
    cluster: &Cluster,
    destination: &Destination,
    exact: Option<WallMs>,
    error: CliError,
) -> CliError {
    let Destination { name, state, .. } = destination;
    if *state == State::Finished
        || matches!(error.exit, Exit::Unavailable | Exit::Unknown)
        || !matches!(destination.closed_id(cluster).await, Ok(None))
    {
        return stopped(destination, exact, error);
    }
    let message = format!(
        "{name:?} is no longer closed for this restore: another command has finished the restore, or has opened, dropped or \
         replaced the keyspace"
    );
    CliError { message, ..error }
}

impl Restore<'_> {
    pub async fn run(&self) -> Result<Report, CliError> {
        let mut hold = None;
        let report = self.run_with(&mut hold).await;
        if let Some(hold) = hold {
            hold.end(self.cluster, report.is_ok() && self.with_data).await;
        }
        report
    }

    async fn run_with(&self, hold: &mut Option<RestoreHold>) -> Result<Report, CliError> {
        let Restore { cluster, store, .. } = *self;
        let clock = Instant::now();
        let began = now();
        let existing = cluster.keyspaces().await?;
        let (catalog, at) = self.catalog(&existing).await?;
        let selected = catalog.select(self.only, at, &Terminal).await;
        let unsaved = self.at.map_or_else(Vec::new, |at| self.warn_of_time(at, &existing, &selected));
        let (manifest, selection) = selected?;
        let exact = if selection.exact.is_empty() { None } else { at };
        let restoring = match exact {
            Some(at) => format!("{}-{:x}", self.name(manifest), at.0),
            None => self.name(manifest),
        };
        // A restore that was stopped has passed these checks, or the user has allowed its flaws.
        if self.with_data && !existing.iter().any(|info| info.restoring.starts_with(&restoring)) {
            self.allowed.check(&catalog, &selection, self.only, self.at, &unsaved).await?;
        }
        let owner = format!("{restoring} {}", cluster.id);
        let taken =
            Hold::take_for_restore(store, &owner, cluster.clock(), manifest, &selection, &Terminal).await?;
        *hold = taken.map(|hold| RestoreHold { hold, restoring: restoring.clone() });
        self.warn_of_lacks(&selection);
        let is_other_cluster = selection.cluster.as_ref() != Some(&cluster.id);
        if self.with_users {
            if selection.users.is_none() {
                let problem = "has no users, because it was made without a login with the right `admin`. Leave \
                               --users out, or choose a backup that has them with --at";
                return Err(store.error(&manifest.path(), problem).into());
            }
            users::check(cluster).await?;
        }
        let saved: Vec<Saved> = selection.keyspaces.values().map(|(_, saved)| saved.clone()).collect();
        self.check_options(&saved)?;
        let mut work = Vec::new();
        if self.with_data {
            let destinations = self.destinations(&restoring, &selection, exact, &existing).await?;
            let cuts = match exact {
                Some(at) => Cut::all(store, &selection, at, &Terminal).await.map_err(suggest_earlier)?,
                None => BTreeMap::new(),
            };
            work = self.check(destinations, cuts).await?;
        }
        for (destination, source) in &work {
            destination.close(cluster, source).await.map_err(|error| match error.exit {
                Exit::Unavailable | Exit::Unknown => stopped(destination, exact, error),
                _ => error,
            })?;
        }
        // Rights need their keyspaces. They come before the data, so that nothing is left to do when the last keyspace is open.
        let mut names: BTreeMap<&str, &str> =
            saved.iter().map(|saved| (saved.name.as_str(), self.name_of(saved))).collect();
        names.retain(|_, name| match self.with_data {
            true => work.iter().any(|(to, _)| to.name == *name),
            false => existing.iter().any(|info| info.name == *name),
        });
        let saved_users = selection.users.unwrap_or_default();
        let mut users = 0;
        if self.with_users {
            // The repair of one keyspace must not bring back an administrator who was removed.
            users = users::restore(cluster, &saved_users, &names, is_other_cluster || self.only.is_none())
                .await?;
        } else if !is_other_cluster {
            users::note_unrestored(&saved_users, &names);
        }
        let mut keyspaces = Vec::new();
        for (destination, source) in work {
            match self.finish(&destination, &source).await {
                Ok(sums) => keyspaces.push((destination, sums)),
                Err(error) => return Err(unfinished(cluster, &destination, exact, error).await),
            }
        }

        Ok(Report {
            manifest,
            at,
            keyspaces,
            users,
            is_other_cluster,
            began,
            took_ms: millis(clock.elapsed()),
        })
    }

    fn warn_of_lacks(&self, selection: &Selection) {
        if let Some(lack) = selection.lack().filter(|_| self.new_name.is_none()) {
            note(format!("restore: {lack}"));
        }
        if self.with_data && !selection.unlisted.is_empty() {
            note(format!(
                "restore: warning: the newest backup does not know of {}, so that data comes from an earlier one, \
                 and may have a part of a transaction",
                some_names(&selection.unlisted)
            ));
        }
        let unknown = selection.unchanged(|saved| saved.is_whole().is_none());
        let unknown = (!unknown.is_empty())
            .then(|| format!("the backup of {} is not known to be whole", some_names(&unknown)));
        if let Some(split) = selection.split().or(unknown).filter(|_| self.with_data) {
            note(format!("restore: warning: {split}, so the data may have a part of a transaction"));
        }
    }

    /// Warns if `at` has not come yet, or if the cluster's histories have that time and the backups don't. Returns
    /// the keyspaces of those histories.
    fn warn_of_time(
        &self,
        at: WallMs,
        existing: &[KeyspaceInfo],
        selected: &Result<(ManifestName, Selection), BackupError>,
    ) -> Vec<String> {
        if let Err(problem) = check_past(at, now()) {
            note(format!("restore: warning: --at {problem}"));
            return Vec::new();
        }
        let is_uncovered = |name: &String| match selected {
            // The time of a backup means that backup.
            Ok((manifest, selection)) => {
                manifest.ended != at
                    && selection.cluster.as_ref() == Some(&self.cluster.id)
                    && !selection.exact.contains_key(name)
            }
            Err(error) => error.kind == BackupErrorKind::NoBackup,
        };
        let is_chosen = |name: &String| match selected {
            // A restore with `--as` has exactly one keyspace. Without `--keyspace`, only the backup knows its name.
            Ok((_, selection)) if self.new_name.is_some() => selection.keyspaces.contains_key(name),
            _ => self.only.is_none_or(|only| only == name),
        };
        let is_meant = |info: &&KeyspaceInfo| {
            let earliest = info.history.as_ref().and_then(|history| history.earliest_ms);
            earliest.is_some_and(|earliest| earliest <= at.0) && is_chosen(&info.name)
        };
        let names = Vec::from_iter(
            existing.iter().filter(is_meant).map(|info| info.name.clone()).filter(is_uncovered),
        );
        if self.with_data && !names.is_empty() {
            note(format!(
                "restore: warning: these backups lack the changes of {} up to {}, but the cluster still has them. To get that \
                 state, run `quoral backup create` first, or use `quoral history restore`",
                some_names(&names),
                at.utc()
            ));
        }
        names
    }

    /// The name of this restore in the cluster map. Only the same command with the same backup has the same name. A restore to a
    /// moment between backups appends that time.
    fn name(&self, manifest: ManifestName) -> String {
        let ttl = if self.disables_table_ttl { "/no-ttl" } else { "" };
        let options = format!("{}/{}{ttl}", self.only.unwrap_or_default(), self.new_name.unwrap_or_default());
        format!("{:032x}-{:08x}", manifest.hash, crc32fast::hash(options.as_bytes()))
    }

    /// Leaves out the backups that were made since this restore was stopped, because two backups must not be merged. Also returns
    /// the time to restore, which is that of the stopped restore if the command has none.
    async fn catalog(&self, existing: &[KeyspaceInfo]) -> Result<(Catalog, Option<WallMs>), CliError> {
        let mut catalog = Catalog::list(self.store).await?;
        let begun = |(newer, manifest): (usize, &ManifestName)| {
            let name = self.name(*manifest);
            let rest = existing.iter().find_map(|info| info.restoring.strip_prefix(&name))?;
            let at = rest.split('-').nth(1).and_then(|ms| u64::from_str_radix(ms, 16).ok());
            Some((newer, at.map(WallMs)))
        };
        if self.at.is_none()
            && let Some((newer, at)) = catalog.names.iter().enumerate().find_map(begun)
        {
            note(match at {
                Some(at) => format!("restore: going on with the state of {}", at.utc()),
                None => format!("restore: going on with the backup of {}", catalog.names[newer].ended.utc()),
            });
            catalog.names.drain(..newer);
            return Ok((catalog, at));
        }
        Ok((catalog, self.at))
    }

    /// The name that a keyspace of the backup gets.
    fn name_of<'a>(&'a self, saved: &'a Saved) -> &'a str {
        self.new_name.unwrap_or(&saved.name)
    }

    fn check_options(&self, all: &[Saved]) -> Result<(), CliError> {
        if self.new_name.is_some() && all.len() > 1 {
            let names: Vec<&str> = all.iter().map(|saved| saved.name.as_str()).collect();
            return Err(CliError::usage(format!(
                "--as: needs --keyspace, because the backup has several: {}",
                names.join(", ")
            )));
        }
        if self.replaces_default && all.iter().all(|saved| self.name_of(saved) != DEFAULT_KEYSPACE) {
            return Err(CliError::usage(
                "--replace-default: this restore does not fill `default`; drop other keyspaces first",
            ));
        }
        Ok(())
    }

    async fn destinations(
        &self,
        restoring: &str,
        selection: &Selection,
        exact: Option<WallMs>,
        existing: &[KeyspaceInfo],
    ) -> Result<Vec<Destination>, CliError> {
        let mut all: Vec<Saved> = selection.keyspaces.values().map(|(_, saved)| saved.clone()).collect();
        // `default` comes first, because its second check can still refuse the restore.
        all.sort_by_key(|saved| saved.name != DEFAULT_KEYSPACE);
        let members = self.cluster.members().await?;
        let mut destinations: Vec<Destination> = Vec::new();
        for saved in all.into_iter().rev() {
            let name = self.name_of(&saved).to_owned();
            let found = existing.iter().find(|info| info.name == name);
            let mut next = Destination {
                settings: saved.settings.clone(),
                exact: if selection.exact.contains_key(&saved.name) { exact } else { None },
                saved,
                name,
                restoring: restoring.into(),
                existing: found.cloned(),
                state: State::Missing,
            };
            if self.disables_table_ttl
                && let Some(table) = &mut next.settings.table
            {
                table.ttl_attribute = None;
            }
            let is_before_a_closed_one = destinations.iter().any(|later| later.state == State::Begun);
            next.fit(members, is_before_a_closed_one, self.replaces_default)?;
            self.cluster.check_fillable(&next.name, &next.settings).await?;
            if let Some(info) = found {
                self.cluster.check_readable(info).await?;
            }
            destinations.insert(0, next);
        }
        Ok(destinations)
    }

    async fn check(
        &self,
        destinations: Vec<Destination>,
        mut cuts: BTreeMap<String, Cut>,
    ) -> Result<Vec<(Destination, Source)>, CliError> {
        let has_others = destinations.len() > 1;
        let mut work = Vec::new();
        for destination in destinations {
            let cut = cuts.remove(&destination.saved.name);
            let source =
                Source::verify(self.store, &destination.saved, cut).await.map_err(suggest_earlier)?;
            if let Err(error) = destination.check_usable(self.cluster, &source).await {
                destination.give_back(self.cluster).await?;
                let has_nothing_to_fill = destination.state == State::Default
                    && destination.saved.chains().all(|(_, tip)| tip.segment.is_none());
                if error.exit != Exit::Conflict || !has_nothing_to_fill || !has_others {
                    return Err(error);
                }
                note(format!(
                    "restore: {} stays as it is: it has data or other sites, and its backup has no data",
                    destination.name
                ));
                continue;
            }
            let is_kept = matches!(destination.state, State::Default | State::Begun);
            self.cluster.check_declarable(&destination.name, is_kept, &destination.settings.indexes).await?;
            work.push((destination, source));
        }
        Ok(work)
    }

    async fn finish(&self, destination: &Destination, source: &Source) -> Result<Sums, CliError> {
        let Destination { name, restoring, state, .. } = destination;
        if *state == State::Finished {
            let (sums, is_equal) = source.compare(self.cluster, name).await?;
            let how = if is_equal {
                "is equal to the backup"
            } else {
                "differs from the backup: clients have written to it, or it was opened by hand"
            };
            note(format!("restore: {name} is open already, and stays as it is. It {how}"));
            return Ok(sums);
        }
        // The imports then write the entries, so that no build has to read the records again.
        self.cluster.declare(name, &destination.settings.indexes).await?;
        let filled = destination.closed_id(self.cluster).await?;
        let sums = source.fill(self.cluster, name, restoring, *state == State::Begun).await?;
        destination.open(self.cluster, filled).await.map(|()| sums)
    }
}

impl Report {
    fn names(&self, is_meant: impl Fn(&Destination) -> bool) -> Option<String> {
        let meant = self.keyspaces.iter().map(|(to, _)| to).filter(|to| is_meant(to));
        let names: Vec<String> = meant.map(|to| to.name.clone()).collect();
        (!names.is_empty()).then(|| some_names(&names))
    }

    /// `None` if no keyspace was restored from saved changes.
    fn exact_within_ms(&self) -> Option<u64> {
        let exact = self.keyspaces.iter().filter(|(to, _)| to.exact.is_some());
        let bounds: Option<Vec<_>> = exact.map(|(to, _)| to.saved.changes.as_ref()?.exact_within()).collect();
        bounds?.into_iter().max().map(millis)
    }

    /// Says which keyspaces have the state of `--at` itself. A restore without any history has nothing to explain.
    fn print_moments(&self) -> Result<(), CliError> {
        let Some(at) = self.at.map(WallMs::utc) else { return Ok(()) };
        if let Some(names) = self.names(|to| to.exact.is_some()) {
            output::print_line(format!("Restored to exactly {at}, from saved changes: {names}."))?;
        }
        if let Some(ms) = self.exact_within_ms() {
            output::print_line(format!("That time is exact within {ms} ms."))?;
        }
        if self.keyspaces.iter().any(|(to, _)| to.saved.changes.is_some())
            && let Some(names) = self.names(|to| to.exact.is_none())
        {
            output::print_line(format!("Restored from the last backup that had ended by {at}: {names}."))?;
        }
        Ok(())
    }

    pub fn print(&self, global: &Global) -> Result<(), CliError> {
        let age_ms =
            self.keyspaces.iter().map(|(to, _)| self.began.0.saturating_sub(to.mark().0)).max().unwrap_or(0);
        if global.json() {
            let one = |(to, Sums { keys, expired, .. }): &(Destination, Sums)| {
                json!({
                    "name": to.name,
                    "from": to.saved.name,
                    "keys": keys,
                    "expired": expired,
                    "n": to.settings.n,
                    "mark_ms": to.mark(),
                    "exact": to.exact.is_some(),
                })
            };
            return output::print_json(&json!({
                "manifest": self.manifest.path(),
                "keyspaces": self.keyspaces.iter().map(one).collect::<Value>(),
                "users": self.users,
                "age_ms": age_ms,
                "exact_within_ms": self.exact_within_ms(),
                "took_ms": self.took_ms,
            }));
        }
        let users = format!("{} restored.", count(self.users, "user is", "users are"));
        if self.keyspaces.is_empty() {
            return output::print_line(users);
        }
        let rows: Vec<_> = self
            .keyspaces
            .iter()
            .map(|(to, sums)| vec![to.name.clone(), thousands(sums.keys), to.mark().utc()])
            .collect();
        output::print(table(&["KEYSPACE", "KEYS", "HAS ALL WRITES BEFORE"], &rows))?;
        self.print_moments()?;
        for (to, sums) in self.keyspaces.iter().filter(|(_, sums)| sums.expired > 0) {
            let values = count(sums.expired, "value has expired, and is", "values have expired, and are");
            output::print_line(format!("In {}, {values} left out.", to.name))?;
        }
        if self.users > 0 {
            output::print_line(users)?;
        }
        output::print_line(format!(
            "The data is {} old. The restore and its check took {}.",
            show_span(age_ms),
            show_span(self.took_ms)
        ))
    }
}
