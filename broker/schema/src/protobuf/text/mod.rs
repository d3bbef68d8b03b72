//! The language of `.proto` files, read and written.

pub(super) mod escapes;
mod parser;
mod printer;
mod scanner;

pub(super) use parser::parse;
pub(super) use printer::print;
