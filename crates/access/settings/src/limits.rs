//! Derives the value of each setting whose default is `auto` from the machine.
//!
//! A memory budget has a base size. It grows only if the machine has both the cores to use more and the memory to spare,
//! and it shrinks only if the base would not fit. `docs/reference/sizing.md` lists the rules.

use crate::Machine;

/// The value that selects a derived limit.
pub(crate) const AUTO: &str = "auto";

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// No server's budget shrinks below this, which holds its largest single reservation.
const BUDGET_BYTES_MIN: u64 = 32 * MIB;
/// Servers beside a job are sized for this many cores, which gives them the base sizes.
const SHARED_CORES: u64 = 2;
/// The memory of an idle connection, rounded up.
const CONNECTION_BYTES: u64 = 64 << 10;
/// The descriptors that a master keeps for its metastore, under stores, workers and peers.
const MASTER_RESERVED_FILES_MIN: u64 = 4096;

/// The default limits of every role on one machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    master_bytes: u64,
    metadata_cache_bytes: u64,
    metadata_cache_entries: u64,
    master_connections: u64,
    master_store_requests: u64,
    worker_bytes: u64,
    worker_connections: u64,
    worker_store_reads: u64,
    disk_calls: u64,
    gateway_bytes: u64,
    mount_bytes: u64,
    /// The I/O threads of one Python process. A host runs many, and the calling threads do much of the work.
    pub python_threads: usize,
    /// The I/O threads of the Hadoop client in one JVM.
    pub hadoop_threads: usize,
}

impl Limits {
    /// Computes the limits. The result depends only on `machine`.
    pub fn derive(machine: &Machine) -> Limits {
        let memory = machine.memory_bytes;
        let files = machine.open_files;
        let cores = if machine.is_shared { machine.cores.min(SHARED_CORES) } else { machine.cores };
        let fit = |wanted: u64, available: u64| wanted.min(available).max(BUDGET_BYTES_MIN);
        let threads = |wanted: u64| usize::try_from(wanted.min(machine.cores)).expect("thread counts are small");

        // Workers and gateways take a small share, because they often run on the hosts of a job.
        let buffer_bytes = |memory: u64| fit((cores * 256 * MIB).min(memory / 32).clamp(GIB, 16 * GIB), memory / 2);
        let worker_bytes = buffer_bytes(memory.saturating_sub(machine.memory_tier_bytes));
        let metadata_cache_bytes = fit((cores * 128 * MIB).min(memory / 16).max(256 * MIB), memory / 8);
        let master_reserved_files = (files / 8).max(MASTER_RESERVED_FILES_MIN).min(files / 2);
        let connections = |files: u64| files.min(memory / 2 / CONNECTION_BYTES).max(1);
        let mount_bytes = (machine.cores * 64 * MIB).min(memory / 256).clamp(512 * MIB, 2 * GIB);
        Limits {
            // RocksDB's block cache takes only a quarter of this budget.
            master_bytes: fit((cores * GIB).min(memory / 4).max(2 * GIB), memory),
            metadata_cache_bytes,
            metadata_cache_entries: (metadata_cache_bytes / 64).max(10_000_000),
            master_connections: connections(files - master_reserved_files),
            master_store_requests: (cores * 32).min(master_reserved_files / 4).clamp(128, 2048),
            worker_bytes,
            // The other descriptors are for blocks and under stores.
            worker_connections: connections(files / 2),
            // Half of the reads can be prefetch, which reserves 2 MiB for each from a quarter of the budget.
            worker_store_reads: (worker_bytes / (4 * MIB)).min(files / 16).max(64),
            // A hung disk must leave some of a runtime's 512 blocking threads to the other disks.
            disk_calls: (cores * 4).clamp(64, 256),
            gateway_bytes: buffer_bytes(memory),
            mount_bytes: mount_bytes.min(memory / 2).max(128 * MIB),
            python_threads: threads((machine.cores / 4).clamp(4, 16)),
            hadoop_threads: threads((machine.cores / 2).clamp(16, 64)),
        }
    }

