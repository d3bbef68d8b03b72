//! Files as a `FileDescriptorProto` in base64, which the Python, .NET and JavaScript clients send and ask for.

mod options;
mod reader;
mod tags;
mod writer;

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

pub(super) use self::reader::read;
use super::symbols::{SymbolId, Symbols};
use super::syntax::File;

/// No `.proto` text is valid base64: every statement has a semicolon or a brace.
pub(super) fn from_base64(source: &str) -> Option<Vec<u8>> {
    STANDARD_NO_PAD.decode(source.trim().trim_end_matches('=')).ok().filter(|bytes| !bytes.is_empty())
}

pub(super) fn to_base64(
    file: &File,
    symbols: &Symbols,
    package: SymbolId,
    missing_imports: &BTreeSet<String>,
) -> String {
    STANDARD.encode(writer::write(file, symbols, package, missing_imports))
}
