//! The files that clients import but never register. Only names, types and numbers are declared here.

use std::sync::LazyLock;

/// Each holds several files, and a line `// file: PATH` before each of them.
const BUNDLES: [&str; 3] = [
    include_str!("google_protobuf.protos"),
    include_str!("google_type.protos"),
    include_str!("confluent.protos"),
];

static FILES: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let files = BUNDLES.iter().flat_map(|bundle| bundle.split("// file: "));
    files.filter_map(|file| file.split_once('\n')).collect()
});

pub(super) fn text(path: &str) -> Option<&'static str> {
    FILES.iter().find(|(known, _)| known.trim_end() == path).map(|(_, text)| *text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protobuf::ProtobufSchema;

    #[test]
    fn every_built_in_file_is_valid() {
        for (path, text) in FILES.iter() {
            let schema = ProtobufSchema::parse(text, &[]).unwrap_or_else(|error| panic!("{path}: {error}"));
            assert_eq!(schema.check_new(), Ok(()), "{path}");
            assert!(schema.missing_imports.is_empty(), "{path}");
        }
    }
}
