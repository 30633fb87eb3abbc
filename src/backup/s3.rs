//! Keeps the files of backups on S3, or on a compatible server.
//!
//! Requests are repeated here and not by `object_store`, which takes some passing answers for final. Each can be repeated, because
//! files never change. The kind `ResourceBusy` of an error says that a later attempt may succeed, `NotFound` that a file is missing,
//! and `StorageFull` that the server has no room.
//!
//! A request is repeated for a minute, or for only 15 seconds if the server has not answered at all since the command began. An incomplete
//! listing is an error.

mod transport;

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore as _, ObjectStoreExt as _, PutPayload, RetryConfig};
use parking_lot::Mutex;
use reqwest::Url;
use tokio::time::{Instant, sleep};

use self::transport::{Cause, Connector, Fault};
use super::folder::{Listing, check_size};

/// A request is repeated for this long after its first failure, which is enough for the restart of a server.
const PATIENCE: Duration = Duration::from_secs(60);
/// Until the server has answered, the address may be wrong, and a person may be waiting.
const PATIENCE_AT_FIRST: Duration = Duration::from_secs(15);
/// The pauses between the attempts double from the first to the longest.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// A usual file needs this long at about 300 kbit/s. `AWS_TIMEOUT` replaces it.
const REQUEST_WITHIN: &str = "120s";
/// S3 deletes at most so many files in one request.
const DELETES_MAX: usize = 1_000;

#[derive(Clone)]
pub struct Bucket {
    link: Arc<Mutex<Link>>,
    prefix: Path,
}

/// What the requests to a bucket share.
struct Link {
    settings: AmazonS3Builder,
    client: AmazonS3,
    has_worked: bool,
    /// It is zero after a request has used it up, until one succeeds. Otherwise each keyspace would wait anew.
    patience: Duration,
    /// The error that caused the latest retry, for progress messages. A successful request clears it.
    last_fault: Option<String>,
}

/// Takes the settings from environment variables. It opens no connection.
fn settings(
    variables: impl Iterator<Item = (String, String)>,
    may_ask_cloud: bool,
) -> Result<AmazonS3Builder, String> {
    let mut builder = AmazonS3Builder::new()
        .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
        .with_config(Key::Client(ClientConfigKey::Timeout), REQUEST_WITHIN);
    let mut ca_bundle = None;
    let mut has_profile = false;
    for (name, value) in
        variables.filter(|(name, value)| name.starts_with("AWS_") && !value.trim().is_empty())
    {
        has_profile |= name == "AWS_PROFILE";
        if name == "AWS_CA_BUNDLE" {
            ca_bundle = Some(value.trim().into());
        }
        let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
        // A secret that was made from a file often ends with a line feed. `object_store` panics at what no header or URL can hold.
        let value = value.trim();
        let is_valid = match key {
            Key::Region | Key::DefaultRegion => is_word(value),
            Key::Endpoint | Key::S3Endpoint => is_endpoint(value),
            _ => !value.contains(char::is_control),
        };
        if !is_valid {
            let example = if name.contains("ENDPOINT") { ", such as https://host:9000" } else { "" };
            return Err(format!("{name} must be a valid value{example}"));
        }
        builder = builder.with_config(key, value);
    }
    let lacks_keys =
        [Key::AccessKeyId, Key::SecretAccessKey].iter().any(|key| builder.get_config_value(key).is_none());
    // The role of the machine must not stand in for the profile in silence.
    if lacks_keys && has_profile {
        return Err(
            "AWS_PROFILE and ~/.aws are not read: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, which \
                    `aws configure export-credentials --format env` prints"
                .into(),
        );
    }
    // Without keys, `object_store` would send requests to the metadata address of a cloud.
    if lacks_keys && !may_ask_cloud {
        return Err("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add --cloud-credentials to use the role of this machine".into());
    }
    let endpoint = builder.get_config_value(&Key::S3Endpoint).or(builder.get_config_value(&Key::Endpoint));
    if endpoint.is_some_and(|endpoint| endpoint.starts_with("http://")) {
        // Plain HTTP must also work on a machine without root certificates.
        builder = builder
            .with_allow_http(true)
            .with_config(Key::Client(ClientConfigKey::NoSystemCertificates), (!may_ask_cloud).to_string());
    }
    Ok(builder.with_http_connector(Connector { ca_bundle }))
}

