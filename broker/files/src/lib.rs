//! How a node writes its small files, who can read them, and what an error of a file operation means for the node. [`waits`] has the
//! calls that wait for a disk.
//!
//! Before you add a file to a node's directories:
//!
//! * Give it one owner: one value in the program that writes the file. All other code asks the owner. Create the content while
//!   the owner has exclusive access; otherwise older content may replace newer content.
//! * Write it with [`replace`]. After a crash, the file has either its old or its new content.
//! * Rename and delete only what you own. A path proves nothing: the directory `topic-0` may belong to another replica by now.
//! * Add it to the table in `docs/files.md`. A test compares that table with the files of a real node.

mod fault;
mod private;
mod replace;
pub mod waits;

pub use fault::Fault;
pub use private::make_private;
pub use replace::{
    Change, Durability, FileError, TEMPORARY, remove_leftovers, replace, replace_watched, sync_directory,
};
