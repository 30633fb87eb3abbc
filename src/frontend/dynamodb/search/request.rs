//! The parameters of `Query` and `Scan`.

use std::ops::Range;

use crate::dynamodb::condition::Condition;
use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::keys::check_exactly;
use crate::dynamodb::path::{Path, Projection};
use crate::dynamodb::table::{Table, TableIndex};
use crate::dynamodb::value::Item;
use crate::frontend::dynamodb::answer::CapacityDetail;
use crate::frontend::dynamodb::expression::{Expressions, Kind, check_key_paths};
use crate::frontend::dynamodb::fields::{Field, Fields, violation};
use crate::frontend::dynamodb::items::get::read_key;
use crate::frontend::dynamodb::shape::Shape;

const SEGMENTS_MAX: i64 = 1_000_000;

pub struct Search {
    pub table: String,
    pub index: Option<String>,
    pub extent: Extent,
    pub start: Option<Item>,
    pub filter: Option<Condition>,
    pub select: Select,
    /// How many items are read, before the filter.
    pub limit: u64,
    pub is_consistent: bool,
    pub capacity: Option<CapacityDetail>,
    pub is_strict: bool,
}

pub enum Extent {
    Query { condition: Condition, reverse: bool },
    Scan(Segment),
}

#[derive(Debug, Clone, Copy)]
pub struct Segment {
    number: u64,
    total: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Select {
    All,
    /// The attributes that the index projects.
    Projected,
    Paths(Shape),
    Count,
}

impl Segment {
    pub const WHOLE: Segment = Segment { number: 0, total: 1 };

    fn read(fields: &mut Fields<'_>) -> Result<Segment, BadInput> {
        let number = fields.optional("Segment", |field| field.integer(0..=SEGMENTS_MAX - 1))?;
        let total = fields.optional("TotalSegments", |field| field.integer(1..=SEGMENTS_MAX))?;
        let missing = "parameter is required but was not present in the request when";
        Err(BadInput::new(match (number, total) {
            (None, None) => return Ok(Segment::WHOLE),
            (Some(number), Some(total)) if number < total => {
                return Ok(Segment { number: number as u64, total: total as u64 });
            }
            (Some(number), Some(total)) => format!(
                "The Segment parameter is zero-based and must be less than parameter TotalSegments: \
                 Segment: {number} is not less than TotalSegments: {total}"
            ),
            (Some(_), None) => format!("The TotalSegments {missing} Segment parameter is present"),
            (None, Some(_)) => format!("The Segment {missing} parameter TotalSegments is present"),
        }))
    }

    /// The error for an `ExclusiveStartKey` that belongs to another segment.
    pub fn foreign_start(self) -> BadInput {
        BadInput::new(format!(
            "The provided starting key is invalid: Invalid ExclusiveStartKey. \
             Please use ExclusiveStartKey with correct Segment. TotalSegments: {} Segment: {}",
            self.total, self.number
        ))
    }

    /// This segment's share of `count` things. Some shares are empty if there are more segments than things.
    pub fn share(self, count: u64) -> Range<u64> {
        (self.number * count).div_ceil(self.total)..((self.number + 1) * count).div_ceil(self.total)
    }
}

impl Select {
    /// `parameter` is the one from which `projection` comes.
    fn of(
        choice: Option<&str>,
        projection: Option<Projection>,
        parameter: &str,
        has_index: bool,
    ) -> Result<Select, BadInput> {
        match (choice, projection) {
            (None | Some("SPECIFIC_ATTRIBUTES"), Some(projection)) => {
                Ok(Select::Paths(Shape::Projection(projection)))
            }
            (Some(other), Some(_)) => {
                let chosen = if other == "COUNT" { "only the Count" } else { other };
                Err(BadInput::new(format!("Cannot specify the {parameter} when choosing to get {chosen}")))
            }
            (Some("SPECIFIC_ATTRIBUTES"), None) => Err(BadInput::new(
                "Must specify the AttributesToGet or ProjectionExpression when choosing to get SPECIFIC_ATTRIBUTES",
            )),
            (Some("COUNT"), None) => Ok(Select::Count),
            (None | Some("ALL_PROJECTED_ATTRIBUTES"), None) if has_index => Ok(Select::Projected),
            (Some("ALL_PROJECTED_ATTRIBUTES"), None) => Err(BadInput::new(
                "ALL_PROJECTED_ATTRIBUTES can be used only when Querying using an IndexName",
            )),
            (_, None) => Ok(Select::All),
        }
    }
}

/// Those attributes of `paths` that the index does not project, as a list for an error. `None` if it projects all of them.
fn unprojected<'a>(
    table: &Table,
    index: &TableIndex,
    paths: impl Iterator<Item = &'a Path>,
) -> Option<String> {
    let others = index.projected.as_ref()?;
    let projected = || table.key.names().chain(index.key.names()).chain(others.iter().map(String::as_str));
    let names = paths.map(|path| path.attribute.as_str());
    let missing = Vec::from_iter(names.filter(|name| projected().all(|known| known != *name)));
    if missing.is_empty() { None } else { Some(echo(&missing.join(", ")).to_owned()) }
}

