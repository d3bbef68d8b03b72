//! Takes words, signs and quoted text off the front of a `.proto` file.

use super::escapes::unescape;
use crate::SchemaError;
use crate::error::excerpt;
use crate::protobuf::limits::check_name_length;
use crate::protobuf::scalar::parse_integer;
use crate::protobuf::syntax::{is_dotted_name, is_identifier};

pub(super) struct Scanner<'a> {
    whole: &'a str,
    /// Never begins with a space or a complete comment.
    rest: &'a str,
}

fn is_in_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '.' | '-' | '+')
}

impl<'a> Scanner<'a> {
    pub(super) fn new(whole: &'a str) -> Self {
        let mut scanner = Self { whole, rest: whole };
        scanner.go_on_at(whole.trim_start_matches('\u{feff}'));
        scanner
    }

    fn go_on_at(&mut self, mut rest: &'a str) {
        loop {
            self.rest = rest.trim_start();
            if let Some(comment) = self.rest.strip_prefix("//") {
                rest = comment.split_once('\n').map_or("", |(_, after)| after);
            } else if let Some((_, after)) =
                self.rest.strip_prefix("/*").and_then(|text| text.split_once("*/"))
            {
                rest = after;
            } else {
                return;
            }
        }
    }

    pub(super) fn error(&self, what: &str) -> SchemaError {
        let line = self.whole.strip_suffix(self.rest).unwrap_or_default().split('\n').count();
        SchemaError::Invalid(format!("line {line}: {what}"))
    }

    pub(super) fn expected(&self, what: &str) -> SchemaError {
        match self.rest.split_whitespace().next() {
            Some(found) => self.error(&format!("expected {what}, but found {:?}", excerpt(found))),
            None => self.error(&format!("expected {what}, but reached the end")),
        }
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    /// Takes `sign` if it comes next.
    pub(super) fn sign(&mut self, sign: char) -> bool {
        self.rest.strip_prefix(sign).map(|rest| self.go_on_at(rest)).is_some()
    }

    pub(super) fn require(&mut self, sign: char) -> Result<(), SchemaError> {
        if self.sign(sign) { Ok(()) } else { Err(self.expected(&format!("'{sign}'"))) }
    }

    /// Takes `keyword` if it comes next.
    pub(super) fn keyword(&mut self, keyword: &str) -> bool {
        let rest = self.rest.strip_prefix(keyword).filter(|rest| !rest.starts_with(is_in_word));
        rest.map(|rest| self.go_on_at(rest)).is_some()
    }

    fn take<T>(
        &mut self,
        what: &str,
        belongs: impl Fn(char) -> bool,
        read: impl Fn(&'a str) -> Option<T>,
    ) -> Result<T, SchemaError> {
        let rest = self.rest.trim_start_matches(belongs);
        let word = &self.rest[..self.rest.len() - rest.len()];
        check_name_length(word.len())?;
        let taken = read(word).ok_or_else(|| self.expected(what))?;
        self.go_on_at(rest);
        Ok(taken)
    }

    pub(super) fn identifier(&mut self) -> Result<String, SchemaError> {
        let belongs = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
        self.take("a name", belongs, |word| is_identifier(word).then(|| word.into()))
    }

    pub(super) fn dotted_name(&mut self) -> Result<String, SchemaError> {
        let mut name = if self.peek() == Some('.') { String::new() } else { self.identifier()? };
        while self.sign('.') {
            name = name + "." + &self.identifier()?;
            check_name_length(name.len())?;
        }
        Ok(name)
    }

    pub(super) fn integer(&mut self) -> Result<i32, SchemaError> {
        let factor = if self.sign('-') { -1 } else { 1 };
        self.take("a 32-bit integer", is_in_word, |word| (parse_integer(word)? * factor).try_into().ok())
    }

    /// A number or the name of a constant.
    pub(super) fn word(&mut self) -> Result<String, SchemaError> {
        self.take("a value", is_in_word, |word| {
            let is_number = parse_integer(word).is_some()
                || word.parse::<f64>().is_ok()
                || word.strip_suffix(['f', 'F']).is_some_and(|digits| digits.parse::<f64>().is_ok());
            (is_number || is_dotted_name(word)).then(|| word.into())
        })
    }

    pub(super) fn is_at_quote(&self) -> bool {
        self.rest.starts_with(['"', '\''])
    }

    /// Quoted texts that follow each other are one.
    pub(super) fn quoted(&mut self) -> Result<Vec<u8>, SchemaError> {
        if !self.is_at_quote() {
            return Err(self.expected("a quoted string"));
        }
        let mut bytes = Vec::new();
        while self.is_at_quote() {
            let mut letters = self.rest.chars();
            let (quote, mut is_escaped) = (letters.next(), false);
            let closes = |letter| {
                let was_escaped = is_escaped;
                is_escaped = !was_escaped && letter == '\\';
                !was_escaped && Some(letter) == quote
            };
            let (inner, rest) =
                letters.as_str().split_once(closes).ok_or_else(|| self.error("a quote is not closed"))?;
            bytes.extend(
                unescape(inner.as_bytes()).ok_or_else(|| self.error("an escape sequence is invalid"))?,
            );
            self.go_on_at(rest);
        }
        Ok(bytes)
    }

    pub(super) fn quoted_text(&mut self) -> Result<String, SchemaError> {
        String::from_utf8(self.quoted()?).map_err(|_| self.error("the quoted string is not UTF-8"))
    }
}
