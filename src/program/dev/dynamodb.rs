//! The options of `dev` for DynamoDB clients.

use std::net::{Ipv4Addr, SocketAddr};

use clap::Args;

use crate::cli::global::whole;
use crate::cli::output::CliError;
use crate::node::config::DynamodbConfig;

/// The port of DynamoDB Local, which many projects have in their settings for development.
const FIRST_PORT: u16 = 8_000;

#[derive(Debug, Default, Args)]
pub(super) struct DynamodbArgs {
    /// Serve DynamoDB clients, such as the AWS SDKs. A new DIR remembers this.
    #[arg(long)]
    dynamodb: bool,
    /// DynamoDB port of the first node; the others follow. [default: 8000]
    #[arg(long, requires = "dynamodb", value_name = "PORT", value_parser = whole::<u16>(1..=u16::MAX.into()))]
    dynamodb_port: Option<u16>,
}

impl DynamodbArgs {
    pub fn is_on(&self) -> bool {
        self.dynamodb
    }

    /// Changes the settings of node `number`, and returns the keys of `[dynamodb]` that have changed.
    pub fn apply(&self, number: usize, config: &mut DynamodbConfig) -> Result<toml::Table, CliError> {
        let mut changed = toml::Table::new();
        if self.dynamodb && (config.listen.is_none() || self.dynamodb_port.is_some()) {
            let too_high =
                |_| CliError::usage(format!("--dynamodb-port: node {number} would need a port over 65535"));
            let port = usize::from(self.dynamodb_port.unwrap_or(FIRST_PORT)) + number - 1;
            let at = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port.try_into().map_err(too_high)?);
            config.listen = Some(at);
            changed.insert("listen".into(), at.to_string().into());
        }
        Ok(changed)
    }
}

/// The lines that let the AWS command line and the SDKs use the port `at`. They rely on the lines that export the secrets.
pub(super) fn instructions(at: SocketAddr, is_secure: bool) -> String {
    let scheme = if is_secure { "https" } else { "http" };
    let keys: &[&str] = if is_secure {
        &[
            r#"AWS_ACCESS_KEY_ID="$(cut -d_ -f2 "$QUORAL_TOKEN_FILE")""#,
            r#"AWS_SECRET_ACCESS_KEY="$(cat "$QUORAL_TOKEN_FILE")""#,
            r#"AWS_CA_BUNDLE="$QUORAL_CA_FILE" NODE_EXTRA_CA_CERTS="$QUORAL_CA_FILE""#,
        ]
    } else {
        &["AWS_ACCESS_KEY_ID=dev AWS_SECRET_ACCESS_KEY=dev"]
    };
    let endpoint = format!("AWS_ENDPOINT_URL_DYNAMODB={scheme}://{at}");
    let streams = format!("AWS_ENDPOINT_URL_DYNAMODB_STREAMS={scheme}://{at}");
    let mut text = "For DynamoDB clients:\n".to_owned();
    for variables in
        [endpoint.as_str(), streams.as_str(), "AWS_REGION=us-east-1 AWS_DEFAULT_REGION=us-east-1"]
            .iter()
            .chain(keys)
    {
        text += &format!("  export {variables}\n");
    }
    text + "  aws dynamodb list-tables\n  # Tables may enable SSESpecification here, but this cluster encrypts nothing that it stores.\n"
}