fn is_word(text: &str) -> bool {
    text.starts_with(char::is_alphanumeric)
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

fn is_endpoint(text: &str) -> bool {
    let is_http = text.starts_with("http://") || text.starts_with("https://");
    is_http && Url::parse(text).is_ok() && text.parse::<tonic::transport::Uri>().is_ok()
}

impl Link {
    /// Makes a new client, which reads the authorities again. While their file is broken, the old client stays.
    fn reconnect(&mut self) {
        if let Ok(client) = self.settings.clone().build() {
            self.client = client;
        }
    }

    fn sends_checksums(&self) -> bool {
        self.settings.get_config_value(&Key::Checksum).is_some()
    }

    /// Returns the error for the caller, unless the request is to be sent again. `failing_for` is `None` at its first failure.
    fn recover(&mut self, fault: Fault, had_checksum: bool, failing_for: Option<Duration>) -> io::Result<()> {
        let kind = match fault.cause {
            // Checksums are not sent from the start, because some compatible servers refuse their header.
            Cause::MayNeedChecksum if !had_checksum => {
                self.settings = self.settings.clone().with_checksum_algorithm(Checksum::SHA256);
                self.reconnect();
                return Ok(());
            }
            Cause::Suspect if self.has_worked => {
                self.reconnect();
                ErrorKind::ResourceBusy
            }
            Cause::Busy if self.patience == PATIENCE_AT_FIRST => {
                self.patience = PATIENCE;
                ErrorKind::ResourceBusy
            }
            Cause::Busy | Cause::Passing => ErrorKind::ResourceBusy,
            Cause::Missing => ErrorKind::NotFound,
            Cause::Full => ErrorKind::StorageFull,
            Cause::Suspect | Cause::MayNeedChecksum | Cause::Final => ErrorKind::Other,
        };
        if kind == ErrorKind::ResourceBusy {
            if failing_for.is_none_or(|time| time < self.patience) {
                self.last_fault = Some(fault.text);
                return Ok(());
            }
            self.patience = Duration::ZERO;
        }
        Err(io::Error::new(kind, fault))
    }
}

impl Bucket {
    /// `place` is what follows `s3://`.
    pub fn open(place: &str, may_ask_cloud: bool) -> Result<Bucket, String> {
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        if !is_word(bucket) {
            return Err(
                "must be s3://BUCKET/PREFIX, with letters, digits, '.', '_' and '-' in the bucket's name"
                    .into(),
            );
        }
        let prefix = Path::parse(prefix).map_err(|error| error.to_string())?;
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        Bucket::with(settings(variables, may_ask_cloud)?.with_bucket_name(bucket), prefix)
    }

    fn with(settings: AmazonS3Builder, prefix: Path) -> Result<Bucket, String> {
        // This fails only if an earlier command of a shell has installed it.
        #[allow(deprecated, reason = "src/net/tls/mod.rs says why the provider is ring")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = settings.clone().build().map_err(|error| Fault::of(&error).text)?;
        let link =
            Link { settings, client, has_worked: false, patience: PATIENCE_AT_FIRST, last_fault: None };
        Ok(Bucket { link: Arc::new(Mutex::new(link)), prefix })
    }

    pub fn last_fault(&self) -> Option<String> {
        self.link.lock().last_fault.clone()
    }

    fn path(&self, inside: &str) -> Path {
        self.prefix.parts().chain(inside.split('/').map(Into::into)).collect()
    }

    async fn request<T, F>(&self, send: impl Fn(AmazonS3) -> F) -> io::Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let mut first_failure: Option<Instant> = None;
        let mut pause = PAUSE_FIRST;
        loop {
            let had_checksum = self.link.lock().sends_checksums();
            let client = self.link.lock().client.clone();
            match send(client).await.map_err(|error| Fault::of(&error)) {
                Ok(answer) => {
                    let mut link = self.link.lock();
                    link.has_worked = true;
                    link.patience = PATIENCE;
                    link.last_fault = None;
                    return Ok(answer);
                }
                Err(fault) => {
                    self.link.lock().recover(fault, had_checksum, first_failure.map(|at| at.elapsed()))?
                }
            }
            first_failure.get_or_insert_with(Instant::now);
            // Requests that were throttled together must not come back together.
            sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    pub async fn write(&self, path: &str, bytes: Vec<u8>) -> io::Result<()> {
        let (path, bytes) = (&self.path(path), &PutPayload::from(bytes));
        self.request(|client| async move { client.put(path, bytes.clone()).await.map(drop) }).await
    }

    pub async fn read(&self, path: &str, limit: usize) -> io::Result<Bytes> {
        let path = &self.path(path);
        let get = |client: AmazonS3| async move {
            let found = client.get(path).await?;
            match check_size(found.meta.size, limit) {
                Ok(()) => found.bytes().await.map(Ok),
                Err(too_large) => Ok(Err(too_large)),
            }
        };
        self.request(get).await?
    }

    pub async fn list(&self, folder: &str) -> io::Result<Listing> {
        let prefix = &format!("{}/", self.path(folder));
        let name = |path: &Path| path.filename().unwrap_or_default().to_owned();
        let mut listing = Listing::default();
        let mut options = PaginatedListOptions { delimiter: Some("/".into()), ..Default::default() };
        let mut tokens = BTreeSet::new();
        loop {
            let asked = &options;
            let page = self
                .request(|client| async move { client.list_paginated(Some(prefix), asked.clone()).await });
            let page = page.await?;
            listing.folders.extend(page.result.common_prefixes.iter().map(name));
            listing
                .files
                .extend(page.result.objects.iter().map(|object| (name(&object.location), object.size)));
            let Some(token) = page.page_token.filter(|token| !token.is_empty()) else { return Ok(listing) };
            if !tokens.insert(token.clone()) {
                return Err(io::Error::other("the server sends the same page of the listing again"));
            }
            options.page_token = Some(token);
        }
    }

    pub async fn remove(&self, folder: &str, names: &[String]) -> io::Result<()> {
        for names in names.chunks(DELETES_MAX) {
            let delete = |client: AmazonS3| async move {
                let paths: Vec<_> =
                    names.iter().map(|name| Ok(self.path(&format!("{folder}/{name}")))).collect();
                let results: Vec<_> = client.delete_stream(stream::iter(paths).boxed()).collect().await;
                let mut errors = results.into_iter().filter_map(Result::err);
                errors.find(|error| Fault::of(error).cause != Cause::Missing).map_or(Ok(()), Err)
            };
            self.request(delete).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