impl Search {
    pub fn query(fields: &mut Fields<'_>) -> Result<Search, BadInput> {
        let table = fields.table_name()?;
        let limit = fields.optional("Limit", |field| field.integer(i64::MIN..=i64::MAX))?;
        if limit.is_some_and(|limit| limit < 1) {
            return Err(violation(None, "Limit", "Member must have value greater than or equal to 1"));
        }
        let mut expressions =
            Expressions::read(fields, &[Kind::KeyCondition, Kind::QueryFilter, Kind::Projection])?;
        let Some(condition) = expressions.key_condition.take() else {
            let text = "Either the KeyConditions or KeyConditionExpression parameter must be specified in the request.";
            return Err(BadInput::new(text));
        };
        let reverse = fields.optional("ScanIndexForward", Field::flag)? == Some(false);
        Search::complete(table, limit, Extent::Query { condition, reverse }, expressions, fields)
    }

    pub fn scan(fields: &mut Fields<'_>) -> Result<Search, BadInput> {
        let table = fields.table_name()?;
        let limit = fields.optional("Limit", |field| field.integer(1..=i64::MAX))?;
        let expressions = Expressions::read(fields, &[Kind::ScanFilter, Kind::Projection])?;
        Search::complete(table, limit, Extent::Scan(Segment::read(fields)?), expressions, fields)
    }

    fn complete(
        table: String,
        limit: Option<i64>,
        extent: Extent,
        expressions: Expressions,
        fields: &mut Fields<'_>,
    ) -> Result<Search, BadInput> {
        let [capacity, select] = fields.choices([
            CapacityDetail::PARAMETER,
            ("Select", &["SPECIFIC_ATTRIBUTES", "COUNT", "ALL_ATTRIBUTES", "ALL_PROJECTED_ATTRIBUTES"]),
        ])?;
        let index = fields.optional("IndexName", Field::name)?;
        let parameter = if expressions.is_legacy { "AttributesToGet" } else { "ProjectionExpression" };
        Ok(Search {
            table,
            extent,
            start: fields.optional("ExclusiveStartKey", read_key)?,
            filter: expressions.condition,
            select: Select::of(select, expressions.projection, parameter, index.is_some())?,
            index,
            limit: limit.map_or(u64::MAX, i64::unsigned_abs),
            is_strict: fields.is_strict,
            is_consistent: fields.optional("ConsistentRead", Field::flag)?.unwrap_or(false),
            capacity: CapacityDetail::of(capacity),
        })
    }

    /// `None` if the table itself is read.
    pub(super) fn index_in<'a>(&self, table: &'a Table) -> Result<Option<&'a TableIndex>, BadInput> {
        let Some(name) = &self.index else { return Ok(None) };
        let missing = || BadInput::new(format!("The table does not have the specified index: {name}"));
        table.index(name).map(Some).ok_or_else(missing)
    }

    fn selected(&self) -> impl Iterator<Item = &Path> {
        let paths = if let Select::Paths(shape) = &self.select { shape.paths() } else { Vec::new() };
        paths.into_iter()
    }

    fn filtered(&self) -> impl Iterator<Item = &Path> {
        self.filter.iter().flat_map(Condition::paths)
    }

    /// If the search is strict, this refuses paths that lead into a key, or to an attribute that the index does not project.
    pub fn check_paths(&self, table: &Table) -> Result<(), BadInput> {
        if !self.is_strict {
            return Ok(());
        }
        check_key_paths(table, self.selected().chain(self.filtered()))?;
        let Some(index) = self.index_in(table)? else { return Ok(()) };
        let name = &index.name;
        if !index.is_local
            && let Some(names) = unprojected(table, index, self.selected())
        {
            return Err(BadInput::parameter(format!(
                "Global secondary index {name} does not project [{names}]"
            )));
        }
        // The filter of a scan may name any attribute.
        if matches!(self.extent, Extent::Query { .. })
            && let Some(names) = unprojected(table, index, self.filtered())
        {
            return Err(BadInput::parameter(format!(
                "Secondary index {name} does not project one or more filter attributes: [{names}]"
            )));
        }
        Ok(())
    }

    /// Refuses what Amazon refuses, although some of it would work here.
    pub(super) fn check(&self, table: &Table) -> Result<(), BadInput> {
        let index = self.index_in(table)?;
        self.check_paths(table)?;
        if let Some(global) = index.filter(|index| !index.is_local) {
            if self.is_consistent {
                return Err(BadInput::new("Consistent reads are not supported on global secondary indexes"));
            }
            if self.select == Select::All && global.projected.is_some() {
                return Err(BadInput::parameter(format!(
                    "Select type ALL_ATTRIBUTES is not supported for global secondary index {} because its projection type is not ALL",
                    global.name
                )));
            }
        }
        let key = table.search_key(index);
        if let (Extent::Query { .. }, Some(filter)) = (&self.extent, &self.filter)
            && let Some(name) = key.names().find(|name| filter.attributes().any(|used| used == *name))
        {
            return Err(BadInput::new(format!(
                "Filter Expression can only contain non-primary key attributes: Primary key attribute: {name}"
            )));
        }
        let Some(start) = &self.start else { return Ok(()) };
        check_exactly(table.key.attributes().chain(key.attributes()), start)
            .map_err(|why| BadInput::new(format!("The provided starting key is invalid: {why}")))
    }
}
