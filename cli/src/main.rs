//! The `ottla` binary: servers, admin commands and clients in one program. See `ottla --help`.

mod access;
mod admin;
mod allocator;
mod arguments;
mod bootstrap;
mod calendar;
mod command;
mod confirm;
mod doctor;
mod failure;
mod global;
mod http_client;
mod node_config;
mod output;
mod parse;
mod profile;
mod registry;
mod scram;
mod secret_files;
mod server;
mod wrong_port;

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: allocator::BySize = allocator::BySize;

fn main() -> ExitCode {
    match arguments::read(std::env::args_os()) {
        Ok(arguments) => match command::run(arguments) {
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
