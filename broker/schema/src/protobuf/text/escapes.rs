//! Backslashes in quoted text.

const LETTERS: [(u8, u8); 10] = [
    (b'a', 7),
    (b'b', 8),
    (b't', 9),
    (b'n', 10),
    (b'v', 11),
    (b'f', 12),
    (b'r', 13),
    (b'\\', b'\\'),
    (b'\'', b'\''),
    (b'"', b'"'),
];

/// What stands between quotes for `bytes`, in ASCII.
pub(in crate::protobuf) fn escape_bytes(bytes: &[u8]) -> String {
    let mut text = String::new();
    for &byte in bytes {
        push_escaped(byte, &mut text);
    }
    text
}

/// `bytes` in quotes, with the letters of other alphabets as they are.
pub(super) fn quote(bytes: &[u8]) -> String {
    let Ok(letters) = str::from_utf8(bytes) else { return format!("\"{}\"", escape_bytes(bytes)) };
    let mut text = String::from('"');
    for letter in letters.chars() {
        match u8::try_from(letter) {
            Ok(byte) if byte.is_ascii() => push_escaped(byte, &mut text),
            _ => text.push(letter),
        }
    }
    text + "\""
}

fn push_escaped(byte: u8, text: &mut String) {
    match LETTERS.iter().find(|(_, meaning)| *meaning == byte) {
        Some(&(letter, _)) => text.extend(['\\', letter.into()]),
        None if (b' '..=b'~').contains(&byte) => text.push(byte.into()),
        None => {
            text.push('\\');
            text.extend([6, 3, 0].map(|shift| char::from(b'0' + ((byte >> shift) & 7))));
        }
    }
}

/// The bytes that the text between quotes stands for.
pub(in crate::protobuf) fn unescape(mut text: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some(&byte) = text.split_off_first() {
        if byte != b'\\' {
            bytes.push(byte);
        } else if let Some(octal) = take_digits(&mut text, 8, 3) {
            bytes.push(octal.try_into().ok()?);
        } else {
            match *text.split_off_first()? {
                b'x' | b'X' => bytes.push(take_digits(&mut text, 16, 2)?.try_into().ok()?),
                b'u' => bytes.extend(take_utf16(&mut text)?.to_string().bytes()),
                b'U' => bytes.extend(char::from_u32(take_digits(&mut text, 16, 8)?)?.to_string().bytes()),
                other => bytes.push(LETTERS.iter().find(|pair| pair.0 == other).map_or(other, |pair| pair.1)),
            }
        }
    }
    Some(bytes)
}

fn take_utf16(text: &mut &[u8]) -> Option<char> {
    let first = take_digits(text, 16, 4)?;
    char::from_u32(first).or_else(|| {
        *text = text.strip_prefix(b"\\u")?;
        char::decode_utf16([first.try_into().ok()?, take_digits(text, 16, 4)?.try_into().ok()?]).next()?.ok()
    })
}

fn take_digits(text: &mut &[u8], radix: u32, count_max: usize) -> Option<u32> {
    let count = text.iter().take(count_max).take_while(|&&byte| char::from(byte).is_digit(radix)).count();
    u32::from_str_radix(str::from_utf8(text.split_off(..count)?).ok()?, radix).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_survives_escaping() {
        let bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(unescape(escape_bytes(&bytes).as_bytes()), Some(bytes));
        assert_eq!(quote("é\n'\0".as_bytes()), r#""é\n\'\000""#);
    }

    #[test]
    fn escapes_name_bytes_and_letters() {
        assert_eq!(unescape(br"\x41\101\u00e9\ud83d\ude00\U0001F600\?").unwrap(), "AAé😀😀?".as_bytes());
        for broken in [r"\", r"\x", r"\777", r"\ud83d", r"\UFFFFFFFF"] {
            assert_eq!(unescape(broken.as_bytes()), None, "{broken}");
        }
    }
}
