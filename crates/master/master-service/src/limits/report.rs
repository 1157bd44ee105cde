//! The limits in force and their usage, for the command, the web UI and the metrics.

use super::namespace_name;
use master_shared::Shared;
use meta::{Caller, Limit, LimitScope, Limits, Read, StoreError};
use proto::admin::{LimitRow, LimitScopeKind};
use std::collections::BTreeSet;
use types::{Principal, Proof, Right};

/// Returns the rows that `viewer` may see. Each has a limit or some usage.
pub fn rows(shared: &Shared, read: &dyn Read, viewer: &Caller) -> Result<Vec<LimitRow>, StoreError> {
    let limits = meta::limits(read)?;
    let mut rows = Vec::new();
    for &limit in Limit::ALL {
        rows.push(row(LimitScopeKind::Cluster, "", limit, limits.get(&LimitScope::Cluster, limit)));
        rows.push(row(LimitScopeKind::DefaultUser, "", limit, limits.user_default(limit)));
    }
    rows.extend(user_rows(shared, read, &limits, viewer)?);
    for mount in meta::mounts(read)? {
        let root = meta::status(read, viewer, &mount.path)?;
        if root.and_then(|root| viewer.check(Right::EXECUTE, &root.spot.inode, &mount.path)).is_err() {
            continue;
        }
        for &limit in Limit::ALL {
            let value = limits.get(&LimitScope::Namespace(mount.id), limit);
            let used = (limit == Limit::Unevictable).then(|| shared.unevictable.lock().mount_bytes(mount.id));
            rows.push(LimitRow { used, ..row(LimitScopeKind::Namespace, namespace_name(&mount), limit, value) });
        }
    }
    rows.retain(|row| row.value.is_some() || row.used() > 0);
    rows.sort_by(|one, other| (one.scope, &one.name).cmp(&(other.scope, &other.name)));
    Ok(rows)
}

fn user_rows(shared: &Shared, read: &dyn Read, limits: &Limits, viewer: &Caller) -> Result<Vec<LimitRow>, StoreError> {
    let jobs = meta::active_job_counts(read)?;
    let mut names = BTreeSet::from([viewer.user.to_string()]);
    if viewer.superuser {
        names.extend(shared.unevictable.lock().users());
        names.extend(jobs.keys().cloned());
        for scope in limits.scopes.keys() {
            if let LimitScope::User(name) = scope {
                names.insert(name.clone());
            }
        }
    }
    let mut rows = Vec::new();
    for name in &names {
        // Other users' groups are not looked up, because that can be slow.
        let other = Principal { user: name.clone(), groups: Vec::new(), proof: Proof::Claimed };
        let user = if viewer.user == name.as_str() { viewer.clone() } else { shared.authority.caller(&other) };
        let bytes = shared.unevictable.lock().user_bytes(name);
        for (limit, used) in [(Limit::Unevictable, bytes), (Limit::Jobs, jobs.get(name).copied().unwrap_or(0))] {
            let value = limits.of_user(&user, limit);
            rows.push(LimitRow { used: Some(used), ..row(LimitScopeKind::User, name, limit, value) });
        }
    }
    Ok(rows)
}

fn row(scope: LimitScopeKind, name: &str, limit: Limit, value: Option<u64>) -> LimitRow {
    LimitRow { scope: scope.into(), name: name.to_owned(), limit: limit.name().to_owned(), value, used: None }
}
