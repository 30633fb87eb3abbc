//! DynamoDB's numbers: exact decimals with up to 38 significant digits. So many digits fit into a `u128`, and so does their sum.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Neg;
use std::str::FromStr;

use super::error::{BadInput, echo};

const DIGITS: u32 = 38;
/// The range of the power of ten of the first digit.
const MAGNITUDE_MIN: i64 = -130;
const MAGNITUDE_MAX: i64 = 125;

/// `digits` times ten to the power of `exponent`. `digits` has no trailing zero, so equal numbers have equal fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Number {
    is_negative: bool,
    digits: u128,
    exponent: i64,
}

fn too_precise() -> BadInput {
    BadInput::new("Attempting to store more than 38 significant digits in a Number")
}

impl Number {
    fn new(is_negative: bool, mut digits: u128, mut exponent: i64) -> Result<Number, BadInput> {
        if digits == 0 {
            return Ok(Number::default());
        }
        while digits.is_multiple_of(10) {
            digits /= 10;
            exponent += 1;
        }
        let number = Number { is_negative, digits, exponent };
        if number.length() > DIGITS {
            return Err(too_precise());
        }
        match number.magnitude() {
            ..MAGNITUDE_MIN => Err(BadInput::new(
                "Number underflow. Attempting to store a number with magnitude smaller than supported range",
            )),
            MAGNITUDE_MIN..=MAGNITUDE_MAX => Ok(number),
            _ => Err(BadInput::new(
                "Number overflow. Attempting to store a number with magnitude larger than supported range",
            )),
        }
    }

    fn length(self) -> u32 {
        self.digits.checked_ilog10().map_or(0, |log| log + 1)
    }

    fn magnitude(self) -> i64 {
        self.exponent + i64::from(self.length()) - 1
    }

    /// What the number adds to the size of an item, in bytes.
    pub fn size(self) -> usize {
        self.length().div_ceil(2) as usize + 1
    }

    /// The exact sum. It is an error, and is never rounded, if it needs more digits.
    pub fn plus(self, other: Number) -> Result<Number, BadInput> {
        if self.digits == 0 {
            return Ok(other);
        }
        if other.digits == 0 {
            return Ok(self);
        }
        let exponent = self.exponent.min(other.exponent);
        // After an overflow the sum would have at least 39 digits, and the last one would not be zero.
        let aligned = |number: Number| {
            let factor = 10_u128.checked_pow((number.exponent - exponent) as u32);
            factor.and_then(|factor| number.digits.checked_mul(factor)).ok_or_else(too_precise)
        };
        let left = aligned(self)?;
        let right = aligned(other)?;
        if self.is_negative == other.is_negative {
            return Number::new(self.is_negative, left.checked_add(right).ok_or_else(too_precise)?, exponent);
        }
        let is_negative = if left > right { self.is_negative } else { other.is_negative };
        Number::new(is_negative, left.abs_diff(right), exponent)
    }
}

impl Neg for Number {
    type Output = Number;

    fn neg(self) -> Number {
        Number { is_negative: !self.is_negative && self.digits != 0, ..self }
    }
}

impl From<u64> for Number {
    fn from(whole: u64) -> Number {
        Number::new(false, whole.into(), 0).expect("a u64 has at most 20 digits")
    }
}

impl FromStr for Number {
    type Err = BadInput;

    fn from_str(text: &str) -> Result<Number, BadInput> {
        let no_number =
            || BadInput::new(format!("The parameter cannot be converted to a numeric value: {}", echo(text)));
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let exponent: i32 = exponent.parse().map_err(|_| no_number())?;
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let written = || whole.bytes().chain(fraction.bytes());
        let length = whole.len() + fraction.len();
        if length == 0 || !written().all(|byte| byte.is_ascii_digit()) {
            return Err(no_number());
        }
        let zeros = written().rev().take_while(|digit| *digit == b'0').count();
        let append = |digits: u128, digit: u8| digits.checked_mul(10)?.checked_add((digit - b'0').into());
        let digits = written().take(length - zeros).try_fold(0, append).ok_or_else(too_precise)?;
        Number::new(text.starts_with('-'), digits, i64::from(exponent) + zeros as i64 - fraction.len() as i64)
    }
}

/// Without an exponent and without needless zeros. Partition keys are stored in this form, so it must not change.
impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        let places = self.exponent.unsigned_abs() as usize;
        if self.exponent >= 0 {
            return write!(f, "{sign}{}{:0<places$}", self.digits, "");
        }
        let padded = format!("{:0width$}", self.digits, width = places + 1);
        let (whole, fraction) = padded.split_at(padded.len() - places);
        write!(f, "{sign}{whole}.{fraction}")
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Number) -> Ordering {
        let absolute = |number: &Number| {
            let padded = number.digits * 10_u128.pow(DIGITS - number.length());
            (number.digits != 0, number.magnitude(), padded)
        };
        match (self.is_negative, other.is_negative) {
            (false, false) => absolute(self).cmp(&absolute(other)),
            (true, true) => absolute(other).cmp(&absolute(self)),
            (true, false) => Ordering::Less,
            (false, true) => Ordering::Greater,
        }
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Number) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
