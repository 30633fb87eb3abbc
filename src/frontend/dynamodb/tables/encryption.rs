//! `SSESpecification`. Quoral encrypts nothing that it stores. So a table may claim encryption only on a node whose operator has stated
//! that the disks are encrypted. The key that a client names is remembered, and never used.

use serde_json::{Value, json};

use crate::dynamodb::error::BadInput;
use crate::dynamodb::table::Encryption;
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::fields::{Field, Fields};

/// The limit of Amazon's key service.
const KEY_ID_CHARS: usize = 2_048;
const DEFAULT_KEY: &str = "alias/aws/dynamodb";

/// `None` if encryption is switched off. Tools then still send the details of the earlier setting.
pub fn read(field: Field<'_>) -> Result<Option<Encryption>, BadInput> {
    field.object(|fields: &mut Fields<'_>| {
        let (kind, key) = (fields.take("SSEType"), fields.take("KMSMasterKeyId"));
        if fields.optional("Enabled", Field::flag)? != Some(true) {
            return Ok(None);
        }
        if kind.map(|kind| kind.choice(&["AES256", "KMS"])).transpose()? == Some("AES256") {
            return Err(BadInput::parameter("SSEType AES256 is not supported"));
        }
        Ok(Some(Encryption { key: key.map(|key| key.short_text(KEY_ID_CHARS)).transpose()? }))
    })
}

/// Refuses encryption that the operator has not vouched for.
pub fn check(call: &Call, wanted: Option<&Encryption>) -> Result<(), BadInput> {
    if wanted.is_some() && !call.has_encrypted_disks {
        return Err(BadInput::new(
            "SSESpecification: Quoral does not encrypt what it stores. Encrypt the disks of all nodes, \
             and state that with dynamodb.encrypted_disks = true",
        ));
    }
    Ok(())
}

/// The member `SSEDescription`. A table may have been restored from a cluster that has encrypted disks into one that has none.
pub fn describe(call: &Call, encryption: Option<&Encryption>) -> Option<Value> {
    if !call.has_encrypted_disks {
        return None;
    }
    let key = encryption?.key.as_deref().unwrap_or(DEFAULT_KEY);
    let arn = if key.starts_with("arn:") {
        key.to_owned()
    } else {
        let kind = if key.starts_with("alias/") { "" } else { "key/" };
        format!("arn:aws:kms:{}:000000000000:{kind}{key}", call.region)
    };
    Some(json!({ "Status": "ENABLED", "SSEType": "KMS", "KMSMasterKeyArn": arn }))
}
