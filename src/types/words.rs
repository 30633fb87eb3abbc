//! Phrases that the decisions of the lowest layers share with the reports for people.

/// The first three of these names, and the number of the others.
pub fn some_of(mut names: Vec<String>) -> String {
    let others = names.len().saturating_sub(3);
    names.truncate(3);
    let more = if others > 0 { format!(" and {others} more") } else { String::new() };
    names.join(", ") + &more
}
