//! The names that earlier releases exported. They are hidden from the documentation, and our code does not use them.

pub use crate::TestRng as Chance;

pub(crate) mod damage_names {
    pub use crate::damage::Corruption as Wound;
}

pub(crate) mod fuzz_names {
    pub use crate::fuzz::CountingAllocator as Metered;
    pub use crate::fuzz::live_bytes as held_bytes;
}

pub(crate) mod line_names {
    pub use crate::line::DelayProxy as Line;
}

pub(crate) mod mounts_names {
    pub use crate::mounts::isolated as own;
    pub use crate::mounts::isolated_with_loop_devices as own_with_loops;
    pub use crate::mounts::override_file as over;
    pub use crate::mounts::repair as mend;
}

pub(crate) mod process_names {
    pub use crate::process::compile_preload_library as library;
}

#[doc(hidden)]
impl crate::TestRng {
    pub fn word(&mut self) -> u64 {
        self.next_u64()
    }
}

#[doc(hidden)]
impl crate::netns::Lan {
    pub fn mend(&self, node: u8) -> std::io::Result<()> {
        self.repair(node)
    }
}
