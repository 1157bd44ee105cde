//! A FUSE mount of a GooseFS directory.
