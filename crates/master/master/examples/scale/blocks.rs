//! Measures the location table and registrations, with one block per file on a hundred workers.

use crate::clients::{Reporter, block_locations};
use crate::fixture::{Database, MasterHome, rocks, runtime};
use crate::{Options, figure, growth_each, process, us_each};
use meta::{Family, KEYS_END, for_each_between};
use std::time::Duration;
use store::CacheConfig;
use types::ContainerId;

const WORKERS: usize = 100;

pub fn measure(options: &Options, home: &MasterHome) {
    let containers = containers(options, home);
    let server_runtime = runtime();
    let client_runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let master = server_runtime.block_on(home.start());
    let bytes_before = process::allocated_bytes();
    let cpu_before = master_cpu();
    let mut reporters = Vec::with_capacity(WORKERS);
    for number in 0..WORKERS {
        // Assign blocks to workers by hash, as clients do.
        let held: Vec<ContainerId> =
            containers.iter().copied().filter(|container| worker_of(*container) == number).collect();
        let connect = Reporter::connect(master.internal_addr(), &home.config.key_file, number_of(number));
        let mut reporter = client_runtime.block_on(connect);
        client_runtime.block_on(reporter.register(&held));
        reporters.push(reporter);
    }
    let cpu = master_cpu() - cpu_before;
    let bytes = process::allocated_bytes();
    let blocks = client_runtime.block_on(block_locations(master.rpc_addr()));
    let each = growth_each(bytes_before, bytes, blocks);
    let workload = format!("heap bytes per block location, {blocks} on {WORKERS} workers");
    figure(&workload, &format!("{each:.1}"), Some(("≤ 24", each <= 24.0)));
    figure("registration: master CPU per million blocks", &format!("{:.2} s", us_each(cpu, blocks)), None);
    drop(reporters);
    drop(client_runtime);
    server_runtime.block_on(master.stop(Duration::from_secs(30))).expect("the master stops");
}

/// Returns one container id for each file of the tree.
fn containers(options: &Options, home: &MasterHome) -> Vec<ContainerId> {
    let database = Database::open(home, &rocks(&home.config), &CacheConfig::of_bytes(0));
    let mut found = Vec::with_capacity(usize::try_from(options.files).expect("usize has 64 bits"));
    let store = database.state.store();
    for_each_between(&**store, Family::Containers, (&[], KEYS_END), |key, _| {
        found.push(ContainerId(u64::from_be_bytes(key.as_ref().try_into().expect("eight bytes"))));
        Ok::<_, meta::StoreError>(())
    })
    .expect("the database is readable");
    // Directories also have containers, but too few to affect the result.
    found.truncate(usize::try_from(options.files).expect("usize has 64 bits"));
    found
}

/// Returns the CPU time of all threads except the calling one, which runs the simulated workers.
fn master_cpu() -> Duration {
    process::cpu() - process::thread_cpu()
}

fn worker_of(container: ContainerId) -> usize {
    let workers = u64::try_from(WORKERS).expect("the value is small");
    usize::try_from(crate::fixture::scramble(container.0) % workers).expect("the value is small")
}

/// Returns a worker's identity, which must not be 0.
fn number_of(worker: usize) -> u64 {
    u64::try_from(worker).expect("the value is small") + 1
}
