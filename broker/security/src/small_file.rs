//! Reads files that a setting names. An administrator can change some of these settings while the node runs.

use std::fs::{self, File};
use std::io::{self, Read};

/// The longest file that is read, in bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Reads a regular file. A device could fill the memory, and a pipe could block for ever.
pub(crate) fn read(path: &str) -> io::Result<Vec<u8>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    // Files in /proc claim to be empty.
    let mut bytes = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("it is too long"));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_device_nor_a_long_file_is_read() {
        assert_eq!(read("/dev/zero").unwrap_err().to_string(), "it is not a regular file");
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        fs::write(path, "key").unwrap();
        assert_eq!(read(path).unwrap(), b"key");
        file.as_file().set_len(FILE_BYTES_MAX + 1).unwrap();
        assert_eq!(read(path).unwrap_err().to_string(), "it is too long");
    }
}
