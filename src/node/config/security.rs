//! The section `[security]`: its checks, and what follows from it. No file is opened here.

use std::collections::BTreeSet;
use std::path::Path;

use rustls::pki_types::ServerName;

use super::parts::{Config, SecurityConfig};
use super::values::Values;
use crate::net::tls::{Names, Settings};
use crate::security::login::Mode;
use crate::security::posture::MENDS_OPEN;

pub(super) fn read(values: &mut Values, file: &Path) -> SecurityConfig {
    let mut path = |key| {
        let text = values.text(key).filter(|text| !text.is_empty())?;
        // The text would appear in errors and in `config show`.
        if text.contains("-----BEGIN") {
            values.refuse(key, "must be the path of a file, not its content");
            return None;
        }
        Some(file.parent().unwrap_or(Path::new("")).join(text))
    };
    let mut security = SecurityConfig {
        key_file: path("security.key_file"),
        cert_file: path("security.cert_file"),
        cert_key_file: path("security.cert_key_file"),
        client_ca_file: path("security.client_ca_file"),
        audit_file: path("security.audit_file"),
        names: values.texts("security.names", host_name),
        mode: Mode::Off,
        is_open_by_choice: false,
    };
    let has_key = security.key_file.is_some();
    let usual = if has_key { Mode::Required } else { Mode::Off };
    let written = values.parsed("security.mode", str::parse);
    security.mode = written.unwrap_or(usual);
    security.is_open_by_choice = written == Some(Mode::Off);
    if has_key && security.mode == Mode::Off {
        values.refuse(
            "security.mode",
            "is \"off\", but there is a security.key_file: use \"optional\" or \"required\"",
        );
    }
    for (key, is_set) in [
        ("security.mode", security.mode != Mode::Off),
        ("security.names", !security.names.is_empty()),
        ("security.cert_file", security.cert_file.is_some()),
        ("security.client_ca_file", security.client_ca_file.is_some()),
    ] {
        if is_set && !has_key {
            values.refuse(key, "needs security.key_file, which `quoral key init` makes");
        }
    }
    match (&security.cert_file, &security.cert_key_file) {
        (Some(_), None) => values.refuse("security.cert_file", "needs security.cert_key_file too"),
        (None, Some(_)) => values.refuse("security.cert_key_file", "needs security.cert_file too"),
        _ => {}
    }
    security
}

pub(super) fn host_name(text: &str) -> Result<String, String> {
    match ServerName::try_from(text.strip_prefix("*.").unwrap_or(text)) {
        Ok(_) => Ok(text.to_owned()),
        Err(_) => Err(format!("must be a host name or an IP address, without a port, not {text:?}")),
    }
}

/// An origin as a browser sends it, or `*`. Any other spelling would never match.
pub(super) fn origin(text: &str) -> Result<String, String> {
    let is_origin = text.split_once("://").is_some_and(|(scheme, place)| {
        let consists_of = |part: &str, signs: &str| {
            !part.is_empty() && part.chars().all(|sign| sign.is_ascii_alphanumeric() || signs.contains(sign))
        };
        let has_default_port =
            matches!((scheme, place.rsplit(':').next()), ("http", Some("80")) | ("https", Some("443")));
        consists_of(scheme, "+-.") && consists_of(place, "-._:[]") && !has_default_port
    });
    if !is_origin && text != "*" {
        return Err(format!(
            "must be \"*\" or like \"https://app.example.com\", without a path, a last slash or a default port, not {text:?}"
        ));
    }
    Ok(text.to_owned())
}

fn host(address: &str) -> Option<String> {
    Some(address.rsplit_once(':')?.0.trim_matches(['[', ']', '.']).to_owned())
}

impl Config {
    /// The host names and IP addresses of this node.
    pub fn own_names(&self) -> Vec<String> {
        let (security, listen) = (&self.security, &self.listen);
        let listed = self.bootstrap.nodes.iter().filter(|node| node.id == self.node.id);
        let addresses = [listen.advertised_client(), listen.advertised_peer(), self.redis.advertise.clone()]
            .into_iter()
            .chain(listed.map(|node| node.address.clone()));
        let ips = [listen.client, listen.http]
            .into_iter()
            .chain(self.redis.listen)
            .chain(self.dynamodb.listen)
            .map(|at| at.ip())
            .filter(|ip| !ip.is_unspecified());
        let mut names: BTreeSet<String> = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).into();
        names.extend(
            addresses
                .filter_map(|address| host(&address))
                .chain(ips.map(|ip| ip.to_string()))
                .chain(security.names.clone()),
        );
        names.into_iter().collect()
    }

    /// The settings of TLS, if the node has a key.
    pub fn tls(&self) -> Option<Settings> {
        let security = &self.security;
        Some(Settings {
            mode: security.mode,
            key_file: security.key_file.clone()?,
            names: Names {
                advertised: host(&self.listen.advertised_client()).unwrap_or_default(),
                all: self.own_names(),
            },
            certificate: security.cert_file.clone().zip(security.cert_key_file.clone()).map(Into::into),
            client_ca_file: security.client_ca_file.clone(),
        })
    }

    /// Whether strangers could use the node although nobody has chosen that (rule 10 of `src/ring/founding.rs`).
    pub fn is_exposed(&self) -> bool {
        self.security.mode == Mode::Off && !self.security.is_open_by_choice && self.is_beyond_loopback()
    }

    /// What an operator must be told about a node that strangers can use.
    pub fn security_warning(&self) -> Option<String> {
        let open = format!(
            "this node listens beyond loopback without TLS and logins, so anyone who reaches it can read, change and \
             drop everything. {MENDS_OPEN}"
        );
        match self.security.mode {
            Mode::Off if self.is_exposed() => Some(format!(
                "{open} Without a key, a new cluster takes this node only with security.mode = \"off\"."
            )),
            Mode::Off if self.is_beyond_loopback() => Some(open),
            Mode::Optional => {
                Some("security.mode is \"optional\", which is not secure: set \"required\" when all clients log in".into())
            }
            Mode::Off | Mode::Required => None,
        }
    }
}
