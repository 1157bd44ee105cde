//! Checks of deletes, directories, copies, renames and attributes.

use super::expect::{as_changed, as_existing, as_not_found, as_unsupported, ensure, equal, fails, in_any_way};
use super::{Outcome, Subject, key};
use crate::error::Failure;
use crate::store::{Attributes, Removal};
use types::{Fingerprint, Mode};

pub(super) async fn conditional_deletes(store: Subject<'_>) -> Outcome {
    let name = key("d/o");
    let old = store.put("d/o", "old").await?.fingerprint;
    let new = store.put("d/o", "newer").await?.fingerprint;
    fails("deleting a replaced version", store.delete(&name, old.as_ref()).await, as_changed)?;
    store.expect_content("d/o", "newer").await?;
    equal("deleting the current version", store.delete(&name, new.as_ref()).await?, Removal::Deleted)?;
    store.expect_absent("d/o").await?;
    equal("deleting it again", store.delete(&name, new.as_ref()).await?, Removal::Missing)?;
    store.delete(&name, None).await?;
    store.delete(&key("no/such/way"), None).await?;
    store.put("d/o", "x").await?;
    equal("deleting any version", store.delete(&name, None).await?, Removal::Deleted)
}

pub(super) async fn directories(store: Subject<'_>) -> Outcome {
    let dir = key("a/b/c/");
    store.make_dir(&dir, Some(Mode::new(0o750))).await?;
    store.make_dir(&dir, None).await?;
    for name in ["a", "a/b", "a/b/c", "a/b/c/"] {
        ensure(store.existing(name).await?.key.is_dir(), &format!("{name:?} is not a directory"))?;
    }
    store.expect_listing("", 10, &["a/"]).await?;
    store.expect_listing("a/b/c/", 10, &[]).await?;
    store.put("a/b/c/f", "x").await?;
    if store.capabilities().directories {
        fails("deleting a non-empty directory", store.delete_dir(&dir).await, |failure| *failure == Failure::NotEmpty)?;
        fails("creating a directory over a file", store.make_dir(&key("a/b/c/f/"), None).await, |failure| {
            matches!(failure, Failure::NotDirectory | Failure::AlreadyExists)
        })?;
    }
    store.delete(&key("a/b/c/f"), None).await?;
    equal("deleting an empty directory", store.delete_dir(&dir).await?, Removal::Deleted)?;
    store.expect_absent("a/b/c").await?;
    store.delete_dir(&dir).await?;
    Ok(())
}

pub(super) async fn copies(store: Subject<'_>) -> Outcome {
    let (source, first) = (key("a/o"), store.put("a/o", "content").await?.fingerprint);
    store.put("b/o", "in the way").await?;
    let copied = store.copy(&source, &key("b/o"), first.as_ref()).await?;
    equal("the key and length of a copy", (copied.key.as_str(), copied.length), ("b/o", 7))?;
    equal("the fingerprint of a copy", store.existing("b/o").await?.fingerprint, copied.fingerprint)?;
    store.expect_content("b/o", "content").await?;
    store.expect_content("a/o", "content").await?;
    store.copy(&source, &key("new/dir/o"), None).await?;
    store.put("a/o", "changed").await?;
    fails("copying a replaced version", store.copy(&source, &key("c"), first.as_ref()).await, as_changed)?;
    let unknown = Fingerprint::Etag("never".into());
    fails("copying an unknown version", store.copy(&source, &key("c"), Some(&unknown)).await, as_changed)?;
    store.expect_absent("c").await?;
    fails("copying a missing file", store.copy(&key("nowhere"), &key("c"), None).await, as_not_found)
}

pub(super) async fn renames(store: Subject<'_>) -> Outcome {
    let rename = |from: &'static str, to: &'static str| async move { store.rename(&key(from), &key(to)).await };
    store.put("d/x/f", "content").await?;
    store.put("g", "other").await?;
    if !store.capabilities().rename {
        return fails("a native rename", rename("d/x/f", "e").await, as_unsupported);
    }
    rename("d/x/", "new/y/").await?;
    store.expect_content("new/y/f", "content").await?;
    store.expect_absent("d/x").await?;
    rename("new/y/f", "k=a%3Ab é+").await?;
    rename("k=a%3Ab é+", "h").await?;
    fails("renaming onto an existing file", rename("h", "g").await, as_existing)?;
    store.expect_content("h", "content").await?;
    store.expect_content("g", "other").await?;
    fails("renaming a missing file", rename("nowhere", "i").await, as_not_found)?;
    fails("moving a directory into itself", rename("new/", "new/below/").await, in_any_way)
}

pub(super) async fn owners_and_modes(store: Subject<'_>) -> Outcome {
    let file = store.put("f", "x").await?.key;
    let chmod = Attributes { mode: Some(Mode::new(0o640)), ..Attributes::default() };
    if !store.capabilities().modes {
        return fails("setting a mode", store.set_attributes(&file, &chmod).await, as_unsupported);
    }
    store.set_attributes(&file, &chmod).await?;
    let info = store.existing("f").await?;
    equal("the mode", info.mode, chmod.mode)?;
    ensure(info.owner.is_some() && info.group.is_some(), "a file has no owner or no group")?;
    // An HDFS user who is not in the file's group may not set that group, even though it is unchanged.
    store.set_attributes(&file, &Attributes { owner: info.owner, ..Attributes::default() }).await?;
    let chown = Attributes { owner: Some("goosefs-no-such-user".into()), ..Attributes::default() };
    if store.set_attributes(&file, &chown).await.is_ok() {
        equal("the owner after a successful change", store.existing("f").await?.owner, chown.owner)?;
    }
    fails("setting the mode of a missing file", store.set_attributes(&key("nowhere"), &chmod).await, as_not_found)
}
