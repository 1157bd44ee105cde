//! The `client::files` API against real processes, on a local store and on S3.

mod appends;
mod asserted_groups;
mod attributes;
mod crashes;
mod generations;
mod listings;
mod locks;
mod mounts;
mod names;
mod open_generations;
mod outcomes;
mod placeholders;
mod proxy_users;
mod refusals;
mod repeated;
mod rollback;
mod stability;
mod users;
mod world;
