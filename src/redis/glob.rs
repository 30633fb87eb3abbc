//! The patterns of `MATCH` and `KEYS`: `*`, `?`, classes such as `[^a-c]`, and `\` before a byte that means itself.
//!
//! After a mismatch only the last `*` takes one more byte, because it can take whatever an earlier one could. So the work is at most
//! the product of the two lengths. A budget of steps bounds that too.

use crate::types::limits::GLOB_STEPS_MAX;

/// Whether the whole text matches. It does not if finding out takes over `GLOB_STEPS_MAX` steps.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_within(pattern, text, &mut { GLOB_STEPS_MAX }) == Some(true)
}

/// Takes a step from the budget for each byte of the pattern that it looks at, and returns `None` if that is used up.
pub fn matches_within(mut pattern: &[u8], mut text: &[u8], budget: &mut usize) -> Option<bool> {
    if text.is_empty() {
        // In Redis, `**` does not match the empty text.
        return Some(matches!(pattern, [] | [b'*']));
    }
    // The pattern after the last star, and the text after what that star has taken.
    let mut retry: Option<(&[u8], &[u8])> = None;
    loop {
        *budget = budget.checked_sub(1)?;
        match (pattern, text) {
            ([b'*'], _) | ([], []) => return Some(true),
            ([b'*', rest @ ..], _) => {
                pattern = rest;
                retry = Some((pattern, text));
                continue;
            }
            (_, []) => return Some(false),
            ([], _) => {}
            (_, [byte, later @ ..]) => {
                let (is_match, rest) = match_byte(pattern, *byte);
                *budget = budget.checked_sub(pattern.len() - rest.len() - 1)?;
                if is_match {
                    (pattern, text) = (rest, later);
                    continue;
                }
            }
        }
        let Some((after_star, [_, later @ ..])) = retry else { return Some(false) };
        (pattern, text) = (after_star, later);
        retry = Some((pattern, text));
    }
}

/// Whether the first element of the pattern matches the byte, and the pattern after that element.
fn match_byte(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    let (is_negated, mut class) = match pattern {
        [] => return (false, pattern),
        [b'[', b'^', class @ ..] => (true, class),
        [b'[', class @ ..] => (false, class),
        [b'?', rest @ ..] => return (true, rest),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => return (*literal == byte, rest),
    };
    let mut is_member = false;
    loop {
        let (from, to, rest) = match class {
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [b']', rest @ ..] | rest @ [] => return (is_member != is_negated, rest),
            [from, b'-', to, rest @ ..] => (from, to, rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        is_member |= (from.min(to)..=from.max(to)).contains(&&byte);
        class = rest;
    }
}
