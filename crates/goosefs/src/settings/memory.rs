//! Lowers the default memory budgets to fit the process's cgroup limit, as set by Kubernetes, Docker or systemd.

use super::{Settings, Source};
use std::fs;
use std::path::Path;

/// No budget is lowered below this, which holds the largest single reservation of each server.
const BUDGET_BYTES_MIN: u64 = 32 << 20;

/// The memory that a process may use. Without a cgroup limit, it exceeds any budget.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryLimit {
    pub bytes: u64,
}

impl MemoryLimit {
    pub fn of_process() -> MemoryLimit {
        let membership = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        MemoryLimit::of_cgroups(Path::new("/sys/fs/cgroup"), &membership)
    }

    /// Returns the lowest limit of the listed cgroups and their ancestors. That also covers a container without a cgroup
    /// namespace, which is listed under the host's path but finds its own cgroup at `root`.
    fn of_cgroups(root: &Path, membership: &str) -> MemoryLimit {
        let limit = |line: &str| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            let names: &[&str] = match controllers {
                // Above `memory.high`, the kernel throttles the process almost to a halt.
                "" => &["memory.max", "memory.high"],
                _ if controllers.split(',').any(|name| name == "memory") => &["memory.limit_in_bytes"],
                _ => return None,
            };
            let cgroups = Path::new(path).ancestors().map(|cgroup| root.join(controllers).join(cgroup));
            let files = cgroups.flat_map(|cgroup| names.iter().map(move |name| cgroup.join(name)));
            files.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse::<u64>().ok()).min()
        };
        MemoryLimit { bytes: membership.lines().filter_map(limit).min().unwrap_or(u64::MAX) }
    }

    /// Returns the memory that remains beside `bytes`.
    pub fn without(self, bytes: u64) -> MemoryLimit {
        MemoryLimit { bytes: self.bytes.saturating_sub(bytes) }
    }

    /// Returns the size in the setting `key`. Its default is lowered to `1 / divisor` of this limit.
    pub fn budget(self, settings: &Settings, key: &str, divisor: u64) -> u64 {
        let (configured, share) = (settings.bytes(key), (self.bytes / divisor).max(BUDGET_BYTES_MIN));
        if configured <= share || settings.source(key) != Source::Default {
            return configured;
        }
        tracing::info!("{key} defaults to {}MB because of the cgroup's memory limit", share >> 20);
        share
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Inputs;

    #[test]
    fn lowest_limit_is_found_in_both_cgroup_versions() {
        let root = tempfile::tempdir().expect("a temporary directory");
        for (cgroup, file, text) in [
            ("pod", "memory.max", "300\n"),
            ("pod", "memory.high", "max\n"),
            ("pod/throttled", "memory.high", "250\n"),
            ("pod/container", "memory.max", "max\n"),
            ("memory", "memory.limit_in_bytes", "200\n"),
            ("memory/unit", "memory.limit_in_bytes", "100\n"),
        ] {
            fs::create_dir_all(root.path().join(cgroup)).expect("created");
            fs::write(root.path().join(cgroup).join(file), text).expect("written");
        }
        for (membership, bytes) in [
            ("0::/pod/container\n", 300),
            ("0::/pod/throttled\n", 250),
            ("5:cpu:/pod\n4:memory:/unit\n0::/\n", 100),
            ("4:memory:/path/on/the:host\n", 200),
            ("0::/\n", u64::MAX),
            ("", u64::MAX),
        ] {
            assert_eq!(MemoryLimit::of_cgroups(root.path(), membership).bytes, bytes, "{membership}");
        }
    }

    #[test]
    fn only_default_budgets_are_lowered() {
        const KEY: &str = "goosefs.worker.process.memory.budget";
        let load = |flags| Settings::load(&Inputs { flags, ..Inputs::default() }).expect("valid settings");
        let (default, explicit) = (load(Vec::new()), load(vec![(KEY.to_owned(), "1GB".to_owned())]));
        let limit = MemoryLimit { bytes: 4 << 30 };
        assert_eq!(limit.budget(&default, KEY, 2), 1 << 30);
        assert_eq!(limit.without(3 << 30).budget(&default, KEY, 2), 512 << 20);
        assert_eq!(limit.without(5 << 30).budget(&default, KEY, 2), BUDGET_BYTES_MIN);
        assert_eq!(limit.without(5 << 30).budget(&explicit, KEY, 2), 1 << 30);
    }
}
