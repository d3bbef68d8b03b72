//! Translates a dialect for the engines. Every character that could have another meaning there is written as a number, so only
//! the structure of the pattern can act as syntax.

use std::collections::BTreeSet;
use std::fmt::Write;

/// The syntax of a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// RE2/J, of version 1.8.
    Re2,
    /// `java.util.regex`.
    Java,
}

/// The pattern for the engine of its dialect, or what is wrong with it.
pub(crate) fn translate(pattern: &str, dialect: Dialect) -> Result<String, String> {
    let mut translator = Translator {
        dialect,
        signs: pattern.chars().collect(),
        at: 0,
        out: String::new(),
        groups: 0,
        names: BTreeSet::new(),
        ignores_case: false,
    };
    translator.all()?;
    let classes =
        || ["[", r"\p", r"\P"].iter().map(|start| translator.out.matches(start).count()).sum::<usize>();
    if translator.ignores_case && classes() > FOLDED_CLASSES_MAX {
        return Err(format!("it ignores case and has more than {FOLDED_CLASSES_MAX} character classes"));
    }
    Ok(translator.out)
}

/// Classes in a pattern that ignores case. To compile one, the engine may look at every character of Unicode, which takes 8 ms.
const FOLDED_CLASSES_MAX: usize = 64;

/// What a repetition would repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Last {
    Nothing,
    Piece,
    Repetition,
}

pub(crate) struct Translator {
    pub(crate) dialect: Dialect,
    signs: Vec<char>,
    at: usize,
    pub(crate) out: String,
    /// That capture, so far.
    groups: usize,
    /// Of the groups of RE2, which the engine does not see.
    names: BTreeSet<String>,
    /// Anywhere in the pattern.
    ignores_case: bool,
}

impl Translator {
    pub(crate) fn peek(&self, ahead: usize) -> Option<char> {
        self.signs.get(self.at + ahead).copied()
    }

    pub(crate) fn next(&mut self) -> Option<char> {
        let sign = self.peek(0);
        self.at += usize::from(sign.is_some());
        sign
    }

    pub(crate) fn skip(&mut self, count: usize) {
        self.at += count;
    }

    /// Whether this is what comes next; then it is behind us.
    fn take(&mut self, text: &str) -> bool {
        let is_next = text.chars().enumerate().all(|(ahead, sign)| self.peek(ahead) == Some(sign));
        self.at += if is_next { text.chars().count() } else { 0 };
        is_next
    }

    /// What stands up to a sign, which is behind us then too.
    pub(crate) fn until(&mut self, end: char) -> Option<String> {
        let length = self.signs.get(self.at..)?.iter().position(|sign| *sign == end)?;
        let text = self.signs.get(self.at..self.at + length)?.iter().collect();
        self.at += length + 1;
        Some(text)
    }

    /// A sign that means itself.
    pub(crate) fn literal(&mut self, sign: char) {
        if sign.is_ascii_alphanumeric() || !sign.is_ascii() {
            self.out.push(sign);
        } else {
            // Writing to a text cannot fail.
            let _ = write!(self.out, "\\u{{{:x}}}", u32::from(sign));
        }
    }

    fn all(&mut self) -> Result<(), String> {
        let mut last = Last::Nothing;
        while let Some(sign) = self.next() {
            last = match sign {
                '\\' if self.take("Q") => {
                    let mut quoted = last;
                    while self.peek(0).is_some() && !self.take("\\E") {
                        self.next().into_iter().for_each(|sign| self.literal(sign));
                        quoted = Last::Piece;
                    }
                    quoted
                }
                '\\' => {
                    self.escape()?;
                    Last::Piece
                }
                '[' => {
                    self.class(0)?;
                    Last::Piece
                }
                '(' => {
                    self.group()?;
                    Last::Nothing
                }
                '|' => {
                    self.out.push('|');
                    Last::Nothing
                }
                '*' | '+' | '?' => self.repetition(&sign.to_string(), last)?,
                '{' => match self.counts() {
                    Some(counts) => self.repetition(&counts, last)?,
                    None if self.dialect == Dialect::Java => {
                        return Err("'{' does not begin a repetition: write \\{ for a brace".to_owned());
                    }
                    None => {
                        self.literal('{');
                        Last::Piece
                    }
                },
                ']' | '}' => {
                    self.literal(sign);
                    Last::Piece
                }
                sign => {
                    self.out.push(sign);
                    Last::Piece
                }
            };
        }
        Ok(())
    }

