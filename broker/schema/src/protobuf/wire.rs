//! Protobuf's binary format, without a schema.

use crate::{Budget, SchemaError};

/// With the numbers that the last three bits of a tag hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WireType {
    Varint = 0,
    Fixed64 = 1,
    Delimited = 2,
    Group = 3,
    GroupEnd = 4,
    Fixed32 = 5,
}

/// One value of a field: `bits` if it is a number, else `bytes`. The default is that of every type.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Raw<'a> {
    pub bits: u64,
    pub bytes: &'a [u8],
}

impl Raw<'_> {
    pub(super) fn low_bits(self) -> u32 {
        (self.bits & 0xffff_ffff) as u32
    }

    pub(super) fn int32(self) -> i32 {
        self.low_bits().cast_signed()
    }
}

pub(super) fn malformed() -> SchemaError {
    SchemaError::Mismatch("the data is truncated or is not a Protobuf message".into())
}

/// Takes a field off the front of `bytes`: its number, how it is written, and its value.
pub(super) fn take_field<'a>(
    bytes: &mut &'a [u8],
    budget: &mut Budget,
) -> Result<(i32, WireType, Raw<'a>), SchemaError> {
    budget.spend(1)?;
    let (number, wire_type) = take_tag(bytes).ok_or_else(malformed)?;
    let raw = match wire_type {
        WireType::Group => Raw { bits: 0, bytes: take_group(bytes, number, budget)? },
        _ => take_value(bytes, wire_type).ok_or_else(malformed)?,
    };
    Ok((number, wire_type, raw))
}

/// A group has no length: its end is found by reading through it.
fn take_group<'a>(bytes: &mut &'a [u8], number: i32, budget: &mut Budget) -> Result<&'a [u8], SchemaError> {
    let (whole, mut open_within) = (*bytes, 0_usize);
    loop {
        budget.spend(1)?;
        let length = whole.len() - bytes.len();
        match take_tag(bytes).ok_or_else(malformed)? {
            (_, WireType::Group) => open_within += 1,
            (_, WireType::GroupEnd) if open_within > 0 => open_within -= 1,
            (closed, WireType::GroupEnd) if closed == number => {
                return whole.get(..length).ok_or_else(malformed);
            }
            (_, wire_type) => _ = take_value(bytes, wire_type).ok_or_else(malformed)?,
        }
    }
}

fn take_tag(bytes: &mut &[u8]) -> Option<(i32, WireType)> {
    use WireType::{Delimited, Fixed32, Fixed64, Group, GroupEnd, Varint};
    let tag = u32::try_from(take_varint(bytes)?).ok().filter(|tag| tag >> 3 > 0)?;
    let wire_type = *[Varint, Fixed64, Delimited, Group, GroupEnd, Fixed32].get(tag as usize & 7)?;
    Some(((tag >> 3).cast_signed(), wire_type))
}

/// Takes a value that is not a group.
pub(super) fn take_value<'a>(bytes: &mut &'a [u8], wire_type: WireType) -> Option<Raw<'a>> {
    let bits = match wire_type {
        WireType::Varint => take_varint(bytes)?,
        WireType::Fixed64 => u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?),
        WireType::Fixed32 => u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?).into(),
        WireType::Delimited => {
            let length = usize::try_from(take_varint(bytes)?).ok()?;
            return Some(Raw { bits: 0, bytes: bytes.split_off(..length)? });
        }
        WireType::Group | WireType::GroupEnd => return None,
    };
    Some(Raw { bits, bytes: &[] })
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut bits = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        bits |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(bits);
        }
    }
    None
}

/// The bytes of a message, field by field.
#[derive(Debug, Default)]
pub(super) struct Writer(pub Vec<u8>);

impl Writer {
    pub(super) fn field(&mut self, number: i32, wire_type: WireType, raw: Raw<'_>) {
        self.varint((u64::from(number.cast_unsigned()) << 3) | wire_type as u64);
        self.value(wire_type, raw);
        if wire_type == WireType::Group {
            self.field(number, WireType::GroupEnd, Raw::default());
        }
    }

    /// A value without a tag, as in a packed field.
    pub(super) fn value(&mut self, wire_type: WireType, raw: Raw<'_>) {
        match wire_type {
            WireType::Varint => self.varint(raw.bits),
            WireType::Fixed64 => self.0.extend(raw.bits.to_le_bytes()),
            WireType::Fixed32 => self.0.extend(raw.low_bits().to_le_bytes()),
            WireType::Delimited => self.varint(raw.bytes.len() as u64),
            WireType::Group | WireType::GroupEnd => {}
        }
        self.0.extend_from_slice(raw.bytes);
    }

    pub(super) fn bytes(&mut self, number: i32, bytes: impl AsRef<[u8]>) {
        self.field(number, WireType::Delimited, Raw { bits: 0, bytes: bytes.as_ref() });
    }

    pub(super) fn integer(&mut self, number: i32, value: i64) {
        self.field(number, WireType::Varint, Raw { bits: value.cast_unsigned(), bytes: &[] });
    }

    fn varint(&mut self, mut bits: u64) {
        while bits >= 0x80 {
            self.0.push((bits & 0x7f) as u8 | 0x80);
            bits >>= 7;
        }
        self.0.push((bits & 0x7f) as u8);
    }
}
