//! The characters of users that no terminal, log or page may get raw.

/// Whether a terminal acts on this character instead of showing it. The marks that reorder text count, too.
pub fn is_active(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
