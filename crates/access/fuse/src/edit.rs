//! The uncommitted changes of a file.
//!
//! Changed data goes to the spool, a local directory. Data that is written in order also streams to the workers, and
//! may give up its copy in the spool when it grows large. A commit turns the changes into a new generation, which is an
//! immutable version of the content.
//!
//! `state` is the state machine. The `editor` carries out its decisions in `change`, `commit`, `merge` and `upload`,
//! and leaves all I/O to a `host`: the `mount`, or the model in `tests`. See `design/fuse.md`.

mod change;
mod commit;
mod editor;
mod header;
mod host;
mod merge;
mod mount;
mod state;
mod upload;

pub(crate) use editor::Editor;
pub(crate) use mount::{MountHost, OpenEdit};
pub(crate) use state::Edit;

#[cfg(test)]
mod tests;
