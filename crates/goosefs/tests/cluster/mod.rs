//! Tests of whole clusters, with real processes, a real S3 server and SIGKILL.

mod bit_flips;
mod connected;
mod disks;
mod failing_disks;
mod fallback;
mod faults;
mod kill9;
mod kill_separately;
mod namespaces;
mod object_store;
mod overwritten;
mod prefetch;
mod races;
mod short_circuit;
mod tiers;
mod transfers;
mod writes;
