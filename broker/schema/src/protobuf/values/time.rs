//! Timestamps as in RFC 3339, and durations such as `1.500s`.

use std::ops::Range;

use chrono::{DateTime, SecondsFormat};

pub(super) type SecondsAndNanos = (i64, i64);

const NANOS: Range<i64> = 0..1_000_000_000;
/// The years 1 to 9999, which is all that Protobuf allows.
const TIMESTAMP_SECONDS: Range<i64> = -62_135_596_800..253_402_300_800;
/// Ten thousand years, likewise.
const MAX_DURATION_SECONDS: i64 = 315_576_000_000;

fn in_range((seconds, nanos): SecondsAndNanos) -> Option<SecondsAndNanos> {
    (TIMESTAMP_SECONDS.contains(&seconds) && NANOS.contains(&nanos)).then_some((seconds, nanos))
}

pub(super) fn format_timestamp(time: SecondsAndNanos) -> Option<String> {
    let (seconds, nanos) = in_range(time)?;
    Some(
        DateTime::from_timestamp(seconds, nanos.try_into().ok()?)?
            .to_rfc3339_opts(SecondsFormat::AutoSi, true),
    )
}

pub(super) fn parse_timestamp(text: &str) -> Option<SecondsAndNanos> {
    let time = DateTime::parse_from_rfc3339(text).ok()?;
    in_range((time.timestamp(), time.timestamp_subsec_nanos().into()))
}

pub(super) fn format_duration((seconds, nanos): SecondsAndNanos) -> Option<String> {
    if seconds.checked_abs()? > MAX_DURATION_SECONDS || seconds.signum() * nanos.signum() < 0 {
        return None;
    }
    let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
    Some(format!("{sign}{}{}s", seconds.abs(), format_fraction(nanos.checked_abs()?)?))
}

pub(super) fn parse_duration(text: &str) -> Option<SecondsAndNanos> {
    let (factor, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    let (seconds, nanos) = split_fraction(text.strip_suffix('s')?)?;
    Some((factor * parse_digits(seconds, MAX_DURATION_SECONDS)?, factor * nanos))
}

/// With 0, 3, 6 or 9 digits.
fn format_fraction(nanos: i64) -> Option<String> {
    NANOS
        .contains(&nanos)
        .then(|| format!(".{nanos:09}").trim_end_matches("000").trim_end_matches('.').into())
}

fn split_fraction(text: &str) -> Option<(&str, i64)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let missing_digits = u32::try_from(9_usize.checked_sub(fraction.len())?).ok()?;
    Some((whole, parse_digits(fraction, NANOS.end)? * 10_i64.pow(missing_digits)))
}

fn parse_digits(text: &str, highest: i64) -> Option<i64> {
    text.parse().ok().filter(|&number| number <= highest && !text.starts_with(['+', '-']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_follow_the_calendar() {
        for (text, time) in [
            ("0001-01-01T00:00:00Z", (-62_135_596_800, 0)),
            ("1969-12-31T23:59:59.500Z", (-1, 500_000_000)),
            ("2000-02-29T12:00:00.000010Z", (951_825_600, 10_000)),
            ("9999-12-31T23:59:59.999999999Z", (253_402_300_799, 999_999_999)),
        ] {
            assert_eq!(parse_timestamp(text), Some(time));
            assert_eq!(format_timestamp(time).unwrap(), text);
        }
        assert_eq!(parse_timestamp("1970-01-01T01:30:00+01:30"), Some((0, 0)));
        assert_eq!(parse_timestamp("1970-01-01T00:00:00.1-00:01"), Some((60, 100_000_000)));
        for wrong in
            ["1900-02-29T00:00:00Z", "2000-01-00T00:00:00Z", "2000-01-01T24:00:00Z", "2000-01-01T00:00:00"]
        {
            assert_eq!(parse_timestamp(wrong), None, "{wrong}");
        }
        assert_eq!([(i64::MIN, 0), (0, -1)].map(format_timestamp), [None, None]);
    }

    #[test]
    fn both_parts_of_a_duration_have_its_sign() {
        for (text, time) in [("0s", (0, 0)), ("-0.500s", (0, -500_000_000)), ("3.000000001s", (3, 1))] {
            assert_eq!(parse_duration(text), Some(time));
            assert_eq!(format_duration(time).unwrap(), text);
        }
        assert_eq!(["1", "--1s", "1.0000000001s", "315576000001s"].map(parse_duration), [None; 4]);
        assert_eq!([(i64::MIN, 0), (1, -1)].map(format_duration), [None, None]);
    }
}
