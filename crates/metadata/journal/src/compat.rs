//! The names that earlier releases exported. They are hidden from the documentation, and our code does not use them.

pub use crate::InlineWriter as Pen;
pub use crate::Member as Seat;
pub use crate::ResetPoint as NewStart;
pub use crate::TornBatch as Cut;
pub use crate::inspect as look;

pub(crate) mod disk_names {
    pub use crate::disk::AlignedBuffer as Aligned;
}

#[cfg(any(test, feature = "test-support"))]
#[doc(hidden)]
impl crate::disk::SimDisk {
    pub fn rot(&self, dir: &std::path::Path, seed: u64) -> Option<(std::path::PathBuf, usize)> {
        self.flip_random_bit(dir, seed)
    }
}

#[doc(hidden)]
impl crate::Membership {
    pub fn seat(&self, id: crate::MemberId) -> Option<&crate::Member> {
        self.member(id)
    }

    pub fn at<'a>(&'a self, address: &'a str) -> impl Iterator<Item = crate::MemberId> + 'a {
        self.with_address(address)
    }

    pub fn objection(&self, change: &crate::Change) -> Option<String> {
        self.rejection_reason(change)
    }
}

#[doc(hidden)]
impl crate::Node {
    pub fn everywhere(&self) -> Option<types::LogIndex> {
        self.replicated_to_all()
    }

    pub fn is_alone(&self) -> bool {
        self.is_single_member()
    }
}

#[doc(hidden)]
impl crate::LogWriter {
    pub fn at_once(&self) -> Option<crate::InlineWriter<'_>> {
        self.try_inline()
    }

    pub fn is_short_of_room(&self) -> bool {
        self.is_low_on_space()
    }
}
