//! `goosefs_io._native`, the blocking calls below the Python package (`design/hadoop-and-python.md`).
//!
//! `python/goosefs_io/_native.pyi` declares them. A forked child loads its own copy of this library, and uses the
//! inherited one only to release objects.

mod acceleration;
mod batch;
mod changes;
mod error;
mod reader;
mod runtime;
mod session;
mod writer;

use pyo3::prelude::*;

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<session::Session>()?;
    module.add_class::<acceleration::Objects>()?;
    module.add_class::<reader::Reader>()?;
    module.add_class::<writer::Writer>()
}
