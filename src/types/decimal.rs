//! Text that sorts like a decimal number. Index entries and the sort keys of tables store it, so it must not change.

/// Makes the exponents from -5000 to 4999 four digits. Other numbers have no such text.
const EXPONENT_BIAS: i64 = 5_000;

/// Writes a decimal number as its sign, its exponent and its significant digits. A negative one has the complements of these digits.
pub fn sortable(text: &str) -> Option<String> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let significant = digits.trim_start_matches('0');
    if significant.is_empty() {
        return Some("0".into());
    }
    let exponent = exponent + significant.len() as i64 - fraction.len() as i64 + EXPONENT_BIAS;
    if !(0..2 * EXPONENT_BIAS).contains(&exponent) {
        return None;
    }
    let magnitude = format!("{exponent:04}{}", significant.trim_end_matches('0'));
    if unsigned.len() == text.len() {
        return Some(format!("1{magnitude}"));
    }
    // The colon sorts after each digit, so -1 comes after -1.5.
    let complement = magnitude.bytes().map(|digit| char::from(b'9' - digit + b'0'));
    Some(['-'].into_iter().chain(complement).chain([':']).collect())
}

/// Reads what [`sortable`] has written, and returns the number with an exponent. Some other texts are read too.
pub fn from_sortable(text: &str) -> Option<String> {
    if text == "0" {
        return Some(text.into());
    }
    let (sign, magnitude) = match text.strip_prefix('-') {
        Some(negative) => {
            let complement = |digit: char| char::from_digit(9 - digit.to_digit(10)?, 10);
            ("-", negative.strip_suffix(':')?.chars().map(complement).collect::<Option<String>>()?)
        }
        None => ("", text.strip_prefix('1')?.to_owned()),
    };
    let (exponent, digits) = magnitude.split_at_checked(4)?;
    Some(format!("{sign}0.{digits}e{}", exponent.parse::<i64>().ok()? - EXPONENT_BIAS))
}
