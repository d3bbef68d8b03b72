//! The `ottla` binary: servers, admin commands and clients in one program. See `ottla --help`.
//!
//! This crate is compiled again after every change in the broker, so it only contains what runs nodes. The rest is in `ottla-commands`.

mod allocator;
mod arguments;
mod command;
mod server;

use std::process::ExitCode;

use ottla_commands::failure;

use crate::arguments::{Arguments, Command};

#[global_allocator]
static ALLOCATOR: allocator::BySize = allocator::BySize;

fn main() -> ExitCode {
    match arguments::read(std::env::args_os()) {
        Ok(arguments) => match run(arguments) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => failure::report(&error),
        },
        Err(error) => {
            // Help and version are asked for: stdout and 0. All else is a wrong call: stderr and 2.
            let code = if error.use_stderr() { failure::USAGE } else { 0 };
            // Nothing is left to be done when the terminal is gone.
            drop(error.print());
            ExitCode::from(code)
        }
    }
}

/// Does what was typed.
fn run(Arguments { global, command }: Arguments) -> anyhow::Result<()> {
    let output = global.output_without_markdown();
    match command {
        Command::Dev(dev) => dev.run(output?),
        Command::Server(server) => output.and_then(|_| server.run()),
        Command::Adopt(adopt) => adopt.run(output?),
        Command::Other(other) => other.run(&global, arguments::tree),
    }
}
