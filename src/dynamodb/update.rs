//! What `UpdateItem` does to an item. Nodes send these types to each other, so new variants go to the end, and need a new level.
//!
//! Invariants:
//! 1. All operands and list positions refer to the old item. So `SET a = b, b = a` swaps, and the order of actions does not matter.
//! 2. New values are counted as they are made. An update that would copy a large attribute many times fails after the first copies.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::error::BadInput;
use super::limits::{ITEM_BYTES, NESTING};
use super::number::Number;
use super::path::{Part, Path, Projection, Slot, check_all_apart};
use super::value::{Item, Scalar, Value};

/// Nested calls of `list_append` may copy the largest item about this many times.
const COPIES_MAX: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Function {
    Plus,
    Minus,
    ListAppend,
    IfNotExists,
}

/// A part of the right side of a `SET`. A function takes the two results before it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Term {
    Path(Path),
    Value(Arc<Value>),
    Function(Function),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Action {
    /// The terms are in postfix order.
    Set(Vec<Term>),
    Remove,
    /// Adds to a number, a set or a list. Only the old parameter `AttributeUpdates` can name a list.
    Add(Arc<Value>),
    /// Takes members out of a set, and removes the set if none is left.
    Delete(Arc<Value>),
}

/// The actions, sorted by their paths.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Update(Vec<(Path, Action)>);

#[derive(Debug, Default)]
pub struct Updated {
    pub item: Item,
    /// What `UPDATED_NEW` returns.
    pub written: Item,
}

fn missing() -> BadInput {
    BadInput::new("The provided expression refers to an attribute that does not exist in the item")
}

fn wrong_type() -> BadInput {
    BadInput::new("An operand in the update expression has an incorrect data type")
}

fn check_size(bytes: usize) -> Result<(), BadInput> {
    if bytes > ITEM_BYTES {
        return Err(BadInput::new("Item size to update has exceeded the maximum allowed size"));
    }
    Ok(())
}

fn number(value: &Value) -> Result<Number, BadInput> {
    if let Value::Scalar(Scalar::Number(number)) = value { Ok(*number) } else { Err(wrong_type()) }
}

fn append(front: &Value, back: &Value) -> Result<Value, BadInput> {
    let (Value::List(front), Value::List(back)) = (front, back) else { return Err(wrong_type()) };
    Ok(Value::List([&front[..], back].concat()))
}

/// The members of two sets of one type.
fn sets<'a>(left: &'a Value, right: &'a Value) -> Result<(&'a [Scalar], &'a [Scalar]), BadInput> {
    match (left, right) {
        (Value::Set(one), Value::Set(other)) if left.type_name() == right.type_name() => Ok((one, other)),
        _ => Err(wrong_type()),
    }
}

fn add(old: &Value, added: &Value) -> Result<Value, BadInput> {
    match added {
        Value::List(_) => append(old, added),
        Value::Set(_) => {
            let (old, added) = sets(old, added)?;
            let mut members = [old, added].concat();
            members.sort_unstable();
            members.dedup();
            Ok(Value::Set(members))
        }
        _ => Ok(number(old)?.plus(number(added)?)?.into()),
    }
}

/// An error is a result like any other, because `if_not_exists` may discard it.
type Computed<'a> = Result<Cow<'a, Value>, BadInput>;

impl Function {
    /// `copied` counts the bytes of all lists that the update has joined.
    fn of<'a>(self, left: Computed<'a>, right: Computed<'a>, copied: &mut usize) -> Computed<'a> {
        Ok(Cow::Owned(match self {
            Function::IfNotExists => return left.or(right),
            Function::Plus => number(&*left?)?.plus(number(&*right?)?)?.into(),
            Function::Minus => number(&*left?)?.plus(-number(&*right?)?)?.into(),
            Function::ListAppend => {
                check_size(*copied / COPIES_MAX)?;
                let (front, back) = (left?, right?);
                *copied += front.size() + back.size();
                append(&front, &back)?
            }
        }))
    }
}

fn compute<'a>(terms: &'a [Term], item: &'a Item, copied: &mut usize) -> Computed<'a> {
    let mut stack: Vec<Computed<'a>> = Vec::new();
    for term in terms {
        let result = match term {
            Term::Path(path) => path.find(item).map(Cow::Borrowed).ok_or_else(missing),
            Term::Value(value) => Ok(Cow::Borrowed(&**value)),
            Term::Function(function) => {
                let right = stack.pop().ok_or_else(missing)?;
                let left = stack.pop().ok_or_else(missing)?;
                function.of(left, right, copied)
            }
        };
        stack.push(result);
    }
    stack.pop().ok_or_else(missing)?
}

impl Action {
    /// What replaces `old`, which is a value of `item`. `None` means nothing.
    fn result(
        &self,
        old: Option<&Value>,
        item: &Item,
        copied: &mut usize,
    ) -> Result<Option<Value>, BadInput> {
        Ok(match (self, old) {
            (Action::Set(terms), _) => Some(compute(terms, item, copied)?.into_owned()),
            (Action::Remove, _) | (Action::Delete(_), None) => None,
            (Action::Add(added), None) => Some(Value::clone(added)),
            (Action::Add(added), Some(old)) => Some(add(old, added)?),
            (Action::Delete(deleted), Some(old)) => {
                let (old, deleted) = sets(old, deleted)?;
                let mut kept = old.to_vec();
                kept.retain(|member| deleted.binary_search(member).is_err());
                if kept.is_empty() { None } else { Some(Value::Set(kept)) }
            }
        })
    }

