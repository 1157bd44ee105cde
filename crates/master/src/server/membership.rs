//! Determines this master's group membership and Raft configuration at startup.

use super::ports::bind_journal;
use super::start;
use crate::config::{GroupConfig, MasterConfig};
use crate::core;
use crate::error::Error;
use crate::ha::peers::{Group, wait_for_admission};
use journal::{MemberId, Membership, NodeConfig};
use rpc::ClusterKey;
use std::sync::Arc;
use std::time::Duration;
use types::Entropy;

const GROUP_KEY: &str = "goosefs.master.embedded.journal.addresses";
/// The only member of a group of one.
const MEMBER: MemberId = MemberId(1);
/// Ticks of the log's member in one election timeout: enough that members draw different ones.
const ELECTION_TICKS: u32 = 25;
/// Committed entries applied in one turn of one of several masters: heartbeats do not wait longer than that takes.
const APPLY_BYTES: usize = 256 << 10;

/// The group's file, of a master that has an id; one that waits for it waits here.
pub(super) async fn join_group(
    config: &MasterConfig,
    key: &ClusterKey,
    entropy: &Arc<dyn Entropy>,
) -> Result<Option<Group>, Error> {
    match (open_group(config)?, &config.group) {
        (Some(group), Some(told)) if group.is_waiting() => {
            let server = bind_journal(told, config)?;
            wait_for_admission(server, group, &told.own, key, entropy.clone()).await.map_err(start)?;
            open_group(config)
        }
        (group, _) => Ok(group),
    }
}

/// Who the members are as of what the state holds. Error: this master is none any more.
pub(super) fn members_of(
    config: &MasterConfig,
    state: &dyn meta::Store,
    group: Option<&Group>,
) -> Result<Membership, Error> {
    let Some(group) = group else { return Ok(Membership::founding([(MEMBER, String::new())])) };
    let members = members_with(group.own, state, || group.members.membership())?;
    let (now, told) = (members.addresses(), config.group.as_ref().map(|group| group.members.clone()));
    if told.is_some_and(|told| told.iter().any(|address| !now.contains(address)) || told.len() != now.len()) {
        tracing::warn!(
            members = now.join(","),
            "group membership differs from {GROUP_KEY}; using the recorded membership: correct the setting"
        );
    }
    Ok(members)
}

/// - `founders`: who they are if nothing has changed since the group was founded.
pub(crate) fn members_with(
    own: MemberId,
    state: &dyn meta::Store,
    founders: impl FnOnce() -> Membership,
) -> Result<Membership, Error> {
    let members = core::members(state)?.unwrap_or_else(founders);
    if members.was_removed(own) {
        return Err(Error::Start(format!(
            "this master ({own}) was removed from the group; to rejoin, format it with `goosefs formatMaster --force \
             --join`, start it, and run `goosefs fsadmin journal quorum add` with its address"
        )));
    }
    Ok(members)
}

/// This member is all that is left of its group, by an operator's word: from here on its own vote is a majority. Safe when it
/// returns; the log hears of it from the leader it becomes.
pub(super) fn reduce_to(own: MemberId, members: &mut Membership, state: &dyn meta::Store) -> Result<(), Error> {
    let lost: Vec<String> =
        members.iter().filter(|(id, _)| *id != own).map(|(id, seat)| format!("{id} ({})", seat.address)).collect();
    tracing::warn!(%own, lost = lost.join(", "), applied = %state.applied(), "RECOVERING FROM A LOST QUORUM: the listed members are removed permanently; changes that they acknowledged \
         without this master are lost, and they must never be started on their old disks");
    members.reduce_to(own);
    state.commit(&meta::Changes { changes: vec![core::record(members)], applied: state.applied() })?;
    state.flush()?;
    Ok(())
}

/// The group's file, if this master is one of several by its journal and by its settings alike.
fn open_group(config: &MasterConfig) -> Result<Option<Group>, Error> {
    let dir = config.journal_dir.display();
    match (Group::open(&config.journal_dir).map_err(start)?, &config.group) {
        (None, None) => Ok(None),
        (Some(group), Some(wanted)) => {
            let founder = group.members.address(group.own);
            if let Some(address) = founder.filter(|address| *address != wanted.own) {
                return Err(Error::Start(format!(
                    "{dir} is the journal of {address}, but this master is {}; start it with its own journal directory",
                    wanted.own
                )));
            }
            Ok(Some(group))
        }
        (Some(group), None) => Err(Error::Start(format!(
            "{dir} is the journal of a group of masters; set {GROUP_KEY}={} as before",
            group.members.addresses().join(",")
        ))),
        // Not formatted at all: the log says so better.
        (None, Some(_)) if !config.journal_dir.exists() => Ok(None),
        (None, Some(_)) => Err(Error::Start(format!(
            "{dir} was not formatted for a group of masters, but {GROUP_KEY} lists several; remove the setting to run \
             a single master, or format all masters with it, which creates an empty namespace"
        ))),
    }
}

pub(super) fn node_config(config: &MasterConfig, group: Option<&Group>, members: Membership) -> NodeConfig {
    if config.zookeeper.is_some() {
        return NodeConfig::shared(sharedlog::LEASE);
    }
    let (Some(group), Some(told)) = (group, &config.group) else { return NodeConfig::new(MEMBER, vec![MEMBER]) };
    one_of_several(told, group.own, members)
}

/// The log's member of one of several masters.
pub(crate) fn one_of_several(told: &GroupConfig, own: MemberId, members: Membership) -> NodeConfig {
    let (tick, heartbeat_ticks, election_ticks) = ticks(told);
    NodeConfig {
        tick,
        heartbeat_ticks,
        election_ticks,
        lease: told.election_timeout / 5 * 4,
        max_committed_bytes: APPLY_BYTES,
        retained_entries: told.retained_entries,
        members,
        ..NodeConfig::new(own, vec![own])
    }
}

/// The member's tick, and heartbeat and election timeout in ticks.
fn ticks(group: &GroupConfig) -> (Duration, u32, u32) {
    let tick = (group.election_timeout / ELECTION_TICKS).min(group.heartbeat).max(Duration::from_millis(1));
    let count = |time: Duration| u32::try_from(time.as_nanos() / tick.as_nanos()).unwrap_or(u32::MAX / 4).max(1);
    (tick, count(group.heartbeat), count(group.election_timeout))
}
