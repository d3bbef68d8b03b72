//! Equality and arithmetic as JSON Schema means them: `1.0` is `1`, and `0.3` is a multiple of `0.1`.

use std::cmp::Ordering;
use std::fmt::{self, Display};

use serde_json::Value;

use crate::{Budget, SchemaError};

/// Printing a number or sorting a key into place.
const STEPS_PER_PART: usize = 3;

/// A number in decimal: `digits` times ten to the `exponent`. The digits never end in zero, so equal
/// numbers have equal fields.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Number {
    is_negative: bool,
    digits: u64,
    exponent: i32,
}

impl From<&serde_json::Number> for Number {
    fn from(number: &serde_json::Number) -> Self {
        let approximate = number.as_f64().unwrap_or_default();
        let whole = number.as_u64().or(number.as_i64().map(i64::unsigned_abs));
        let parts = whole.map(|digits| (digits, 0)).or_else(|| shortest_digits(approximate.abs()));
        let Some((mut digits @ 1.., mut exponent)) = parts else { return Self::default() };
        while digits.is_multiple_of(10) {
            digits /= 10;
            exponent += 1;
        }
        Self { is_negative: approximate < 0.0, digits, exponent }
    }
}

fn shortest_digits(number: f64) -> Option<(u64, i32)> {
    let text = format!("{number:e}").replace('.', "");
    let (digits, exponent) = text.split_once('e')?;
    Some((digits.parse().ok()?, exponent.parse::<i32>().ok()? + 1 - i32::try_from(digits.len()).ok()?))
}

impl Number {
    pub(super) fn is_integer(self) -> bool {
        self.exponent >= 0
    }

    /// The number as a length, if it is one. Those that no length reaches are all the same.
    pub(super) fn as_count(self) -> Option<usize> {
        let exponent = u32::try_from(self.exponent).ok().filter(|_| !self.is_negative)?;
        Some(
            usize::try_from(self.digits.saturating_mul(10_u64.saturating_pow(exponent)))
                .unwrap_or(usize::MAX),
        )
    }

    pub(super) fn is_multiple_of(self, divisor: Self) -> bool {
        let Ok(zeros) = u32::try_from(self.exponent - divisor.exponent) else { return self.digits == 0 };
        // Each zero behind the digits cancels one 2 and one 5 of the divisor.
        let mut rest = divisor.digits;
        for factor in [2, 5] {
            for _ in 0..zeros {
                if !rest.is_multiple_of(factor) {
                    break;
                }
                rest /= factor;
            }
        }
        self.digits.is_multiple_of(rest)
    }

    /// The place of the first digit, and the digits filled up to one length. Zero has neither.
    fn magnitude(self) -> Option<(i32, u128)> {
        let places = self.digits.checked_ilog10()?;
        Some((
            self.exponent + places.cast_signed(),
            u128::from(self.digits) * 10_u128.pow(u64::MAX.ilog10() - places),
        ))
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_size = self.magnitude().cmp(&other.magnitude());
        other.is_negative.cmp(&self.is_negative).then(if self.is_negative {
            by_size.reverse()
        } else {
            by_size
        })
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Display for Number {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        let (digits, places) = (u128::from(self.digits), self.exponent.unsigned_abs());
        match 10_u64.checked_pow(places).map(u128::from) {
            Some(scale) if self.is_integer() => write!(out, "{sign}{}", digits * scale),
            Some(scale) => write!(out, "{sign}{}.{:02$}", digits / scale, digits % scale, places as usize),
            None => write!(out, "{sign}{digits}e{}", self.exponent),
        }
    }
}

/// A JSON text that is the same for equal values, so that sets of values need no pairwise comparison.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct ValueKey(String);

impl ValueKey {
    pub(super) fn new(value: &Value, budget: &mut Budget) -> Result<Self, SchemaError> {
        let mut key = Self(String::new());
        key.append(value, budget)?;
        budget.spend_on_bytes(key.0.len() * 2)?;
        Ok(key)
    }

    pub(super) fn text(&self) -> &str {
        &self.0
    }

    fn append(&mut self, value: &Value, budget: &mut Budget) -> Result<(), SchemaError> {
        budget.spend(STEPS_PER_PART)?;
        match value {
            Value::Number(number) => self.0.push_str(&Number::from(number).to_string()),
            Value::Array(items) => {
                self.0.push('[');
                for item in items {
                    self.append(item, budget)?;
                    self.0.push(',');
                }
                self.close(']');
            }
            Value::Object(members) => {
                let mut members: Vec<_> = members.iter().collect();
                members.sort_unstable_by_key(|(name, _)| *name);
                self.0.push('{');
                for (name, member) in members {
                    self.append(&name.as_str().into(), budget)?;
                    self.0.push(':');
                    self.append(member, budget)?;
                    self.0.push(',');
                }
                self.close('}');
            }
            _ => self.0.push_str(&value.to_string()),
        }
        Ok(())
    }

    fn close(&mut self, bracket: char) {
        self.0.truncate(self.0.trim_end_matches(',').len());
        self.0.push(bracket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> Number {
        Number::from(&text.parse::<serde_json::Number>().unwrap())
    }

    #[test]
    fn numbers_are_ordered_and_printed_exactly() {
        let ascending =
            ["-1e22", "-10", "-9.5", "0", "0.05", "1", "18446744073709551614", "18446744073709551615"];
        assert!(ascending.map(number).is_sorted_by(|left, right| left < right));
        assert_eq!(ascending.map(|text| number(text).to_string()), ascending);
        assert_eq!(number("-0.0"), number("0"));
    }

    #[test]
    fn multiples_are_decimal() {
        for (multiple, divisor) in
            [("0.3", "0.1"), ("19.99", "0.01"), ("0", "70"), ("-100", "4"), ("1e300", "0.5")]
        {
            assert!(number(multiple).is_multiple_of(number(divisor)), "{multiple}");
        }
        for (other, divisor) in [("0.35", "0.1"), ("10", "4"), ("5", "10"), ("1e300", "3"), ("1", "0")] {
            assert!(!number(other).is_multiple_of(number(divisor)), "{other}");
        }
    }

    #[test]
    fn keys_ignore_order_and_notation() {
        let value = serde_json::json!({"b": [1.0, "1", []], "a": null});
        assert_eq!(
            ValueKey::new(&value, &mut Budget::default()).unwrap().text(),
            r#"{"a":null,"b":[1,"1",[]]}"#
        );
    }
}
