//! Shows the first bytes of keys, values and headers to somebody while a batch is validated, so that it is decompressed only once.

use super::source::{RecordError, Source};

/// Bytes of a field that an [`Inspector`] sees at most.
pub const INSPECTED_BYTES: usize = 48;

/// The parts of a record, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    /// Once for each record.
    Key,
    /// Once for each record.
    Value,
    /// Once for each header.
    HeaderKey,
    /// Once for each header.
    HeaderValue,
}

/// Has a say in which records a topic accepts.
pub trait Inspector {
    /// The beginning of the next field; `None`: it is null.
    fn field(&mut self, field: Field, beginning: Option<&[u8]>);

    /// The record is complete. An error refuses it, and with it the batch.
    fn record(&mut self) -> Result<(), String>;
}

/// What the validation does with fields. It is compiled once for each, so topics without an inspector pay nothing.
pub(super) trait Look {
    /// Whether it has to see every field.
    const SEES_FIELDS: bool;

    fn pass(
        &mut self,
        source: &mut impl Source,
        field: Field,
        length: Option<usize>,
    ) -> Result<(), RecordError>;

    fn verdict(&mut self) -> Result<(), String>;
}

impl Look for () {
    const SEES_FIELDS: bool = false;

    #[inline]
    fn pass(&mut self, source: &mut impl Source, _: Field, length: Option<usize>) -> Result<(), RecordError> {
        source.skip(length.unwrap_or(0))
    }

    #[inline]
    fn verdict(&mut self) -> Result<(), String> {
        Ok(())
    }
}

impl Look for &mut (dyn Inspector + '_) {
    const SEES_FIELDS: bool = true;

    #[inline]
    fn pass(
        &mut self,
        source: &mut impl Source,
        field: Field,
        length: Option<usize>,
    ) -> Result<(), RecordError> {
        let Some(length) = length else {
            self.field(field, None);
            return Ok(());
        };
        let shown = length.min(INSPECTED_BYTES);
        if let Some(beginning) = source.buffered().get(..shown) {
            self.field(field, Some(beginning));
            return source.skip(length);
        }
        let mut beginning = [0; INSPECTED_BYTES];
        for byte in &mut beginning[..shown] {
            *byte = source.read_byte()?;
        }
        self.field(field, Some(&beginning[..shown]));
        source.skip(length - shown)
    }

    fn verdict(&mut self) -> Result<(), String> {
        self.record()
    }
}
