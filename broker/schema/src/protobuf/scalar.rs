//! The types that Protobuf has built in, and their numbers between text and bits.

use super::wire::{Raw, WireType};

/// With the numbers that descriptors use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scalar {
    Double = 1,
    Float = 2,
    Int64 = 3,
    Uint64 = 4,
    Int32 = 5,
    Fixed64 = 6,
    Fixed32 = 7,
    Bool = 8,
    String = 9,
    Bytes = 12,
    Uint32 = 13,
    Sfixed32 = 15,
    Sfixed64 = 16,
    Sint32 = 17,
    Sint64 = 18,
}

const NAMES: [(Scalar, &str); 15] = [
    (Scalar::Double, "double"),
    (Scalar::Float, "float"),
    (Scalar::Int64, "int64"),
    (Scalar::Uint64, "uint64"),
    (Scalar::Int32, "int32"),
    (Scalar::Fixed64, "fixed64"),
    (Scalar::Fixed32, "fixed32"),
    (Scalar::Bool, "bool"),
    (Scalar::String, "string"),
    (Scalar::Bytes, "bytes"),
    (Scalar::Uint32, "uint32"),
    (Scalar::Sfixed32, "sfixed32"),
    (Scalar::Sfixed64, "sfixed64"),
    (Scalar::Sint32, "sint32"),
    (Scalar::Sint64, "sint64"),
];

impl Scalar {
    pub(super) fn from_name(name: &str) -> Option<Self> {
        NAMES.iter().find(|(_, known)| *known == name).map(|(scalar, _)| *scalar)
    }

    pub(super) fn from_number(number: i32) -> Option<Self> {
        NAMES.iter().map(|(scalar, _)| *scalar).find(|scalar| *scalar as i32 == number)
    }

    pub(super) fn name(self) -> &'static str {
        NAMES.iter().find(|(scalar, _)| *scalar == self).map_or("", |(_, name)| name)
    }

    pub(super) fn can_be_key(self) -> bool {
        !matches!(self, Self::Double | Self::Float | Self::Bytes)
    }

    pub(super) fn wire_type(self) -> WireType {
        match self {
            Self::Double | Self::Fixed64 | Self::Sfixed64 => WireType::Fixed64,
            Self::Float | Self::Fixed32 | Self::Sfixed32 => WireType::Fixed32,
            Self::String | Self::Bytes => WireType::Delimited,
            _ => WireType::Varint,
        }
    }

    /// The bits of a decimal number or a boolean, if this type can hold it.
    pub(super) fn bits_of(self, text: &str) -> Option<u64> {
        // Digits that round to infinity are out of range; only its name means it.
        let is_named = !text.contains(|letter: char| letter.is_ascii_digit());
        let zigzag = |number: i64| ((number << 1) ^ (number >> 63)).cast_unsigned();
        Some(match self {
            Self::Double => {
                text.parse::<f64>().ok().filter(|number| is_named || number.is_finite())?.to_bits()
            }
            Self::Float => {
                text.parse::<f32>().ok().filter(|number| is_named || number.is_finite())?.to_bits().into()
            }
            Self::Int32 | Self::Sfixed32 => i64::from(text.parse::<i32>().ok()?).cast_unsigned(),
            Self::Int64 | Self::Sfixed64 => text.parse::<i64>().ok()?.cast_unsigned(),
            Self::Uint32 | Self::Fixed32 => text.parse::<u32>().ok()?.into(),
            Self::Uint64 | Self::Fixed64 => text.parse().ok()?,
            Self::Sint32 => zigzag(text.parse::<i32>().ok()?.into()),
            Self::Sint64 => zigzag(text.parse().ok()?),
            Self::Bool => text.parse::<bool>().ok()?.into(),
            Self::String | Self::Bytes => return None,
        })
    }

    /// The reverse of [`Self::bits_of`]. Bytes that are not UTF-8 become replacement characters.
    pub(super) fn text_of(self, raw: Raw<'_>) -> String {
        let unzigzag = |bits: u64| (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed();
        match self {
            Self::Double => format!("{:?}", f64::from_bits(raw.bits)).to_ascii_lowercase(),
            Self::Float => format!("{:?}", f32::from_bits(raw.low_bits())).to_ascii_lowercase(),
            Self::Int32 | Self::Sfixed32 => raw.int32().to_string(),
            Self::Int64 | Self::Sfixed64 => raw.bits.cast_signed().to_string(),
            Self::Uint32 | Self::Fixed32 => raw.low_bits().to_string(),
            Self::Uint64 | Self::Fixed64 => raw.bits.to_string(),
            Self::Sint32 => unzigzag(raw.low_bits().into()).to_string(),
            Self::Sint64 => unzigzag(raw.bits).to_string(),
            Self::Bool => (raw.bits != 0).to_string(),
            Self::String | Self::Bytes => String::from_utf8_lossy(raw.bytes).into_owned(),
        }
    }
}

/// An integer of a `.proto` file: decimal, octal or hexadecimal.
pub(super) fn parse_integer(word: &str) -> Option<i128> {
    let (factor, digits) = word.strip_prefix('-').map_or((1, word), |digits| (-1, digits));
    let magnitude = match digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => u64::from_str_radix(digits, if digits.starts_with('0') { 8 } else { 10 }),
    };
    Some(factor * i128::from(magnitude.ok()?))
}

/// A number of a `.proto` file in plain decimal digits; any other word as it is.
pub(super) fn in_decimal(word: &str) -> String {
    match (parse_integer(word), word.trim_end_matches(['f', 'F']).parse::<f64>()) {
        (Some(integer), _) if word != "-0" => integer.to_string(),
        (_, Ok(number)) if number.is_finite() => number.to_string(),
        _ => word.into(),
    }
}
