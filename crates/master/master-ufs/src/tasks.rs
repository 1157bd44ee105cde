//! Executes the core's tasks against under stores. Mutations are sent only while this master holds the leader lease.

mod attributes;
mod legacy;
pub mod lookup;
mod tree;

use super::stores::{Stores, store_error};
use lookup::{list, to_found};
use master_shared::ufs_task::{TaskError, TaskOutput, UfsTask};
use types::{ErrorKind, Reason};
use ufs::{Key, Removal};

impl Stores {
    /// Runs a task under [`Shared::while_leading`](master_shared::Shared::while_leading).
    pub async fn execute_while_leading(&self, task: UfsTask) -> Result<TaskOutput, TaskError> {
        self.shared.while_leading(self.execute(task)).await.map_err(|_| not_leader())?
    }

    /// Executes one task. A mutation is sent only while this master holds its lease.
    pub async fn execute(&self, task: UfsTask) -> Result<TaskOutput, TaskError> {
        let mount = task.mount();
        let result = self.dispatch(task).await;
        if let Err(error) | Ok(TaskOutput::Tree(_, Some(error))) = &result {
            self.record_failure(mount, error.kind);
        }
        result
    }

    async fn dispatch(&self, task: UfsTask) -> Result<TaskOutput, TaskError> {
        match task {
            UfsTask::Stat { mount, key } => {
                Ok(TaskOutput::Found(self.stat(mount, &parse(&key)?).await?.as_ref().and_then(to_found)))
            }
            UfsTask::Chain { mount, key } => self.chain(mount, &parse(&key)?).await.map(TaskOutput::Chain),
            UfsTask::List { mount, key, from, limit } => list(&*self.get(mount)?, &key, from, limit).await,
            UfsTask::DeleteFile { mount, key, fingerprint } => {
                let store = self.get(mount)?;
                self.check_lease()?;
                match store.delete(&parse(&key)?, fingerprint.as_ref()).await {
                    Ok(Removal::Deleted | Removal::Missing) => Ok(TaskOutput::Done(None)),
                    // Another program has replaced the object, so it must not be deleted.
                    Err(err) if err.is_changed() => Ok(TaskOutput::Done(None)),
                    Err(err) if err.is_not_found() => Ok(TaskOutput::Done(None)),
                    Err(err) => Err(store_error(err)),
                }
            }
            UfsTask::DeleteTree { mount, key } => self.delete_tree(mount, &key).await,
            UfsTask::MoveFile { mount, from, to, fingerprint } => self.move_file(mount, &from, &to, fingerprint).await,
            UfsTask::MoveTree { mount, from, to, again } => self.move_tree(mount, &from, &to, again).await,
            UfsTask::FinishMove { mount, from, to } => self.finish_move(mount, &from, &to).await,
            UfsTask::MakeDirectory { mount, key } => self.make_directory(mount, &key).await,
            UfsTask::SetAttributes { mount, keys, attributes, modes } => {
                self.set_attributes(mount, &keys, attributes, &modes).await
            }
            UfsTask::Tree(task) => Box::pin(tree::run(self, &task)).await,
        }
    }

    /// Fails unless this master holds the leader lease, which every change of a store needs.
    pub fn check_lease(&self) -> Result<(), TaskError> {
        if self.shared.has_lease() {
            return Ok(());
        }
        Err(not_leader())
    }
}

fn not_leader() -> TaskError {
    TaskError {
        kind: ErrorKind::Unavailable,
        reason: Reason::Other,
        message: "this master is no longer the leader".to_owned(),
    }
}

fn directory_key(key: &str) -> String {
    if key.is_empty() || key.ends_with('/') { key.to_owned() } else { format!("{key}/") }
}

fn parse(key: &str) -> Result<Key, TaskError> {
    Key::parse(key).map_err(|err| TaskError {
        kind: ErrorKind::Invalid,
        reason: err.reason(),
        message: format!("invalid key {key:?}: {err}"),
    })
}
