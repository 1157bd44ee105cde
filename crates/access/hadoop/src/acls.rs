//! Hadoop's ACL calls. Where HDFS edits an ACL differently from Linux, this module adjusts the change.

use crate::error::{Exception, Result};
use crate::message::{Request, Response};
use client::FileSystem;
use client::files::Files;
use types::{AclAction, AclChange, AclEntry, AclScope, AclTag, GfsPath};

/// Writes the fields of an `AclStatus`.
pub async fn status(fs: &FileSystem, request: &mut Request, response: &mut Response) -> Result<()> {
    let entry = fs.files().entry(&request.path()?).await?;
    let entries: Vec<String> = entry.acl.extended().iter().map(AclEntry::to_string).collect();
    response.number(entry.status.mode.bits()).bytes(&entry.status.owner).bytes(&entry.status.group).texts(&entries);
    Ok(())
}

pub async fn change(fs: &FileSystem, request: &mut Request) -> Result<()> {
    let files = fs.files();
    let path = request.path()?;
    let action = request.text();
    let entries = request.optional_text().map_or(Ok(Vec::new()), |spec| AclEntry::parse_list(&spec));
    let entries = entries.map_err(Exception::io)?;
    let change = match action.as_str() {
        "SET" => AclChange::new(AclAction::Set, entries),
        "MODIFY" => AclChange::new(AclAction::Modify, entries),
        "REMOVE" => removal(&files, &path, entries).await?,
        "REMOVE_DEFAULT" => AclChange::new(AclAction::RemoveDefault, entries),
        "REMOVE_ALL" => return remove_all(&files, &path).await,
        _ => unreachable!("Acls.java has no action {action}"),
    };
    files.change_acl(&path, &change).await?;
    Ok(())
}

/// Leaves out the entries that the ACL lacks, because HDFS recalculates a mask only if it removes something.
async fn removal(files: &Files, path: &GfsPath, mut entries: Vec<AclEntry>) -> Result<AclChange> {
    let current = files.entry(path).await?;
    entries.retain(|entry| current.acl.entries(entry.scope, current.status.mode).iter().any(|it| it.tag == entry.tag));
    Ok(AclChange::new(AclAction::Remove, entries))
}

/// Removes both ACLs. HDFS gives the owning group the permissions of its entry, even those that the mask withheld.
async fn remove_all(files: &Files, path: &GfsPath) -> Result<()> {
    let before = files.entry(path).await?;
    let after = files.change_acl(path, &AclChange::new(AclAction::RemoveAll, Vec::new())).await?;
    let group = before.acl.extended_in(AclScope::Access).iter().find(|entry| entry.tag == AclTag::OwningGroup);
    if let Some(group) = group.filter(|group| group.right.bits() != after.status.mode.group()) {
        files.change_acl(path, &AclChange::new(AclAction::Modify, vec![group.clone()])).await?;
    }
    Ok(())
}
