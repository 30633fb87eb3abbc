//! The cursors of a mirror, and the bytes in which it stores them. Without them it scans both sites again, which costs time but does no harm.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;

use crate::text::rows::parse_base64;

/// The cursors by the id of the link and the name of the site whose feed they belong to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Cursors(pub BTreeMap<String, Bytes>);

impl Cursors {
    /// `None` if the bytes are not those of a mirror.
    pub fn decode(bytes: &[u8]) -> Option<Cursors> {
        // The file is not synced, so a power cut can leave it empty.
        if bytes.iter().all(|byte| *byte == 0) {
            return Some(Cursors::default());
        }
        let texts: BTreeMap<String, String> = serde_json::from_slice(bytes).ok()?;
        let mut cursors = Cursors::default();
        for (name, text) in texts {
            cursors.0.insert(name, parse_base64("cursor", &text).ok()?.into());
        }
        Some(cursors)
    }

    /// A JSON object with each cursor in base64.
    pub fn encode(&self) -> String {
        let texts: BTreeMap<_, _> =
            self.0.iter().map(|(name, cursor)| (name, BASE64.encode(cursor))).collect();
        serde_json::json!(texts).to_string()
    }
}
