//! Reads the YAML documents in a file.

use std::io::Read;
use std::path::Path;

use anyhow::Context;
use serde::de::DeserializeOwned;

use crate::failure::Failure;

/// Bytes of a file: enough for the export of a full schema registry.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// Nodes and bytes that aliases can add to what a file spells out.
const EXPANSION_MAX: usize = 16 << 20;

/// `-` is standard input.
pub(super) fn documents<T: DeserializeOwned>(file: &Path) -> anyhow::Result<Vec<T>> {
    let text = load(file, FILE_BYTES_MAX).with_context(|| format!("cannot read {}", file.display()))?;
    // The parser's own limits would refuse a backup with some ten thousand schemas.
    let most = text.len() + EXPANSION_MAX;
    let budget = serde_saphyr::budget! { max_events: most, max_nodes: most, max_total_scalar_bytes: most };
    let parsed = serde_saphyr::from_multiple_with_options(&text, serde_saphyr::options! { budget: budget });
    Ok(parsed.map_err(|error| Failure::usage(format!("{}: {error}", file.display())))?)
}

fn load(file: &Path, bytes_max: u64) -> anyhow::Result<String> {
    let input: Box<dyn Read> = if file == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(file)?)
    };
    let text = std::io::read_to_string(input.take(bytes_max + 1))?;
    // The beginning of a file can be valid too, and `--delete` would delete the rest.
    anyhow::ensure!(text.len() as u64 <= bytes_max, "it is larger than {bytes_max} bytes");
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_file_is_read_whole_or_not_at_all() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "- 1\n".repeat(260_000)).unwrap();
        assert_eq!(documents::<Vec<u8>>(file.path()).unwrap()[0].len(), 260_000);
        assert!(load(file.path(), 4 * 260_000).is_ok() && load(file.path(), 4 * 259_999).is_err());
    }
}
