//! What a read returns of an item, if not all of it.

use crate::dynamodb::path::{Path, Projection};
use crate::dynamodb::value::Item;

#[derive(Debug, PartialEq, Eq)]
pub enum Shape {
    /// The values keep their places in the item.
    Projection(Projection),
    /// Each value becomes an attribute with the given name.
    Columns(Vec<(String, Path)>),
}

impl Shape {
    pub fn paths(&self) -> Vec<&Path> {
        match self {
            Shape::Projection(projection) => projection.paths().collect(),
            Shape::Columns(columns) => columns.iter().map(|(_, path)| path).collect(),
        }
    }

    pub fn of(&self, item: &Item) -> Item {
        match self {
            Shape::Projection(projection) => projection.of(item),
            Shape::Columns(columns) => {
                let found = |(name, path): &(String, Path)| Some((name.clone(), path.find(item)?.clone()));
                Vec::from_iter(columns.iter().filter_map(found)).into()
            }
        }
    }
}
