//! `ListTables`. It shows the tables on which the caller has a right.

use crate::dynamodb::error::BadInput;
use crate::frontend::dynamodb::answer::Answer;
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::fields::{Field, Fields};
use crate::security::login::Need;

const PAGE_NAMES: i64 = 100;

pub struct ListTables {
    after: String,
    limit: usize,
}

impl ListTables {
    pub fn read(fields: &mut Fields<'_>) -> Result<ListTables, BadInput> {
        let after = fields.optional("ExclusiveStartTableName", Field::name)?.unwrap_or_default();
        let limit = fields.optional("Limit", |field| field.integer(1..=PAGE_NAMES))?.unwrap_or(PAGE_NAMES);
        Ok(ListTables { after, limit: limit as usize })
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let map = call.newest_map().await?;
        let who = call.node.guard().login(&map, &call.caller)?;
        let mut names = Vec::new();
        for keyspace in map.modes.tables.keys().filter_map(|id| map.keyspace_by_id(*id)) {
            if keyspace.name > self.after && who.may(Need::Know(keyspace.id)) {
                names.push(keyspace.name.as_str());
            }
        }
        names.sort_unstable();
        let mut answer = Answer::default();
        if names.len() > self.limit {
            names.truncate(self.limit);
            answer.add("LastEvaluatedTableName", names[self.limit - 1]);
        }
        answer.add("TableNames", names);
        Ok(answer)
    }
}
