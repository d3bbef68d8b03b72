//! Finds out whether another process is using this node's directories.

use std::path::{Path, PathBuf};

use crate::failure::Failure;
use crate::node_config::NodeConfig;
use ottla_log::directory;

/// A directory of this node that Kafka or Ottla is using, and the process in words.
pub(crate) fn user_of_disks(config: &NodeConfig) -> Option<(PathBuf, String)> {
    first_user(&config.log_dirs).or_else(|| first_user(config.metadata_dir.ancestors().take(2)))
}

fn first_user(paths: impl IntoIterator<Item = impl AsRef<Path>>) -> Option<(PathBuf, String)> {
    paths.into_iter().find_map(|path| Some((path.as_ref().to_owned(), directory::user_of(path.as_ref())?)))
}

/// Two servers on one disk would ruin it.
pub(crate) fn refuse_used(config: &NodeConfig, adopts: bool) -> Result<(), Failure> {
    let used =
        first_user(&config.log_dirs).or_else(|| first_user(config.metadata_dir.parent().filter(|_| adopts)));
    let Some((path, user)) = used else { return Ok(()) };
    let hint =
        if adopts { "stop Kafka first" } else { "stop that process, or use other directories in log.dirs" };
    Err(Failure::new(format!("{} is in use by {user}", path.display())).hint(hint))
}
