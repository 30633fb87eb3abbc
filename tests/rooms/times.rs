//! Times and durations as people write them.

use proptest::prelude::*;
use quoral::text::date::{parse_date, parse_moment};
use quoral::types::time::WallMs;
use quoral::types::units::{self, TIMES};

use crate::dynamodb::seeded;

/// 2026-03-01T14:05:00Z, a Sunday.
const INSTANT: WallMs = WallMs(1_772_373_900_000);

#[test]
fn what_programs_print_is_read_as_the_same_instant() {
    for text in [
        "2026-03-01T14:05:00Z",
        "2026-03-01t14:05:00z",
        "2026-03-01T15:05+01",
        "2026-03-01T15:05:00,000000999+01:00",
        "2026-03-01T15:05:00+0100",
        "2026-03-01 15:05:00 +0100",
        "2026-03-01 15:05:00.000+01",
        "2026-03-01 19:35:00+05:30",
        "2026-03-01 14:05:00,000 UTC",
        "2026-03-01 14:05utc",
        "2026-03-01 15:05:00 UTC+01:00",
        "2026-03-01 15:05:00 GMT +0100",
        "2026-03-01 22:05:00 +0800 CST",
        "2026-03-01T15:05:00+01:00[Europe/Berlin]",
        "2026/03/01 14:05:00Z",
        "20260301T140500Z",
        "Sun 2026-03-01 15:05:00 CET",
        "Sun, 01 Mar 2026 14:05:00 GMT",
        "Sun, 1 Mar 2026 06:05:00 -0800 (PST)",
        "Sun Mar  1 14:05:00 UTC 2026",
        "Sun Mar  1 11:05:00 -03 2026",
        "Sun Mar  1 09:05:00 AM EST 2026",
        "Sun  1 Mar 14:05:00 GMT 2026",
        "Sun 01 Mar 2026 02:05:00 PM UTC",
        "Sun Mar 1 15:05:00 2026 +0100",
        "Sun Mar 01 2026 15:05:00 GMT+0100 (Central European Standard Time)",
        "Sunday, March 1, 2026 2:05 PM UTC",
        "[01/Mar/2026:15:05:00 +0100]",
        "\u{feff}\"2026-03-01T14:05:00.000Z\"\r\n",
        "@1772373900",
        "@1772373900.000999",
        "1772373900",
        "1772373900000",
    ] {
        assert_eq!(parse_date(text), Some(INSTANT), "{text}");
    }
    assert_eq!(parse_date("@1772373900.25"), Some(WallMs(INSTANT.0 + 250)));
}

#[test]
fn a_time_that_would_need_a_guess_is_refused() {
    for text in [
        "",
        "1405",
        "14:05 UTC",
        "2026-03-01",
        "2026-03-01 14:05:00",
        "2026-03-01 02:05:00 PM",
        "2026-03-01 14:05:00 CST",
        "2026-03-01 14:05:00 IST",
        "2026-03-01 14:05:00 PST",
        "2026-03-01 14:05:00 CDT",
        "2026-03-01 14:05:00 UTC (+01:00)",
        "2026-03-01 14:05-15:05",
        "2026-03-01 14:05:00 UTC CET",
        "2026-03-01 14:05:00 GMT+1",
        "2026-03-01T15:05:00 01:00",
        "2026030114",
        "202603011405",
        "20260301140500",
        "03/01/2026 14:05:00 UTC",
        "1 Mar 26 14:05:00 UTC",
        "Mar  1 14:05:00 UTC",
        "Sun Mar  1 14:05:00 2026",
        "Mon, 01 Mar 2026 14:05:00 GMT",
        "@-1",
        "1h30",
        "1 month ago",
    ] {
        assert_eq!(parse_moment(text, INSTANT), None, "{text}");
    }
}

#[test]
fn a_duration_has_any_units_from_the_largest_down() {
    for text in ["90m", "1h30m", "1h 30min", "1.5h", "1.50 hours", "0d1h29m59s1000ms", " 5400 seconds\n"] {
        assert_eq!(units::read(text, &TIMES), Some(5_400_000), "{text}");
    }
    assert_eq!(parse_moment("2 weeks ago", INSTANT), Some(WallMs(INSTANT.0 - 14 * 86_400_000)));
    for text in ["30m1h", "1m1m", "1 0s", "1.s", ".5s", "1.2.3s", "1.0005s", "1,5h", "1M", "1y", "1h-5m"] {
        assert_eq!(units::read(text, &TIMES), None, "{text}");
    }
    assert_eq!(units::read("1.5 GiB", &units::SIZES), Some(3 << 29));
    assert_eq!(units::read("1 week", &units::SIZES), None);
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn a_time_is_read_with_any_offset_and_never_without_one(
        ms in 86_400_000..4_000_000_000_000_u64,
        quarters in -48..=56_i64,
        between in "[T ]",
        point in "[.,]",
        before_zone in "| | UTC| GMT",
        colon in ":?",
    ) {
        let local = WallMs(ms.saturating_add_signed(quarters * 900_000)).utc();
        let local = local.trim_end_matches('Z').replace('T', &between).replace('.', &point);
        let sign = if quarters < 0 { '-' } else { '+' };
        let text = format!("{local}{before_zone}{sign}{:02}{colon}{:02}", quarters.abs() / 4, quarters.abs() % 4 * 15);
        prop_assert_eq!(parse_date(&text), Some(WallMs(ms)), "{}", text);
        prop_assert_eq!(parse_moment(&local, INSTANT), None, "{}", local);
    }

    #[test]
    fn a_duration_is_the_sum_of_its_parts(counts in any::<[Option<u16>; 5]>(), space in " ?") {
        let parts = Vec::from_iter(counts.iter().zip(TIMES).filter_map(|(count, unit)| Some((u64::from((*count)?), unit))));
        let text = String::from_iter(parts.iter().map(|(count, (name, _))| format!("{count}{space}{name}{space}")));
        let sum = parts.iter().map(|(count, (_, size))| count * size).reduce(|sum, part| sum + part);
        prop_assert_eq!(units::read(&text, &TIMES), sum, "{}", text);
    }

    #[test]
    fn no_text_causes_a_panic(text in "([0-9]{1,22}|[-+:.,@/ T\\[\\]()\"ä−]|UTC|Mar|Sun|PM|ms|w| ago){0,12}") {
        let _ = parse_moment(&text, INSTANT);
    }
}
