//! Checks the invariants of remembered rights that span several records.

use super::{RightsUsage, TableHolder, remembered, rights_tables, rights_usage};
use crate::key::edge_key;
use crate::store::{Family, Read, StoreError};
use crate::walk::locate;

/// The number of records read per scan.
const PAGE_RECORDS: usize = 1_000;

/// Adds a message for each violated invariant. Cost: reads all tables.
pub(crate) fn check_tables(read: &dyn Read, violations: &mut Vec<String>) -> Result<(), StoreError> {
    let usage = rights_usage(read)?;
    let mut counted = RightsUsage { limit: usage.limit, ..RightsUsage::default() };
    let mut last = None;
    while let Some((table, header)) = rights_tables(read, last, 1)?.pop() {
        last = Some(table);
        let mut names = Vec::new();
        loop {
            let page = remembered(read, table, names.last(), PAGE_RECORDS)?;
            if page.is_empty() {
                break;
            }
            names.extend(page.into_iter().map(|(name, _)| name));
        }
        if u64::try_from(names.len()) != Ok(header.entries) || (names.is_empty() && !header.is_owner_only) {
            violations.push(format!("{table:?} has {} records, but the header {header:?}", names.len()));
        }
        counted.entries += header.entries;
        counted.owner_only_tables += u64::from(header.is_owner_only);

        let TableHolder::Loaded(inode) = header.holder else { continue };
        let Some(resolved) = locate(read, inode)? else { continue };
        let holder = resolved.last();
        if holder.inode.rights_table() != table {
            violations.push(format!("{} does not point to its {table:?}", holder.path));
        }
        for name in &names {
            if read.get(Family::Edges, &edge_key(inode, name))?.is_some() {
                violations.push(format!("{name} in {} has both an inode and remembered rights", holder.path));
            }
        }
    }
    if counted != usage {
        violations.push(format!("the tables of remembered rights amount to {counted:?}, not to {usage:?}"));
    }
    Ok(())
}
