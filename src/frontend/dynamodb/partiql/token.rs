//! A `NextToken` is the key of the last item that was read, behind the fingerprint of its `SELECT`.
//!
//! Another statement, or the same with other parameters, would skip the items before that key in silence. So it refuses the token.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::statement::Select;
use crate::dynamodb::error::BadInput;
use crate::dynamodb::value::Item;
use crate::types::hash;

/// The hash of all that decides which items a `SELECT` finds, and in which order.
#[derive(Clone, Copy)]
pub struct Fingerprint([u8; 8]);

pub fn foreign_token() -> BadInput {
    BadInput::new("NextToken does not match request")
}

impl Fingerprint {
    pub fn of(table: &str, select: &Select) -> Fingerprint {
        let order = Vec::from_iter(select.order.iter().map(|order| (&order.attribute, order.is_descending)));
        let bytes =
            postcard::to_extend(&(table, &select.index, &select.clause, order), Vec::with_capacity(128));
        Fingerprint(hash::of(&bytes.expect("a Vec takes any statement")))
    }

    pub fn token(self, key: &Item) -> String {
        STANDARD.encode([&self.0[..], &key.to_json()[..]].concat())
    }

    pub fn key_in(self, token: &str) -> Result<Item, BadInput> {
        let invalid = || BadInput::new("Invalid NextToken");
        let bytes = STANDARD.decode(token).map_err(|_| invalid())?;
        let json = bytes.strip_prefix(&self.0[..]).ok_or_else(foreign_token)?;
        Item::from_json(json).map_err(|_| invalid())
    }
}
