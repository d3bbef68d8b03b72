//! Splits a stream into JSON objects. It looks at each byte once, however small the chunks are in which they arrive.

use bytes::Bytes;
use ottla_json::Lexer;

use crate::error::{Code, Result};
use crate::limits::BODY_BYTES_MAX;

#[derive(Default)]
pub(super) struct Documents {
    /// What is left of the last chunk. Replace it only after [`Self::take`] has returned `None`.
    pub(super) unread: Bytes,
    begun: Vec<u8>,
    lexer: Lexer,
    open_braces: usize,
}

impl Documents {
    /// Bytes of a document whose end has not arrived yet.
    pub(super) fn begun_bytes(&self) -> usize {
        self.begun.len()
    }

    /// The next document, if it is complete. Only its braces are checked.
    pub(super) fn take(&mut self) -> Result<Option<Vec<u8>>> {
        if self.begun.is_empty() {
            self.unread = self.unread.slice_ref(self.unread.trim_ascii_start());
            if self.unread.first().is_some_and(|byte| *byte != b'{') {
                return Err(Code::BAD_REQUEST
                    .because("each record must be a JSON object, without commas between them"));
            }
        }
        let last = self.unread.iter().position(|byte| {
            match (self.lexer.is_quoted(*byte), byte) {
                (false, b'{') => self.open_braces += 1,
                (false, b'}') => self.open_braces = self.open_braces.saturating_sub(1),
                _ => {}
            }
            self.open_braces == 0
        });
        let piece = self.unread.split_to(last.map_or(self.unread.len(), |last| last + 1));
        if self.begun.len() + piece.len() > BODY_BYTES_MAX {
            return Err(
                Code::TOO_LARGE.because(format!("a record must not exceed {BODY_BYTES_MAX} bytes of JSON"))
            );
        }
        self.begun.extend_from_slice(&piece);
        Ok(last.map(|_| std::mem::take(&mut self.begun)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str, chunk_bytes: usize) -> Result<Vec<String>> {
        let (mut documents, mut found) = (Documents::default(), Vec::new());
        for chunk in text.as_bytes().chunks(chunk_bytes) {
            documents.unread = Bytes::copy_from_slice(chunk);
            while let Some(document) = documents.take()? {
                found.push(String::from_utf8(document).unwrap());
            }
        }
        Ok(found)
    }

    #[test]
    fn chunks_can_end_anywhere() {
        let tricky = r#"{"a": {"}\"": "\\"}}"#;
        for chunk_bytes in 1..40 {
            assert_eq!(
                split(&format!(" {tricky}{{}}\r\n{{ }} {{"), chunk_bytes).unwrap(),
                [tricky, "{}", "{ }"]
            );
        }
    }

    #[test]
    fn only_objects_of_limited_size_are_documents() {
        assert_eq!(split("{},{}", 9).unwrap_err().status(), 400);
        assert_eq!(split(&"{".repeat(BODY_BYTES_MAX + 1), 1 << 16).unwrap_err().status(), 413);
    }
}
