//! Numbers, strings, lists of values, and limits of any kind.

use std::cmp::Ordering;
use std::fmt::Display;

use indexmap::IndexSet;

use super::{Judge, Outcome};
use crate::error::excerpt;
use crate::json::model::{Limits, NumberRules, StringRules};
use crate::json::values::ValueKey;

impl Judge<'_, '_> {
    /// `keywords` name the lower and the upper limit.
    pub(super) fn limits<Limit: Ord + Display>(
        &mut self,
        read: Limits<Limit>,
        written: Limits<Limit>,
        keywords: [&str; 2],
    ) {
        let [lower, upper] = keywords;
        for (keyword, read, written, tighter, change) in [
            (lower, read.least, written.least, Ordering::Greater, "INCREASED"),
            (upper, read.most, written.most, Ordering::Less, "DECREASED"),
        ] {
            match (read, written) {
                (Some(read), None) => self.comparison.problem(&code(keyword, "ADDED"), &[keyword], || {
                    format!("the reader has a limit of {read} and the writer has none")
                }),
                (Some(read), Some(written)) if read.cmp(&written) == tighter => {
                    self.comparison.problem(&code(keyword, change), &[keyword], || {
                        format!(
                            "the reader's limit of {read} is tighter than the writer's limit of {written}"
                        )
                    });
                }
                _ => {}
            }
        }
    }

    pub(super) fn numbers(&mut self, read: &NumberRules, written: &NumberRules) {
        if read.is_integer && !written.is_integer {
            self.problem("TYPE_NARROWED", &[], "the reader has integer where the writer has number");
        }
        self.limits(read.inclusive, written.inclusive, ["minimum", "maximum"]);
        self.limits(read.exclusive, written.exclusive, ["exclusiveMinimum", "exclusiveMaximum"]);
        let Some(divisor) = read.multiple_of else { return };
        let code = match written.multiple_of {
            Some(step) if step.is_multiple_of(divisor) => return,
            Some(step) if divisor.is_multiple_of(step) => "MULTIPLE_OF_EXPANDED",
            Some(_) => "MULTIPLE_OF_CHANGED",
            None => "MULTIPLE_OF_ADDED",
        };
        self.comparison
            .problem(code, &["multipleOf"], || format!("only the reader requires multiples of {divisor}"));
    }

    pub(super) fn strings(&mut self, read: &StringRules, written: &StringRules) -> Outcome {
        self.limits(read.length, written.length, ["minLength", "maxLength"]);
        let Some(pattern) = &read.pattern else { return Ok(()) };
        if read.pattern != written.pattern {
            let code = if written.pattern.is_some() { "PATTERN_CHANGED" } else { "PATTERN_ADDED" };
            self.problem(code, &["pattern"], "the reader has a pattern that the writer does not have");
        }
        self.pay_for(pattern)
    }

    pub(super) fn enums(&mut self, read: &IndexSet<ValueKey>, written: &IndexSet<ValueKey>) -> Outcome {
        written.iter().try_for_each(|value| self.pay_for(value.text()))?;
        if let Some(missing) = written.difference(read).next() {
            let has_new_values = written.intersection(read).count() < read.len();
            let code = if has_new_values { "ENUM_ARRAY_CHANGED" } else { "ENUM_ARRAY_NARROWED" };
            self.comparison
                .problem(code, &["enum"], || format!("only the writer allows {}", excerpt(missing.text())));
        }
        Ok(())
    }
}

/// Makes `MAX_LENGTH_ADDED` of `maxLength` and `ADDED`.
fn code(keyword: &str, change: &str) -> String {
    let mut code = String::new();
    for letter in keyword.chars() {
        code.extend(letter.is_ascii_uppercase().then_some('_'));
        code.push(letter.to_ascii_uppercase());
    }
    code + "_" + change
}
