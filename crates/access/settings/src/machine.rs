//! Measures the resources that this process may use, including limits set by Kubernetes, Docker or systemd.

use rustix::process::{Resource, getrlimit};
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

/// The inputs of [`crate::Limits::derive`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Machine {
    /// The cores that the CPU affinity and the cgroup's quota allow.
    pub cores: u64,
    /// The physical memory, or the cgroup's limit if that is lower.
    pub memory_bytes: u64,
    /// The hard limit on open files. Servers raise their soft limit to it.
    pub open_files: u64,
    /// The part of the memory that a worker's MEM tiers may fill.
    pub memory_tier_bytes: u64,
    /// Whether the servers run beside a user's job, which needs most of the machine.
    pub is_shared: bool,
}

impl Machine {
    /// Returns the resources of this process, which are measured once.
    pub fn of_process() -> Machine {
        static MEASURED: LazyLock<Machine> = LazyLock::new(measure);
        *MEASURED
    }
}

fn measure() -> Machine {
    let membership = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let system = rustix::system::sysinfo();
    let physical_bytes = system.totalram.saturating_mul(system.mem_unit.into());
    Machine {
        cores: std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64),
        memory_bytes: cgroup_memory_bytes(Path::new("/sys/fs/cgroup"), &membership).min(physical_bytes),
        open_files: getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
        memory_tier_bytes: 0,
        is_shared: false,
    }
}

/// Returns the lowest limit of the listed cgroups and their ancestors. That also covers a container without a cgroup
/// namespace, which is listed under the host's path but finds its own cgroup at `root`.
fn cgroup_memory_bytes(root: &Path, membership: &str) -> u64 {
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
    membership.lines().filter_map(limit).min().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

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
            assert_eq!(cgroup_memory_bytes(root.path(), membership), bytes, "{membership}");
        }
    }
}
