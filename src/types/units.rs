//! Times and sizes with their units, as people write them: `3h`, `1h30m`, `64MiB`.

/// The names of units and their sizes, from the largest one. The last one has the size 1.
pub type Units = [(&'static str, u64); 5];

/// Units of time, in milliseconds.
pub const TIMES: Units = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
/// Units of sizes, in bytes.
pub const SIZES: Units = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// Further names for times, each with its unit in [`TIMES`] and the number of those. Months and years have no fixed length.
const LONG_NAMES: [(&[&str], &str, u64); 6] = [
    (&["w", "week", "weeks"], "d", 7),
    (&["day", "days"], "d", 1),
    (&["hr", "hrs", "hour", "hours"], "h", 1),
    (&["min", "mins", "minute", "minutes"], "m", 1),
    (&["sec", "secs", "second", "seconds"], "s", 1),
    (&["msec", "millisecond", "milliseconds"], "ms", 1),
];

/// Reads numbers with their units, from the largest unit down, such as `3h`, `1h30m` or `1.5 hours`. Returns `None` if it is
/// something else, or no whole number of the smallest unit. A result that is too large for the type becomes the greatest possible one.
pub fn read(text: &str, units: &Units) -> Option<u64> {
    let mut rest = text.trim();
    let mut sum: u64 = 0;
    let mut last_size = u64::MAX;
    loop {
        let (number, behind) = split_while(rest, |c| c.is_ascii_digit() || c == '.');
        let (name, behind) = split_while(behind.trim_start(), |c| c.is_ascii_alphabetic());
        let size = size_of_unit(name, units).filter(|size| *size < last_size)?;
        sum = sum.saturating_add(product(number, size)?);
        last_size = size;
        rest = behind.trim_start();
        if rest.is_empty() {
            return Some(sum);
        }
    }
}

fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

fn size_of_unit(name: &str, units: &Units) -> Option<u64> {
    let long = LONG_NAMES.iter().find(|(names, ..)| names.contains(&name));
    let (name, count) = long.map_or((name, 1), |(_, short, count)| (*short, *count));
    units.iter().find(|(known, _)| *known == name).map(|(_, size)| size * count)
}

/// Multiplies a decimal number without rounding. `None` unless the result is whole.
fn product(number: &str, size: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let denominator = 10_u64.checked_pow(fraction.len().try_into().ok()?)?;
    let numerator = fraction.parse::<u64>().ok()?.checked_mul(size)?;
    let of_whole = whole.parse::<u64>().ok()?.saturating_mul(size);
    numerator.is_multiple_of(denominator).then_some(of_whole.saturating_add(numerator / denominator))
}

/// Writes a number in the largest unit in which it is whole.
pub fn show(number: u64, units: &Units) -> String {
    let is_whole = |(_, size): &&(&str, u64)| number > 0 && number.is_multiple_of(*size);
    let (unit, size) = units.iter().find(is_whole).unwrap_or(&units[units.len() - 1]);
    format!("{}{unit}", number / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_shown_is_read_again() {
        for (number, shown) in
            [(0, "0ms"), (1, "1ms"), (1_500, "1500ms"), (90_000, "90s"), (10_800_000, "3h")]
        {
            assert_eq!((&*show(number, &TIMES), read(shown, &TIMES)), (shown, Some(number)));
        }
        for (number, shown) in [(1_000, "1000B"), (64 << 20, "64MiB"), (u64::MAX, "18446744073709551615B")] {
            assert_eq!((&*show(number, &SIZES), read(shown, &SIZES)), (shown, Some(number)));
        }
        assert_eq!(read("99999999999TiB", &SIZES), Some(u64::MAX));
        for text in ["", "7", "h", "-3h", "0.5ms", "1h30", "3H", "3hh", "99999999999999999999s"] {
            assert_eq!(read(text, &TIMES), None, "{text}");
        }
    }
}
