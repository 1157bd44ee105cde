//! The names that earlier releases exported. They are hidden from the documentation, and our code does not use them.

#[doc(hidden)]
impl crate::error::Error {
    pub fn is_of_this_master(&self) -> bool {
        self.is_master_failure()
    }
}
