//! Why a value can't be the key of a secondary index. Amazon's words for that depend on where the value comes from.

use super::error::BadInput;
use super::value::Value;
use crate::types::attribute::{KeyAttribute, ScalarType};

/// Where a value comes from.
#[derive(Debug, Clone, Copy)]
pub enum Origin<'a> {
    /// An item that is put.
    Item { index: &'a str },
    /// A constant of an update.
    Constant { index: &'a str },
    /// The result of an update. Its coordinator does not know the name of the index.
    Computed,
}

impl Origin<'_> {
    /// Refuses a value that has the wrong type, is empty, or has over `bytes_max` bytes.
    pub fn check(self, attribute: &KeyAttribute, value: &Value, bytes_max: usize) -> Result<(), BadInput> {
        if value.type_name() != attribute.kind.name() {
            Err(self.wrong_type(attribute, value).into_mismatch())
        } else if value.size() == 0 {
            Err(self.empty(attribute))
        } else if value.size() > bytes_max {
            Err(self.too_long(attribute, value, bytes_max))
        } else {
            Ok(())
        }
    }

    fn wrong_type(self, KeyAttribute { name, kind }: &KeyAttribute, value: &Value) -> BadInput {
        match self {
            Origin::Item { index } | Origin::Constant { index } => BadInput::parameter(format!(
                "Type mismatch for Index Key {name} Expected: {} Actual: {} IndexName: {index}",
                kind.name(),
                value.type_name()
            )),
            Origin::Computed => BadInput::new(
                "The update expression attempted to update the secondary index key to unsupported type",
            ),
        }
    }

    fn empty(self, KeyAttribute { name, kind }: &KeyAttribute) -> BadInput {
        let kind = if *kind == ScalarType::Binary { "binary" } else { "string" };
        let rule = format!("The AttributeValue for a key attribute cannot contain an empty {kind} value.");
        let problem = match self {
            Origin::Item { index } => format!(
                "A value specified for a secondary index key is not supported. {rule} IndexName: {index}, IndexKey: {name}"
            ),
            Origin::Constant { .. } | Origin::Computed => format!(
                "The update expression attempted to update a secondary index key to a value that is not supported. {rule}"
            ),
        };
        BadInput::new(format!("One or more parameter values are not valid. {problem}"))
    }

    fn too_long(self, attribute: &KeyAttribute, value: &Value, bytes_max: usize) -> BadInput {
        match self {
            Origin::Item { index } | Origin::Constant { index } => BadInput::parameter(format!(
                "Size limit exceeded for Index Key {} Actual Size: {} Max Size: {bytes_max} IndexName: {index}",
                attribute.name,
                value.size()
            )),
            Origin::Computed => BadInput::new(
                "The update expression attempted to update the secondary index key beyond allowed size limits",
            ),
        }
    }
}
