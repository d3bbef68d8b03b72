//! How much memory this process can have: the machine's, or less if a container or a systemd unit limits it.

use std::fs;
use std::path::{Path, PathBuf};

/// A line of `/proc/meminfo`, in bytes.
pub(crate) fn of_machine_bytes(name: &str) -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    line.split_whitespace().next()?.parse::<u64>().ok().map(|kib| kib.saturating_mul(1_024))
}

/// The most that this process can use, in bytes. `None` on other systems than Linux.
pub fn usable_bytes() -> Option<u64> {
    let total = of_machine_bytes("MemTotal")?;
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    // Without a limit, a file says "max" or has a huge number.
    let limit = |file: PathBuf| fs::read_to_string(file).ok()?.trim().parse::<u64>().ok();
    Some(limit_files(&groups).into_iter().filter_map(limit).fold(total, u64::min))
}

/// The files with the limits of this process's control group and of those above it, for both versions of cgroups. A container sees its
/// own group at the top.
fn limit_files(groups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let (top, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        let folders = Path::new(group.trim_start_matches('/')).ancestors();
        files.extend(folders.map(|folder| Path::new(top).join(folder).join(file)));
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_of_the_own_group_and_of_those_above_it_count() {
        let of_unit = ["system.slice/ottla.service/", "system.slice/", ""]
            .map(|folder| PathBuf::from(format!("/sys/fs/cgroup/{folder}memory.max")));
        assert_eq!(limit_files("0::/system.slice/ottla.service\n"), of_unit);
        assert_eq!(
            limit_files("3:cpu:/\n4:memory:/\n"),
            [PathBuf::from("/sys/fs/cgroup/memory/memory.limit_in_bytes")]
        );
    }
}