    fn repetition(&mut self, operator: &str, last: Last) -> Result<Last, String> {
        match last {
            Last::Nothing => return Err(format!("there is nothing before '{operator}' to repeat")),
            Last::Repetition => {
                return Err(format!(
                    "'{operator}' follows another repetition: put the part before it in parentheses"
                ));
            }
            Last::Piece => self.out.push_str(operator),
        }
        if self.take("?") {
            self.out.push('?');
        } else if self.dialect == Dialect::Java && self.take("+") {
            self.out.push('+');
        }
        Ok(Last::Repetition)
    }

    /// `{2}`, `{2,}` or `{2,3}`, whose brace is behind us; otherwise nothing has moved.
    fn counts(&mut self) -> Option<String> {
        let length = self.signs.get(self.at..)?.iter().position(|sign| *sign == '}')?;
        let text: String = self.signs.get(self.at..self.at + length)?.iter().collect();
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let (least, most) = text.split_once(',').unwrap_or((&text, ""));
        if !is_number(least) || !(most.is_empty() || is_number(most)) {
            return None;
        }
        self.at += length + 1;
        Some(format!("{{{text}}}"))
    }

    /// Parses what follows an opening parenthesis.
    ///
    /// No group of RE2 captures, because nobody asks what it has matched. The engine would keep room for each group in each state,
    /// outside of its limits, and that can take gigabytes.
    fn group(&mut self) -> Result<(), String> {
        let is_java = self.dialect == Dialect::Java;
        self.out.push('(');
        if !self.take("?") {
            self.groups += 1;
            self.out.push_str(if is_java { "" } else { "?:" });
            return Ok(());
        }
        self.out.push('?');
        if is_java {
            for kind in [":", "=", "!", ">", "<=", "<!"] {
                if self.take(kind) {
                    self.out.push_str(kind);
                    return Ok(());
                }
            }
        }
        if self.take("<") || !is_java && self.take("P<") {
            let name = self.until('>').filter(|name| is_name(name));
            let name = name.ok_or("a group name must consist of letters and digits and end with '>'")?;
            self.groups += 1;
            if is_java {
                self.out.extend(["P<", &name, ">"]);
            } else if self.names.insert(name) {
                self.out.push(':');
            } else {
                return Err("two groups have the same name".to_owned());
            }
            return Ok(());
        }
        self.flags()
    }

    /// `i-s:` or `i)`.
    fn flags(&mut self) -> Result<(), String> {
        let start = self.out.len();
        while let Some(sign) = self.next() {
            match (sign, self.dialect) {
                (':' | ')', _) => {
                    // What was left out may have been all.
                    let is_empty =
                        self.out.get(start..).is_none_or(|flags| flags.trim_matches('-').is_empty());
                    if is_empty {
                        self.out.truncate(start);
                        self.out.push_str(if sign == ':' { ":" } else { ":)" });
                    } else {
                        self.out.push(sign);
                    }
                    return Ok(());
                }
                ('i' | 'm' | 's' | '-', _) | ('U', Dialect::Re2) => {
                    self.ignores_case |= sign == 'i';
                    self.out.push(sign);
                }
                // Lines end with \n, and letters have two cases beyond ASCII: so it is here anyway.
                ('d' | 'u', Dialect::Java) => {}
                (_, Dialect::Re2) => {
                    return Err(format!(
                        "(?{sign} is not supported: lookaround is not available, and the only flags are i, m, s and U"
                    ));
                }
                (_, Dialect::Java) => return Err(format!("(?{sign} is not supported")),
            }
        }
        Err("a bracket is not closed".to_owned())
    }

    /// Parses what follows a backslash outside a class.
    fn escape(&mut self) -> Result<(), String> {
        let sign = self.peek(0).ok_or("the pattern ends with a single backslash")?;
        if let Some(set) = self.set(sign) {
            self.skip(1);
            self.out.extend([if sign.is_ascii_uppercase() { "[^" } else { "[" }, set, "]"]);
            return Ok(());
        }
        if matches!(sign, 'p' | 'P') {
            self.skip(1);
            return self.property(sign == 'P');
        }
        let is_java = self.dialect == Dialect::Java;
        match sign {
            'A' | 'z' | 'B' => self.out.extend(['\\', sign]),
            'b' if is_java => self.out.push_str("\\b"),
            // Words of RE2 are of ASCII.
            'b' => self.out.push_str("(?-u:\\b)"),
            'Z' | 'G' | 'R' if is_java => self.out.extend(['\\', sign]),
            '1'..='9' if is_java => {
                self.reference();
                return Ok(());
            }
            'k' if is_java => {
                self.skip(1);
                let name = if self.take("<") { self.until('>') } else { None };
                let name = name
                    .filter(|name| is_name(name))
                    .ok_or("\\k must be followed by <name>, the name of a group")?;
                self.out.extend(["\\k<", &name, ">"]);
                return Ok(());
            }
            _ => {
                let sign = self.escaped()?;
                self.literal(sign);
                return Ok(());
            }
        }
        self.skip(1);
        Ok(())
    }

