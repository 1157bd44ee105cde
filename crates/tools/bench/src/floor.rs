//! Two servers that do the least work that their protocols allow. They are the floors of the warm benchmark rows.
//!
//! A local disk is no fair target when clients and servers share the cores, because the protocol alone costs more.
//! Both servers are read-only, and check neither permissions nor checksums.

mod listing;
mod memory_mount;
mod static_server;

pub use memory_mount::MemoryMount;
pub use static_server::StaticServer;
