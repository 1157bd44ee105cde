//! Reads and writes the tables of remembered rights, and keeps their counts.

use super::{PendingLookup, Remembered, RightsTable, RightsUsage, TableHolder, TableId};
use crate::key::{StateKey, malformed, parse_edge_key, parse_u64};
use crate::native::Placement;
use crate::record::{Inode, Record};
use crate::step::Step;
use crate::store::{Family, Read, StoreError};
use crate::txn::{after, fetch};
use crate::walk::{MAX_LEVELS, Resolved, locate};
use types::Name;

pub fn rights_usage(read: &dyn Read) -> Result<RightsUsage, StoreError> {
    Ok(fetch(read, Family::State, StateKey::RightsUsage)?.unwrap_or_default())
}

/// Returns the header of a table, or `None` if the table is unused.
pub fn rights_table(read: &dyn Read, table: TableId) -> Result<Option<RightsTable>, StoreError> {
    fetch(read, Family::State, header_key(table))
}

/// Returns up to `limit` headers that follow the table `last`.
pub fn rights_tables(
    read: &dyn Read,
    last: Option<TableId>,
    limit: usize,
) -> Result<Vec<(TableId, RightsTable)>, StoreError> {
    let start = after(&header_key(last.unwrap_or(TableId(0))));
    let page = read.scan(Family::State, &start, &StateKey::RightsTable.end(), limit)?;
    page.iter().map(|(key, value)| Ok((parse_header_key(key)?, RightsTable::decode(value)?))).collect()
}

/// Returns up to `limit` records of a table that follow the name `last`.
pub fn remembered(
    read: &dyn Read,
    table: TableId,
    last: Option<&Name>,
    limit: usize,
) -> Result<Vec<(Name, Remembered)>, StoreError> {
    let start = after(&record_key(table, last.map_or("", Name::as_str)));
    let page = read.scan(Family::State, &start, &record_key(TableId(table.0.saturating_add(1)), ""), limit)?;
    page.iter().map(|(key, value)| Ok((parse_record_key(key)?.1, Remembered::decode(value)?))).collect()
}

/// Returns whether the first missing name of a path has remembered rights, or lies in an owner-only directory.
pub fn is_remembered(read: &dyn Read, resolved: &Resolved) -> Result<bool, StoreError> {
    let Some(name) = resolved.missing.first() else { return Ok(false) };
    let table = resolved.last().inode.rights_table();
    let Some(header) = rights_table(read, table)? else { return Ok(false) };
    Ok(header.is_owner_only || record(read, table, name)?.is_some())
}

/// Returns the record of a path's first missing name, if that name must be looked up before a user creates it.
pub fn pending_lookup(read: &dyn Read, resolved: &Resolved) -> Result<Option<PendingLookup>, StoreError> {
    let Some(name) = resolved.missing.first() else { return Ok(None) };
    let table = resolved.last().inode.rights_table();
    let rights = record(read, table, name)?.filter(|rights| rights.needs_lookup);
    Ok(rights.map(|rights| PendingLookup { table, name: name.clone(), since: rights.since }))
}

/// Counts the records in a table and below it. Stops as soon as they exceed `limit`.
pub fn remembered_below(read: &dyn Read, top: TableId, limit: usize) -> Result<usize, StoreError> {
    let mut count = 0;
    let mut pending = vec![top];
    while count <= limit
        && let Some(table) = pending.pop()
    {
        if rights_table(read, table)?.is_some() {
            let page = remembered(read, table, None, limit + 1 - count)?;
            count += page.len();
            pending.extend(page.iter().filter_map(|(_, rights)| rights.table));
        }
    }
    Ok(count)
}

/// Returns the path and the store key of a table's directory, which need not be loaded. Returns `None` if the table is
/// unused or abandoned. Cost: two point lookups per level.
pub fn table_place(read: &dyn Read, mut table: TableId) -> Result<Option<Placement>, StoreError> {
    let mut names = Vec::new();
    let inode = loop {
        match rights_table(read, table)?.map(|header| header.holder) {
            Some(TableHolder::Loaded(inode)) => break inode,
            Some(TableHolder::Forgotten(parent, name)) => {
                let held = record(read, parent, &name)?.and_then(|rights| rights.table);
                if held != Some(table) || names.len() == MAX_LEVELS {
                    return Ok(None);
                }
                names.push(name);
                table = parent;
            }
            None => return Ok(None),
        }
    };
    let Some(resolved) = locate(read, inode)? else { return Ok(None) };
    let holder = resolved.last();
    let mut place = Placement { path: holder.path.clone(), mount: holder.mount, key: holder.key.to_string() };
    if !holder.inode.is_directory() {
        place.key.push('/');
    }
    for name in names.iter().rev() {
        place.path = place.path.child(name);
        place.key = format!("{}{name}/", place.key);
    }
    Ok(Some(place))
}

