//! Paths into an item, such as `address.lines[0]`, and projections, which keep only some paths.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::error::{BadInput, echo};
use super::value::{Item, Value};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Part {
    Name(String),
    Index(usize),
}

/// A path sorts directly before the paths that lead further into its value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Path {
    pub attribute: String,
    pub parts: Vec<Part>,
}

impl Part {
    fn find<'a>(&self, parent: &'a Value) -> Option<&'a Value> {
        match (self, parent) {
            (Part::Name(name), Value::Map(map)) => map.get(name),
            (Part::Index(at), Value::List(list)) => list.get(*at),
            _ => None,
        }
    }

    fn find_mut<'a>(&self, parent: &'a mut Value) -> Option<&'a mut Value> {
        match (self, parent) {
            (Part::Name(name), Value::Map(map)) => map.get_mut(name),
            (Part::Index(at), Value::List(list)) => list.get_mut(*at),
            _ => None,
        }
    }
}

/// The place in a map or a list at which a path ends. It may have no value yet.
pub(super) enum Slot<'a> {
    Map(&'a mut Item, &'a str),
    List(&'a mut Vec<Value>, usize),
}

impl Path {
    /// The path of a whole attribute.
    pub fn of(attribute: impl Into<String>) -> Path {
        Path { attribute: attribute.into(), parts: Vec::new() }
    }

    pub fn find<'a>(&self, item: &'a Item) -> Option<&'a Value> {
        self.parts.iter().try_fold(item.get(&self.attribute)?, |parent, part| part.find(parent))
    }

    /// `None` if the parent is missing, or is not the map or list that the last part needs.
    pub(super) fn slot<'a>(&'a self, item: &'a mut Item) -> Option<Slot<'a>> {
        let Some((last, way)) = self.parts.split_last() else {
            return Some(Slot::Map(item, &self.attribute));
        };
        let parent =
            way.iter().try_fold(item.get_mut(&self.attribute)?, |parent, part| part.find_mut(parent))?;
        match (last, parent) {
            (Part::Name(name), Value::Map(map)) => Some(Slot::Map(map, name)),
            (Part::Index(at), Value::List(list)) => Some(Slot::List(list, *at)),
            _ => None,
        }
    }

    /// See [`Value::memory`].
    pub fn memory(&self) -> usize {
        let names = self.parts.iter().map(|part| if let Part::Name(name) = part { name.len() } else { 0 });
        size_of::<Path>() + self.attribute.len() + size_of_val(&self.parts[..]) + names.sum::<usize>()
    }

    /// Refuses two paths if one contains the other, or if they take the same value for a map and for a list.
    fn check_apart(&self, other: &Path) -> Result<(), BadInput> {
        if self.attribute != other.attribute {
            return Ok(());
        }
        let verb = match self.parts.iter().zip(&other.parts).find(|(a, b)| a != b) {
            None => "overlap",
            Some((Part::Name(_), Part::Index(_)) | (Part::Index(_), Part::Name(_))) => "conflict",
            Some(_) => return Ok(()),
        };
        Err(BadInput::new(format!(
            "Two document paths {verb} with each other; must remove or rewrite one of these paths; \
             path one: {self}, path two: {other}"
        )))
    }
}

/// Refuses paths that overlap or conflict. The error names two of them, in the order in which they were given.
pub(super) fn check_all_apart<'a>(paths: impl Iterator<Item = &'a Path>) -> Result<(), BadInput> {
    let mut sorted = Vec::from_iter(paths.zip(0_usize..));
    sorted.sort_unstable();
    for pair in sorted.windows(2) {
        let (first, second) =
            if pair[0].1 < pair[1].1 { (pair[0].0, pair[1].0) } else { (pair[1].0, pair[0].0) };
        first.check_apart(second)?;
    }
    Ok(())
}

/// As Amazon's errors show a path: `[address, lines, [0]]`.
impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}", echo(&self.attribute))?;
        for part in &self.parts {
            match part {
                Part::Name(name) => write!(f, ", {}", echo(name))?,
                Part::Index(at) => write!(f, ", [{at}]")?,
            }
        }
        f.write_str("]")
    }
}

/// Sorted paths, none of which contains another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Projection(Vec<Path>);

impl Projection {
    pub fn new(mut paths: Vec<Path>) -> Result<Projection, BadInput> {
        check_all_apart(paths.iter())?;
        paths.sort_unstable();
        Ok(Projection(paths))
    }

    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.0.iter()
    }

    /// What the paths find in `item`, in the same shape. The chosen elements of a list close ranks.
    pub fn of(&self, item: &Item) -> Item {
        let mut kept = Item::default();
        for paths in self.0.chunk_by(|a, b| a.attribute == b.attribute) {
            let name = &paths[0].attribute;
            if let Some(value) = item.get(name).and_then(|value| project(value, paths, 0)) {
                kept.insert(name, value);
            }
        }
        kept
    }
}

/// The first `depth` parts of all `paths` lead to `value`.
fn project(value: &Value, paths: &[Path], depth: usize) -> Option<Value> {
    if paths[0].parts.len() == depth {
        return Some(value.clone());
    }
    let mut map = Item::default();
    let mut list = Vec::new();
    for paths in paths.chunk_by(|a, b| a.parts[depth] == b.parts[depth]) {
        let part = &paths[0].parts[depth];
        let Some(kept) = part.find(value).and_then(|inner| project(inner, paths, depth + 1)) else {
            continue;
        };
        match part {
            Part::Name(name) => map.insert(name, kept),
            Part::Index(_) => list.push(kept),
        }
    }
    if !map.is_empty() {
        Some(Value::Map(map))
    } else if !list.is_empty() {
        Some(Value::List(list))
    } else {
        None
    }
}
