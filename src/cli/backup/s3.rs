//! Keeps the files of backups on S3, or on a compatible server.

use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore as _, ObjectStoreExt as _, RetryConfig};
use reqwest::Url;

use super::folder::{Listing, check_size};

/// With the pauses of `object_store`, a server that refuses connections is given up after a few seconds.
const RETRIES: usize = 6;
const RETRY_WITHIN: Duration = Duration::from_secs(60);
/// A usual file needs this long at about 300 kbit/s.
const REQUEST_WITHIN: &str = "120s";

#[derive(Clone)]
pub struct Bucket {
    client: AmazonS3,
    prefix: Path,
}

/// Takes the settings from environment variables. It opens no connection.
fn settings(
    variables: impl Iterator<Item = (String, String)>,
    may_ask_cloud: bool,
) -> Result<AmazonS3Builder, String> {
    let mut builder = AmazonS3Builder::new()
        .with_retry(RetryConfig {
            max_retries: RETRIES,
            retry_timeout: RETRY_WITHIN,
            ..RetryConfig::default()
        })
        .with_config(Key::Client(ClientConfigKey::Timeout), REQUEST_WITHIN);
    for (name, value) in
        variables.filter(|(name, value)| name.starts_with("AWS_") && !value.trim().is_empty())
    {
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
    // Without keys, `object_store` would send requests to the metadata address of a cloud.
    if !may_ask_cloud
        && [Key::AccessKeyId, Key::SecretAccessKey].iter().any(|key| builder.get_config_value(key).is_none())
    {
        return Err("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add --cloud-credentials to use the role of this machine".into());
    }
    let endpoint = builder.get_config_value(&Key::S3Endpoint).or(builder.get_config_value(&Key::Endpoint));
    if endpoint.is_some_and(|endpoint| endpoint.starts_with("http://")) {
        // Plain HTTP must also work on a machine without root certificates.
        builder = builder
            .with_allow_http(true)
            .with_config(Key::Client(ClientConfigKey::NoSystemCertificates), (!may_ask_cloud).to_string());
    }
    Ok(builder)
}

fn is_word(text: &str) -> bool {
    text.starts_with(char::is_alphanumeric)
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

fn is_endpoint(text: &str) -> bool {
    let is_http = text.starts_with("http://") || text.starts_with("https://");
    is_http && Url::parse(text).is_ok() && text.parse::<tonic::transport::Uri>().is_ok()
}

/// The kind `ResourceBusy` says that a later attempt may succeed.
///
/// The text decides, because `object_store` 0.14 keeps the status and the body of an answer in a private type (`RetryError`). Its public
/// variants name only a few statuses, and none for a listing. A test notices if the wording changes.
fn failure(error: object_store::Error) -> io::Error {
    let mut text = error.to_string();
    let root = std::iter::successors(std::error::Error::source(&error), |cause| cause.source()).last();
    if let Some(root) = root.map(ToString::to_string).filter(|root| !text.contains(root)) {
        text = format!("{text}: {root}");
    }
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if text.contains("<Code>NoSuchBucket</Code>") {
        return io::Error::other("the bucket does not exist (NoSuchBucket)");
    }
    if ["status code: 401", "status code: 403"].iter().any(|status| text.contains(status)) {
        return io::Error::other(format!("the server refuses the keys, or they lack a right: {text}"));
    }
    io::Error::new(
        if text.contains("status code: 4") { ErrorKind::Other } else { ErrorKind::ResourceBusy },
        text,
    )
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
        // This fails only if an earlier command of a shell has installed it.
        #[allow(deprecated, reason = "docs/security.md says why the provider is ring")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = settings(variables, may_ask_cloud)?.with_bucket_name(bucket).build();
        Ok(Bucket { client: client.map_err(|error| failure(error).to_string())?, prefix })
    }

    fn path(&self, inside: &str) -> Path {
        self.prefix.parts().chain(inside.split('/').map(Into::into)).collect()
    }

    pub async fn write(&self, path: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.client.put(&self.path(path), bytes.into()).await.map(drop).map_err(failure)
    }

    pub async fn read(&self, path: &str, limit: usize) -> io::Result<Bytes> {
        let found = self.client.get(&self.path(path)).await.map_err(failure)?;
        check_size(found.meta.size, limit)?;
        found.bytes().await.map_err(failure)
    }

    pub async fn list(&self, folder: &str) -> io::Result<Listing> {
        let found = self.client.list_with_delimiter(Some(&self.path(folder))).await.map_err(failure)?;
        let name = |path: &Path| path.filename().unwrap_or_default().to_owned();
        Ok(Listing {
            folders: found.common_prefixes.iter().map(name).collect(),
            files: found.objects.iter().map(|object| (name(&object.location), object.size)).collect(),
        })
    }

    pub async fn remove(&self, folder: &str, names: &[String]) -> io::Result<()> {
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(&format!("{folder}/{name}")))).collect();
        let mut results = self.client.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = results.next().await {
            if !matches!(result, Err(object_store::Error::NotFound { .. })) {
                result.map_err(failure)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader, Write as _};

    #[tokio::test]
    async fn the_answers_of_a_server_are_told_apart() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}", server.local_addr().expect("bound"));
        let variables =
            [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "x"), ("AWS_ENDPOINT_URL", &url)];
        let builder = settings(variables.into_iter().map(|(name, value)| (name.into(), value.into())), false);
        let once = RetryConfig { max_retries: 0, ..RetryConfig::default() };
        #[allow(deprecated, reason = "as in `Bucket::open`")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = builder.expect("good").with_retry(once).with_bucket_name("b").build().expect("good");
        let bucket = Bucket { client, prefix: Path::default() };
        for (status, code, kind, words) in [
            (404, "NoSuchBucket", ErrorKind::Other, "does not exist"),
            (403, "AccessDenied", ErrorKind::Other, "refuses the keys"),
            (400, "InvalidRequest", ErrorKind::Other, "InvalidRequest"),
            (503, "SlowDown", ErrorKind::ResourceBusy, "503"),
        ] {
            let server = server.try_clone().expect("a second handle");
            std::thread::spawn(move || {
                let mut client = server.accept()?.0;
                BufReader::new(&client).lines().map_while(Result::ok).find(String::is_empty);
                write!(client, "HTTP/1.1 {status} No\r\nconnection: close\r\n\r\n<Code>{code}</Code>")
            });
            let error = bucket.list("a").await.map(drop).expect_err("refused");
            assert!(error.kind() == kind && error.to_string().contains(words), "{error:?}");
        }
    }

    #[test]
    fn missing_keys_and_bad_values_are_refused_before_a_client_exists() {
        let good = [
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret\n"),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:9"),
            ("AWS_REGION", "eu-1"),
        ];
        let with = |changed: &str, to: &str| {
            settings(
                good.iter().map(|(name, value)| {
                    (name.to_string(), if *name == changed { to } else { value }.to_string())
                }),
                false,
            )
        };
        assert_eq!(
            with("", "").expect("good").get_config_value(&Key::SecretAccessKey).as_deref(),
            Some("secret")
        );
        for (at, bad) in [(0, ""), (0, "a\nb"), (1, " "), (2, "127.0.0.1:9"), (2, "http://a b"), (3, "eu 1")]
        {
            assert!(with(good[at].0, bad).is_err_and(|why| why.contains(good[at].0)), "{bad:?}");
        }
        assert!(settings(std::iter::empty(), false).is_err());
    }
}
