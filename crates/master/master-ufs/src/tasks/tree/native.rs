//! Renames with one request, on a store that supports it.

use super::{Side, Step, is_unchanged};
use crate::tasks::{parse, store_error};
use master_shared::ufs_task::{TaskError, TaskOutput, TreeTask};
use meta::TreeStep;
use ufs::Key;

impl Step<'_> {
    pub(super) async fn rename_natively(&self, task: &TreeTask) -> Result<TaskOutput, TaskError> {
        let source = &self.tree.source.key;
        let from = parse(source)?;
        let to = parse(&self.key(Side::Target, source))?;
        if task.is_retry && self.was_renamed(&to).await? {
            return Ok(TaskOutput::Tree(TreeStep::Renamed, None));
        }
        // A native rename also moves objects that were written after the call had failed.
        if !task.has_caller {
            return Ok(TaskOutput::Done(None));
        }
        self.check_lease()?;
        let rename =
            if self.tree.replaces() { self.store.rename_over(&from, &to) } else { self.store.rename(&from, &to) };
        rename.await.map_err(store_error)?;
        Ok(TaskOutput::Tree(TreeStep::Renamed, None))
    }

    /// Returns whether an earlier attempt completed the rename. Another program may have created either name since, so
    /// the sampled files decide.
    async fn was_renamed(&self, target: &Key) -> Result<bool, TaskError> {
        let sources = self.observe(Side::Source).await?;
        let mut files = self.page.objects.iter().zip(&sources).filter(|(object, _)| !object.key.ends_with('/'));
        let is_at_source = files.any(|(object, current)| is_unchanged(current.as_ref(), &object.version));
        Ok(!is_at_source && self.store.stat(target).await.map_err(store_error)?.is_some())
    }
}