    /// `\12` of Java: group 12 if there are so many before it, else group 1 and a 2.
    fn reference(&mut self) {
        let mut group = 0;
        while let Some(digit) = self.peek(0).and_then(|sign| sign.to_digit(10)) {
            let longer = group * 10 + digit as usize;
            if group > 0 && longer > self.groups {
                break;
            }
            group = longer;
            self.skip(1);
        }
        if group > self.groups {
            // Nothing has been caught there: Java takes such a pattern, and it matches nothing.
            self.out.push_str("(?!)");
            return;
        }
        // In a group of its own, so that a digit that follows is one.
        let _ = write!(self.out, "(?:\\{group})");
    }

    /// The sign that an escape stands for, within classes and outside; the backslash is behind us.
    pub(crate) fn escaped(&mut self) -> Result<char, String> {
        let is_java = self.dialect == Dialect::Java;
        let sign = self.next().ok_or("the pattern ends with a single backslash")?;
        let number = match sign {
            'a' => 0x07,
            'e' if is_java => 0x1b,
            'f' => 0x0c,
            'n' => 0x0a,
            'r' => 0x0d,
            't' => 0x09,
            'v' if !is_java => 0x0b,
            'x' if self.take("{") => {
                self.until('}').as_deref().and_then(hexadecimal).ok_or("\\x{…} does not contain a number")?
            }
            'x' => self.digits(2)?,
            'u' if is_java => self.unit()?,
            'c' if is_java => u32::from(self.next().ok_or("\\c must be followed by a character")?) ^ 64,
            '0' if is_java => self.octal(3).ok_or("\\0 must be followed by one to three octal digits")?,
            '0' => self.octal(2).unwrap_or(0),
            // One digit would be a reference to a group.
            '1'..='7' if !is_java && self.peek(0).is_some_and(|next| next.is_digit(8)) => {
                self.at -= 1;
                self.octal(3).unwrap_or(0)
            }
            sign if !sign.is_ascii_alphanumeric() => u32::from(sign),
            sign => return Err(format!("\\{sign} is not supported")),
        };
        char::from_u32(number).ok_or_else(|| format!("{number:x} is not a valid character code"))
    }

    fn digits(&mut self, count: usize) -> Result<u32, String> {
        let text: String = self.signs.iter().skip(self.at).take(count).collect();
        self.at += count;
        let number = hexadecimal(&text).filter(|_| text.len() == count);
        number.ok_or_else(|| format!("{count} hexadecimal digits are missing"))
    }

    /// `\uHHHH`, or two of them that are one sign together.
    fn unit(&mut self) -> Result<u32, String> {
        let first = self.digits(4)?;
        if !(0xd800..0xdc00).contains(&first) || !self.take("\\u") {
            return Ok(first);
        }
        let second = self.digits(4)?;
        let both = char::decode_utf16([first, second].map(|unit| u16::try_from(unit).unwrap_or(0)));
        both.flatten()
            .next()
            .map(u32::from)
            .ok_or_else(|| "\\u contains only half of a surrogate pair".to_owned())
    }

    /// Octal digits, at most so many; in Java the first of three is at most 3.
    fn octal(&mut self, count: usize) -> Option<u32> {
        let mut number = None;
        for at in 0..count {
            let Some(digit) = self.peek(0).and_then(|sign| sign.to_digit(8)) else { break };
            if at == 2 && self.dialect == Dialect::Java && number.is_some_and(|number| number > 0o37) {
                break;
            }
            number = Some(number.unwrap_or(0) * 8 + digit);
            self.skip(1);
        }
        number
    }
}

fn hexadecimal(text: &str) -> Option<u32> {
    // A sign in front would be taken as one.
    u32::from_str_radix(text, 16).ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn is_name(name: &str) -> bool {
    name.starts_with(|sign: char| sign.is_ascii_alphabetic() || sign == '_')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
