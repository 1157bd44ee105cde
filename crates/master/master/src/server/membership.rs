//! Determines this master's group membership and Raft configuration at startup.

use super::ports::bind_journal;
use super::start_error;
use journal::{MemberId, Membership, NodeConfig};
use master_ha::peers::{Group, wait_for_admission};
use master_shared::config::{GroupConfig, MasterConfig};
use master_shared::error::Error;
use rpc::ClusterKey;
use std::sync::Arc;
use std::time::Duration;
use types::Entropy;

const GROUP_KEY: &str = "goosefs.master.embedded.journal.addresses";
/// The member id of a single master.
const SINGLE_MEMBER: MemberId = MemberId(1);
/// Number of Raft ticks in one election timeout. It is large enough for members to draw different random timeouts.
const ELECTION_TICKS: u32 = 25;
/// Size of the committed entries that a group member applies in one turn. This bounds how long heartbeats are delayed.
const MAX_APPLY_BYTES: usize = 256 << 10;

/// Returns this master's group file. If the master has no member id yet, waits until a leader assigns one.
pub(super) async fn join_group(
    config: &MasterConfig,
    key: &ClusterKey,
    entropy: &Arc<dyn Entropy>,
) -> Result<Option<Group>, Error> {
    match (open_group(config)?, &config.group) {
        (Some(group), Some(group_config)) if group.is_waiting() => {
            let server = bind_journal(group_config, config)?;
            wait_for_admission(server, group, &group_config.own, key, entropy.clone()).await.map_err(start_error)?;
            open_group(config)
        }
        (group, _) => Ok(group),
    }
}

/// Returns the membership that the state records. Fails if this master was removed from the group.
pub(super) fn load_membership(
    config: &MasterConfig,
    state: &dyn meta::Store,
    group: Option<&Group>,
) -> Result<Membership, Error> {
    let Some(group) = group else { return Ok(Membership::founding([(SINGLE_MEMBER, String::new())])) };
    let members = load_membership_or(group.own_id, state, || group.founders.membership())?;
    let (recorded, configured) = (members.addresses(), config.group.as_ref().map(|group| group.members.clone()));
    if configured.is_some_and(|configured| {
        configured.iter().any(|address| !recorded.contains(address)) || configured.len() != recorded.len()
    }) {
        tracing::warn!(
            members = recorded.join(","),
            "group membership differs from {GROUP_KEY}; using the recorded membership: correct the setting"
        );
    }
    Ok(members)
}

/// Like [`load_membership`], where `founders` supplies the membership if it has not changed since the group was
/// founded.
pub(crate) fn load_membership_or(
    own: MemberId,
    state: &dyn meta::Store,
    founders: impl FnOnce() -> Membership,
) -> Result<Membership, Error> {
    let members = master_core::members(state)?.unwrap_or_else(founders);
    if members.was_removed(own) {
        return Err(Error::Start(format!(
            "this master ({own}) was removed from the group; to rejoin, format it with `goosefs formatMaster --force \
             --join`, start it, and run `goosefs fsadmin journal quorum add` with its address"
        )));
    }
    Ok(members)
}

/// Makes this member the only one of its group, at the operator's request, so that its own vote is a majority. The
/// change is durable on return, and the member writes it to the log once it leads.
pub(super) fn reduce_to(own: MemberId, members: &mut Membership, state: &dyn meta::Store) -> Result<(), Error> {
    let lost: Vec<String> =
        members.iter().filter(|(id, _)| *id != own).map(|(id, member)| format!("{id} ({})", member.address)).collect();
    tracing::warn!(%own, lost = lost.join(", "), applied = %state.applied(), "RECOVERING FROM A LOST QUORUM: the listed members are removed permanently; changes that they acknowledged \
         without this master are lost, and they must never be started on their old disks");
    tracing::warn!("recent revocations of certificates, tokens and access keys may be lost too; repeat them");
    members.reduce_to(own);
    state.commit(&meta::Changes { changes: vec![master_core::record(members)], applied: state.applied() })?;
    state.flush()?;
    Ok(())
}

/// Opens the group file, and checks that the journal and the settings agree on whether this master belongs to a group.
fn open_group(config: &MasterConfig) -> Result<Option<Group>, Error> {
    let dir = config.journal_dir.display();
    match (Group::open(&config.journal_dir).map_err(start_error)?, &config.group) {
        (None, None) => Ok(None),
        (Some(group), Some(group_config)) => {
            let founder = group.founders.address(group.own_id);
            if let Some(address) = founder.filter(|address| *address != group_config.own) {
                return Err(Error::Start(format!(
                    "{dir} is the journal of {address}, but this master is {}; start it with its own journal directory",
                    group_config.own
                )));
            }
            Ok(Some(group))
        }
        (Some(group), None) => Err(Error::Start(format!(
            "{dir} is the journal of a group of masters; set {GROUP_KEY}={} as before",
            group.founders.addresses().join(",")
        ))),
        // The journal is not formatted at all. Opening the log reports that with a better message.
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
    let (Some(group), Some(group_config)) = (group, &config.group) else {
        return NodeConfig::new(SINGLE_MEMBER, vec![SINGLE_MEMBER]);
    };
    group_node_config(group_config, group.own_id, members)
}

/// Returns the Raft configuration of a group member.
pub(crate) fn group_node_config(group_config: &GroupConfig, own: MemberId, members: Membership) -> NodeConfig {
    let (tick, heartbeat_ticks, election_ticks) = ticks(group_config);
    NodeConfig {
        tick,
        heartbeat_ticks,
        election_ticks,
        lease: group_config.election_timeout / 5 * 4,
        max_committed_bytes: MAX_APPLY_BYTES,
        retained_entries: group_config.retained_entries,
        members,
        ..NodeConfig::new(own, vec![own])
    }
}

/// Returns the length of a Raft tick, and the heartbeat interval and election timeout in ticks.
fn ticks(group: &GroupConfig) -> (Duration, u32, u32) {
    let tick = (group.election_timeout / ELECTION_TICKS).min(group.heartbeat).max(Duration::from_millis(1));
    let count = |time: Duration| u32::try_from(time.as_nanos() / tick.as_nanos()).unwrap_or(u32::MAX / 4).max(1);
    (tick, count(group.heartbeat), count(group.election_timeout))
}