/// Returns whether a table has outlived its directory. Nothing can reach such a table again.
pub fn is_abandoned_table(read: &dyn Read, table: TableId) -> Result<bool, StoreError> {
    Ok(rights_table(read, table)?.is_some() && table_place(read, table)?.is_none())
}

/// Returns the header of an inode's table. A file has one only if it has taken the place of a directory.
pub(crate) fn held_table(read: &dyn Read, inode: &Inode) -> Result<Option<RightsTable>, StoreError> {
    if !inode.is_directory() && inode.extension().rights_table.is_none() {
        return Ok(None);
    }
    rights_table(read, inode.rights_table())
}

pub(crate) fn record(read: &dyn Read, table: TableId, name: &Name) -> Result<Option<Remembered>, StoreError> {
    fetch(read, Family::State, record_key(table, name.as_str()))
}

impl Step<'_, '_> {
    /// Writes a record. For a new name, the caller must count it in the header.
    pub fn put_remembered(&mut self, table: TableId, name: &Name, rights: &Remembered) {
        self.txn.put(Family::State, record_key(table, name.as_str()), rights);
    }

    /// Removes and returns the record of a name. The table below it is abandoned unless an inode adopts it.
    pub fn take_remembered(&mut self, table: TableId, name: &Name) -> Result<Option<Remembered>, StoreError> {
        if !self.has_teams() {
            return Ok(None);
        }
        let Some(mut header) = rights_table(self.read(), table)? else { return Ok(None) };
        let Some(rights) = record(self.read(), table, name)? else { return Ok(None) };
        self.txn.delete(Family::State, record_key(table, name.as_str()));
        header.entries = header.entries.saturating_sub(1);
        self.put_table(table, &header)?;
        Ok(Some(rights))
    }

    /// Hands the table below a record to the inode that replaces the record.
    pub fn adopt_table(&mut self, inode: &mut Inode, rights: &Remembered) -> Result<(), StoreError> {
        let Some(table) = rights.table else { return Ok(()) };
        let Some(header) = rights_table(self.read(), table)? else { return Ok(()) };
        inode.extend(|extension| extension.rights_table = Some(table));
        self.put_table(table, &RightsTable { holder: TableHolder::Loaded(inode.id), ..header })
    }

    /// Writes a header, or deletes it if the table is unused, and updates the totals.
    pub fn put_table(&mut self, table: TableId, header: &RightsTable) -> Result<(), StoreError> {
        let mut usage = rights_usage(self.read())?;
        if let Some(old) = rights_table(self.read(), table)? {
            usage.entries = usage.entries.saturating_sub(old.entries);
            usage.owner_only_tables = usage.owner_only_tables.saturating_sub(u64::from(old.is_owner_only));
        }
        usage.entries += header.entries;
        usage.owner_only_tables += u64::from(header.is_owner_only);
        self.txn.put(Family::State, StateKey::RightsUsage, &usage);
        if header.entries == 0 && !header.is_owner_only {
            self.txn.delete(Family::State, header_key(table));
        } else {
            self.txn.put(Family::State, header_key(table), header);
        }
        Ok(())
    }
}

pub(crate) fn header_key(table: TableId) -> Vec<u8> {
    [StateKey::RightsTable.bytes(), &table.0.to_be_bytes()].concat()
}

fn record_key(table: TableId, name: &str) -> Vec<u8> {
    [StateKey::RememberedRights.bytes(), &table.0.to_be_bytes(), name.as_bytes()].concat()
}

pub(crate) fn parse_header_key(key: &[u8]) -> Result<TableId, StoreError> {
    parse_u64("state", key.strip_prefix(StateKey::RightsTable.bytes()).unwrap_or_default()).map(TableId)
}

pub(crate) fn parse_record_key(key: &[u8]) -> Result<(TableId, Name), StoreError> {
    let (table, name) = parse_edge_key(key.strip_prefix(StateKey::RememberedRights.bytes()).unwrap_or_default())?;
    Ok((TableId(table.0), name.ok_or_else(|| malformed("state", key))?))
}
