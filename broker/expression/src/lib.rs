//! Regular expressions in the dialects that Kafka's users write.
//!
//! | used for | dialect | engine |
//! |---|---|---|
//! | subscriptions of consumer groups, lists of transactions | RE2, as RE2/J reads it: [`Re2`] | linear time |
//! | `ssl.principal.mapping.rules`, `match` of client metrics | Java's: [`Java`] | backtracks, up to a limit |
//!
//! Clients send patterns of the first kind, so matching must take linear time. Administrators write the second kind, which has
//! look-around and back-references. This crate translates both for the engines, so a pattern means the same wherever it is
//! checked or used.

mod classes;
mod cost;
mod java;
mod re2;
mod replacement;
mod translate;
mod work;

pub use cost::{Cost, STATES_PER_CLASS, STATES_PER_UNICODE_CLASS};
pub use java::{Java, TooCostly};
pub use re2::Re2;
pub use replacement::Replacement;
pub use work::Work;

/// Bytes of a pattern.
const PATTERN_BYTES_MAX: usize = 8 * 1024;
/// Bytes of a compiled pattern, and of what its automaton may cache while it matches.
const COMPILED_BYTES_MAX: usize = 1 << 20;

fn check_length(pattern: &str) -> Result<(), String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// What an engine says is wrong, without the pattern: that is the translated one, which nobody wrote.
fn reason(error: &impl ToString) -> String {
    let text = error.to_string();
    let last = text.lines().last().unwrap_or_default().trim();
    last.strip_prefix("error: ").unwrap_or(last).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `%` and two hexadecimal digits stand for signs that a table cannot hold.
    fn text(field: &str) -> String {
        field.replace("%0a", "\n").replace("%09", "\t").replace("%0d", "\r").replace("%25", "%")
    }

    /// What RE2/J 1.8 and Java 17 made of these patterns: a 1 for each text that matches as a whole, `!` where it is refused. Java's
    /// `\X`, flags `U` and `x`, and repetitions of nothing are refused here.
    #[test]
    fn patterns_mean_what_they_mean_in_java() {
        let mut lines = include_str!("testdata/patterns.tsv").lines();
        let texts: Vec<String> = lines.next().unwrap().split('\t').skip(1).map(text).collect();
        let mut wrong = Vec::new();
        for line in lines {
            let [dialect, pattern, expected] = line.split('\t').collect::<Vec<_>>()[..] else {
                panic!("{line}")
            };
            let pattern = text(pattern);
            let given = match dialect {
                "re2" => Re2::new(&pattern).map(|compiled| {
                    texts
                        .iter()
                        .map(|text| if compiled.is_match(text) { '1' } else { '0' })
                        .collect::<String>()
                }),
                _ => Java::new(&pattern).map(|compiled| {
                    texts
                        .iter()
                        .map(|text| if compiled.is_match(text) == Ok(true) { '1' } else { '0' })
                        .collect()
                }),
            };
            let is_refused = expected.starts_with(['!', '?']);
            match given {
                Ok(given) if given == expected => {}
                Err(_) if is_refused => {}
                given => wrong.push(format!("{dialect} {pattern:?}: {expected} {given:?}")),
            }
        }
        assert!(wrong.is_empty(), "{}\n{}", wrong.len(), wrong.join("\n"));
    }
}
