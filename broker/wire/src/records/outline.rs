//! Measures an ordinary record in a few nanoseconds.
//!
//! A leader checks every record that it gets, and nearly all are in order. This parser only recognizes those: it gives no reason when it
//! does not understand one. The validation then reads that record field by field, and accepts it or says what is wrong.

/// What the rules for a record are about.
pub(super) struct Outline {
    /// The length that the record states.
    pub(super) bytes: usize,
    pub(super) timestamp_delta_ms: i32,
    pub(super) offset_delta: i32,
    pub(super) has_key: bool,
    pub(super) headers: usize,
}

impl Outline {
    /// Reads the record at the start of `bytes`, and returns what follows it. `None`: the record is malformed or incomplete, or one of its
    /// numbers takes more than four bytes.
    #[inline]
    pub(super) fn parse(mut bytes: &[u8]) -> Option<(Self, &[u8])> {
        // The next record depends only on this length, so the processor can work on several at once.
        let length = count(&mut bytes)?;
        let (record, rest) = bytes.split_at_checked(length)?;
        let (_attributes, mut record) = record.split_first()?;
        let timestamp_delta_ms = signed(&mut record)?;
        let offset_delta = signed(&mut record)?;
        let has_key = skip_field(&mut record)?;
        skip_field(&mut record)?;
        let headers = count(&mut record)?;
        for _ in 0..headers {
            let has_name = skip_field(&mut record)?;
            skip_field(&mut record).filter(|_| has_name)?;
        }
        let outline = Self { bytes: length, timestamp_delta_ms, offset_delta, has_key, headers };
        record.is_empty().then_some((outline, rest))
    }
}

/// A varint, still in zigzag encoding: the lowest bit is the sign.
#[inline(always)]
#[allow(
    clippy::inline_always,
    reason = "it runs six times for each record, and the compiler makes it a call otherwise"
)]
fn zigzag(bytes: &mut &[u8]) -> Option<u32> {
    let bits = |byte: &u8, place: u32| u32::from(byte & 0x7f) << (7 * place);
    let value;
    (value, *bytes) = match *bytes {
        [a @ ..0x80, rest @ ..] => (bits(a, 0), rest),
        [a, b @ ..0x80, rest @ ..] => (bits(a, 0) | bits(b, 1), rest),
        [a, b, c @ ..0x80, rest @ ..] => (bits(a, 0) | bits(b, 1) | bits(c, 2), rest),
        [a, b, c, d @ ..0x80, rest @ ..] => (bits(a, 0) | bits(b, 1) | bits(c, 2) | bits(d, 3), rest),
        _ => return None,
    };
    Some(value)
}

#[inline]
fn signed(bytes: &mut &[u8]) -> Option<i32> {
    zigzag(bytes).map(|value| (value >> 1).cast_signed() ^ -(value & 1).cast_signed())
}

/// A number that is not negative.
#[inline]
fn count(bytes: &mut &[u8]) -> Option<usize> {
    zigzag(bytes).filter(|value| value & 1 == 0).map(|value| (value >> 1) as usize)
}

/// Skips a length and that many bytes. Returns `false` if the field is null.
#[inline]
fn skip_field(bytes: &mut &[u8]) -> Option<bool> {
    /// The length -1.
    const NULL: u8 = 1;
    if let [NULL, rest @ ..] = *bytes {
        *bytes = rest;
        return Some(false);
    }
    let length = count(bytes)?;
    *bytes = bytes.get(length..)?;
    Some(true)
}