    /// Whether it can make an item larger.
    fn grows(&self) -> bool {
        matches!(self, Action::Set(_) | Action::Add(_))
    }

    fn memory(&self) -> usize {
        let of_term = |term: &Term| match term {
            Term::Path(path) => path.memory(),
            Term::Value(value) => value.memory(),
            Term::Function(_) => size_of::<Term>(),
        };
        match self {
            Action::Set(terms) => terms.iter().map(of_term).sum(),
            Action::Remove => 0,
            Action::Add(value) | Action::Delete(value) => value.memory(),
        }
    }
}

impl Update {
    /// Refuses paths that overlap.
    pub fn new(mut actions: Vec<(Path, Action)>) -> Result<Update, BadInput> {
        check_all_apart(actions.iter().map(|(path, _)| path))?;
        actions.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        Ok(Update(actions))
    }

    /// Whether an action changes this attribute or a part of it.
    pub fn touches(&self, attribute: &str) -> bool {
        self.0.iter().any(|(path, _)| path.attribute == attribute)
    }

    /// Whether there are actions, and all of them take something away.
    pub fn only_removes(&self) -> bool {
        !self.0.is_empty() && !self.0.iter().any(|(_, action)| action.grows())
    }

    /// Whether it leaves a missing item missing, without an error. To remove a part of a missing attribute is an error.
    pub fn ignores_missing_item(&self) -> bool {
        self.only_removes() && self.0.iter().all(|(path, _)| path.parts.is_empty())
    }

    /// The value that an action sets or adds to this whole attribute, if it is the same for all items.
    pub fn constant(&self, attribute: &str) -> Option<&Value> {
        let (_, action) =
            self.0.iter().find(|(path, _)| path.attribute == attribute && path.parts.is_empty())?;
        match action {
            Action::Set(terms) => {
                if let [Term::Value(value)] = &terms[..] {
                    Some(&**value)
                } else {
                    None
                }
            }
            Action::Add(value) => Some(&**value),
            Action::Remove | Action::Delete(_) => None,
        }
    }

    /// The parts of the right sides of all `SET` actions.
    pub fn terms(&self) -> impl Iterator<Item = &Term> {
        self.0.iter().flat_map(|(_, action)| if let Action::Set(terms) = action { &terms[..] } else { &[] })
    }

    /// The paths that it changes or reads.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        let read =
            self.terms().filter_map(|term| if let Term::Path(path) = term { Some(path) } else { None });
        self.0.iter().map(|(path, _)| path).chain(read)
    }

    /// What `UPDATED_OLD` returns.
    pub fn changed_paths(&self) -> Result<Projection, BadInput> {
        Projection::new(self.0.iter().map(|(path, _)| path.clone()).collect())
    }

    /// See [`Value::memory`].
    pub fn memory(&self) -> usize {
        self.0.iter().map(|(path, action)| path.memory() + action.memory()).sum()
    }

    pub fn apply(&self, old: &Item) -> Result<Updated, BadInput> {
        let mut new = old.clone();
        if self.0.iter().any(|(path, _)| path.slot(&mut new).is_none()) {
            let text = "The document path provided in the update expression is invalid for update";
            return Err(BadInput::new(text));
        }
        let mut removed = Vec::new();
        let mut written = Vec::new();
        let mut written_bytes = 0;
        let mut copied = 0;
        for (path, action) in &self.0 {
            let before = path.find(old);
            match action.result(before, old, &mut copied)? {
                Some(value) => {
                    written_bytes += value.size();
                    check_size(written_bytes)?;
                    written.push(set(&mut new, path, value)?);
                }
                None if before.is_some() => removed.push(path),
                None => {}
            }
        }
        let written = Projection::new(written)?.of(&new);
        // A removal moves the later elements of its list, so those go first.
        for path in removed.into_iter().rev() {
            match path.slot(&mut new) {
                Some(Slot::Map(map, name)) => map.remove(name),
                Some(Slot::List(list, at)) if at < list.len() => drop(list.remove(at)),
                Some(Slot::List(..)) | None => {}
            }
        }
        check_size(new.size())?;
        Ok(Updated { item: new, written })
    }
}

/// Returns where the value is now, because a position beyond the end of a list appends.
fn set(item: &mut Item, path: &Path, value: Value) -> Result<Path, BadInput> {
    if path.parts.len() + value.depth() >= NESTING {
        return Err(BadInput::new("Nesting Levels have exceeded supported limits"));
    }
    let mut written = path.clone();
    match path.slot(item).ok_or_else(missing)? {
        Slot::Map(map, name) => map.insert(name, value),
        Slot::List(list, at) if at < list.len() => list[at] = value,
        Slot::List(list, _) => {
            written.parts[path.parts.len() - 1] = Part::Index(list.len());
            list.push(value);
        }
    }
    Ok(written)
}
