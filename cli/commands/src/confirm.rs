//! Asks the user before a command does something that cannot be undone.

use std::io::{IsTerminal, Write};

use crate::failure::Failure;

/// Asks on a terminal whether to delete; elsewhere nobody could answer.
pub(crate) fn confirm(question: &str) -> anyhow::Result<()> {
    ask(question, "add --yes to delete without a terminal", "nothing was deleted")
}

/// Asks on a terminal; `nobody` is the failure elsewhere, `refused` the one after a no.
pub(crate) fn ask(question: &str, nobody: &str, refused: &str) -> anyhow::Result<()> {
    let (stdin, mut stderr) = (std::io::stdin(), std::io::stderr());
    if !stdin.is_terminal() || !stderr.is_terminal() {
        return Err(Failure::usage(nobody).into());
    }
    write!(stderr, "{question} [y/N] ")?;
    stderr.flush()?;
    let mut answer = String::new();
    stdin.read_line(&mut answer)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(refused).into()),
    }
}