    /// Returns the value of `key` as a user would write it, or `None` if that setting is not derived.
    pub(crate) fn text_of(&self, key: &str) -> Option<String> {
        Some(match key {
            "goosefs.master.process.memory.budget" => size_text(self.master_bytes),
            "goosefs.master.metastore.cache.bytes" => size_text(self.metadata_cache_bytes),
            "goosefs.master.metastore.inode.cache.max.size" => self.metadata_cache_entries.to_string(),
            "goosefs.master.rpc.connections.max" => self.master_connections.to_string(),
            "goosefs.master.ufs.request.concurrency" => self.master_store_requests.to_string(),
            "goosefs.worker.process.memory.budget" => size_text(self.worker_bytes),
            "goosefs.worker.rpc.connections.max" => self.worker_connections.to_string(),
            "goosefs.worker.ufs.read.concurrency" => self.worker_store_reads.to_string(),
            "goosefs.worker.disk.concurrency" => self.disk_calls.to_string(),
            "goosefs.proxy.s3.memory.size" => size_text(self.gateway_bytes),
            "goosefs.fuse.memory.budget" => size_text(self.mount_bytes),
            _ => return None,
        })
    }
}

fn size_text(bytes: u64) -> String {
    if bytes.is_multiple_of(GIB) { format!("{}GB", bytes / GIB) } else { format!("{}MB", bytes / MIB) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::TABLE;

    fn machine(cores: u64, memory_bytes: u64, open_files: u64) -> Machine {
        Machine { cores, memory_bytes, open_files, memory_tier_bytes: 0, is_shared: false }
    }

    /// Returns the budgets of the master, its metadata cache, the worker, the gateway and a mount.
    fn budgets(it: &Limits) -> [String; 5] {
        [it.master_bytes, it.metadata_cache_bytes, it.worker_bytes, it.gateway_bytes, it.mount_bytes].map(size_text)
    }

    fn concurrency(limits: &Limits) -> [u64; 3] {
        [limits.master_store_requests, limits.worker_store_reads, limits.disk_calls]
    }

    #[test]
    fn a_laptop_keeps_small_buffers() {
        let limits = Limits::derive(&machine(8, 16 * GIB, 20_000));
        assert_eq!(budgets(&limits), ["4GB", "1GB", "1GB", "1GB", "512MB"]);
        assert_eq!(concurrency(&limits), [256, 256, 64]);
        assert_eq!([limits.master_connections, limits.worker_connections], [15_904, 10_000]);
        assert_eq!([limits.python_threads, limits.hadoop_threads], [4, 8]);
    }

    #[test]
    fn a_small_pod_stays_within_its_memory_whatever_the_cores_of_its_node() {
        for cores in [1, 64] {
            let pod = machine(cores, 512 * MIB, 1 << 20);
            let limits = Limits::derive(&pod);
            assert_eq!(budgets(&limits), ["512MB", "64MB", "256MB", "256MB", "256MB"]);
            assert_eq!(limits.master_connections, 4096);
            assert_eq!(Limits::derive(&Machine { memory_tier_bytes: 384 * MIB, ..pod }).worker_bytes, 64 * MIB);
            assert_eq!(Limits::derive(&Machine { memory_tier_bytes: GIB, ..pod }).worker_bytes, BUDGET_BYTES_MIN);
        }
    }

    #[test]
    fn a_large_host_raises_every_limit() {
        let limits = Limits::derive(&machine(64, 512 * GIB, 1 << 20));
        assert_eq!(budgets(&limits), ["64GB", "8GB", "16GB", "16GB", "2GB"]);
        assert_eq!(concurrency(&limits), [2048, 4096, 256]);
        assert_eq!([limits.master_connections, limits.worker_connections], [917_504, 524_288]);
        assert_eq!([limits.python_threads, limits.hadoop_threads], [16, 32]);
    }

    #[test]
    fn servers_beside_a_job_keep_the_base_sizes() {
        let limits = Limits::derive(&Machine { is_shared: true, ..machine(64, 512 * GIB, 1 << 20) });
        assert_eq!(budgets(&limits)[..4], ["2GB", "256MB", "1GB", "1GB"]);
        assert_eq!(concurrency(&limits), [128, 256, 64]);
    }

    #[test]
    fn every_automatic_setting_is_valid_on_extreme_machines() {
        for machine in [machine(1, 0, 0), machine(8192, u64::MAX, u64::MAX)] {
            for row in TABLE {
                let text = Limits::derive(&machine).text_of(row.key);
                assert_eq!(text.is_some(), row.default == AUTO, "{}", row.key);
                assert!(text.is_none_or(|text| row.kind.parse(&text).is_ok()), "{}", row.key);
            }
        }
    }
}
