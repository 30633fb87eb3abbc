//! Calls the API server of Kubernetes from a pod, with the rights of its service account.

use std::path::Path;
use std::time::Duration;

use reqwest::{Certificate, RequestBuilder, StatusCode};
use serde_json::{Value, json};

use crate::cli::output::{CliError, note};

/// Kubernetes mounts the token of the service account here, with the namespace and the CA of its API server.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// A pod that gets no answer stops without leaving, so one lost packet must not decide that.
const ATTEMPTS: u32 = 4;
const PAUSE: Duration = Duration::from_secs(2);

/// What the API server says about the StatefulSet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scale {
    /// It should have this number of pods.
    Replicas(u32),
    /// It does not exist, or the pod may not see it. Both happen during `helm uninstall`.
    Unknown,
}

/// The pod in which this process runs.
pub struct Pod {
    /// The name of its StatefulSet.
    pub set: String,
    /// The number at the end of its name.
    pub number: u32,
    /// The URL of the API server.
    server: String,
    namespace: String,
    http: reqwest::Client,
}

/// Splits the name of a pod into that of its StatefulSet, and its number.
pub fn split_name(name: &str) -> Option<(&str, u32)> {
    let (set, number) = name.rsplit_once('-')?;
    Some((set, number.parse().ok()?))
}

pub fn variable(name: &str) -> Result<String, CliError> {
    std::env::var(name)
        .map_err(|_| CliError::usage(format!("{name} is not set: this command works only in a pod")))
}

fn of_account(file: &str) -> Result<String, CliError> {
    let path = Path::new(ACCOUNT).join(file);
    std::fs::read_to_string(&path).map_err(|error| CliError::io(&path.display().to_string(), &error))
}

impl Pod {
    /// Fails outside a pod of a StatefulSet, or if the pod has no service account.
    pub fn own() -> Result<Pod, CliError> {
        let name = variable("POD_NAME")?;
        let (set, number) = split_name(&name).ok_or_else(|| {
            CliError::usage(format!("POD_NAME: is {name:?}, must end with the pod's number"))
        })?;
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let server = format!("https://{host}:{port}");
        let namespace = of_account("namespace")?.trim().to_owned();

        // This fails only if an earlier command of a shell has installed it.
        #[allow(deprecated, reason = "src/net/tls/mod.rs says why the provider is ring")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let failed = |error: reqwest::Error| CliError::error(format!("the CA of Kubernetes: {error}"));
        let authorities = Certificate::from_pem_bundle(of_account("ca.crt")?.as_bytes()).map_err(failed)?;
        let http = reqwest::Client::builder().no_proxy().tls_certs_only(authorities).timeout(ANSWER_WITHIN);
        Ok(Pod { set: set.to_owned(), number, server, namespace, http: http.build().map_err(failed)? })
    }

    /// `None` if the API server gives no answer.
    pub async fn scale(&self) -> Option<Scale> {
        for _ in 0..ATTEMPTS {
            match self.ask().await {
                Ok(scale) => return Some(scale),
                Err(problem) => note(format!("Kubernetes does not tell the number of pods: {problem}")),
            }
            tokio::time::sleep(PAUSE).await;
        }
        None
    }

    async fn ask(&self) -> Result<Scale, String> {
        let Pod { server, namespace, set, .. } = self;
        let url = format!("{server}/apis/apps/v1/namespaces/{namespace}/statefulsets/{set}/scale");
        let (status, body) = send(self.http.get(url)).await?;
        read_scale(status, &body)
    }

    /// `path` names an object of the own namespace, such as `pods/quoral-2`.
    pub async fn get(&self, path: &str) -> Result<Value, String> {
        read_object(path, send(self.http.get(self.url_of(path))).await?)
    }

    /// Deletes `object` at once. Fails if another one has taken its name meanwhile.
    pub async fn delete(&self, path: &str, object: &Value) -> Result<(), String> {
        let options =
            json!({ "gracePeriodSeconds": 0, "preconditions": { "uid": object["metadata"]["uid"] } });
        let request = self.http.delete(self.url_of(path)).header("content-type", "application/json");
        read_object(path, send(request.body(options.to_string())).await?).map(drop)
    }

    fn url_of(&self, path: &str) -> String {
        format!("{}/api/v1/namespaces/{}/{path}", self.server, self.namespace)
    }
}

async fn send(request: RequestBuilder) -> Result<(StatusCode, Vec<u8>), String> {
    // The kubelet replaces the token before it expires.
    let token = of_account("token").map_err(|error| error.message)?;
    let answer = request.bearer_auth(token.trim()).send().await;
    let answer = answer.map_err(|error| error.to_string())?;
    let status = answer.status();
    Ok((status, answer.bytes().await.map_err(|error| error.to_string())?.into()))
}

fn read_object(path: &str, (status, body): (StatusCode, Vec<u8>)) -> Result<Value, String> {
    let object = serde_json::from_slice(&body).ok().filter(|_| status.is_success());
    object.ok_or_else(|| format!("Kubernetes answers {status} for {path}"))
}

fn read_scale(status: StatusCode, body: &[u8]) -> Result<Scale, String> {
    if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) {
        return Ok(Scale::Unknown);
    }
    let scale: Value = serde_json::from_slice(body).unwrap_or_default();
    if status != StatusCode::OK || scale["kind"] != "Scale" {
        return Err(format!("its answer has the status {status}, and no scale"));
    }
    // Kubernetes leaves the field out if it is 0.
    let replicas = scale["spec"]["replicas"].as_u64().unwrap_or(0);
    Ok(Scale::Replicas(u32::try_from(replicas).unwrap_or(u32::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_scale_tells_the_number_of_pods() {
        let read = |status, body: &str| read_scale(status, body.as_bytes()).ok();
        assert_eq!(
            read(StatusCode::OK, r#"{"kind":"Scale","spec":{"replicas":3}}"#),
            Some(Scale::Replicas(3))
        );
        assert_eq!(read(StatusCode::OK, r#"{"kind":"Scale","spec":{}}"#), Some(Scale::Replicas(0)));
        assert_eq!(read(StatusCode::NOT_FOUND, r#"{"kind":"Status"}"#), Some(Scale::Unknown));
        assert_eq!(read(StatusCode::OK, "<html>"), None);
        assert_eq!(read(StatusCode::TOO_MANY_REQUESTS, r#"{"kind":"Status"}"#), None);
    }

    #[test]
    fn the_name_of_a_pod_ends_with_its_number() {
        assert_eq!(split_name("shop-1-quoral-12"), Some(("shop-1-quoral", 12)));
        assert_eq!([split_name("quoral"), split_name("quoral-upgrade")], [None, None]);
    }
}
