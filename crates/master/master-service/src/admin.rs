//! goosefs.v1.Admin: operator requests that the official protocol lacks.

use super::namespace::empty_update;
use super::{doctor, require_principal};
use crate::background::Services;
use journal::{Change, MemberId, Membership};
use master_admin::audits::Audits;
use master_admin::backup::{Backups, Destination};
use master_admin::compaction::Compactions;
use master_fs::Freshness;
use master_fs::mounts::MountRequest;
use master_shared::Shared;
use master_shared::damage::damaged_files;
use master_shared::disk_space::LowDisks;
use master_shared::error::Error;
use master_shared::workers::registry::{Registry, State, Worker};
use meta::{Mount, Op, Pin, RestrictCache, ShareCache};
use proto::admin::admin_server::Admin;
use proto::admin::*;
use proto::convert;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};
use types::{ContainerId, GfsPath, WorkerId, WriteType};

/// Maximum files in one response about quarantined blocks.
const FILES_PER_RESPONSE: usize = 10_000;

type RpcResult<T> = Result<Response<T>, Status>;

pub struct AdminService {
    pub services: Services,
    pub backups: Arc<Backups>,
    pub audits: Arc<Audits>,
    pub compactions: Compactions,
    /// The address that the web port is bound to.
    pub web_addr: SocketAddr,
}

fn write_policy(number: i32) -> Result<Option<WriteType>, Error> {
    if number == 0 {
        return Ok(None);
    }
    let policy = WriteType::from_number(number);
    policy
        .map(Some)
        .ok_or_else(|| Error::Invalid(format!("write policy {number} is unknown; pass 1 to 6, or 0 for none")))
}

fn namespace(mount: &Mount) -> Namespace {
    Namespace {
        name: mount.path.file_name().to_owned(),
        path: mount.path.as_str().to_owned(),
        ufs_uri: mount.uri.clone(),
        mount_id: mount.id.0,
        read_only: mount.read_only,
        shared: mount.shared,
        write_policy: mount.write_policy.map_or(0, WriteType::number),
        read_policy: convert::read_policy::to_admin(mount.read_policy),
        created_unix_ms: mount.created.0,
        properties: mount.properties.clone().into_iter().collect(),
        secret_names: mount.secrets.keys().cloned().collect(),
        cached_paths: mount.cached.iter().map(|path| path.as_str().to_owned()).collect(),
        cache_share: mount.share.map(convert::cache_share::to_wire),
    }
}

/// Lists the quarantined files that follow `container` of worker `after`, ordered by worker and then by file.
fn quarantined(registry: &Registry, after: WorkerId, container: ContainerId) -> QuarantinedResponse {
    let mut response = QuarantinedResponse {
        not_listed: registry.list().map(Worker::unlisted_quarantine).sum(),
        ..QuarantinedResponse::default()
    };
    for worker in registry.list().filter(|worker| worker.id >= after) {
        let from = if worker.id == after { ContainerId(container.0.saturating_add(1)) } else { ContainerId(0) };
        for (block, bytes) in worker.quarantine(from) {
            let file = (worker.id.0, block.container().0);
            if response.files.last().is_none_or(|last| (last.worker, last.container) != file) {
                if response.files.len() == FILES_PER_RESPONSE {
                    response.more = true;
                    return response;
                }
                response.files.push(QuarantinedFile {
                    worker: worker.id.0,
                    host: worker.host.clone(),
                    rpc_port: u32::from(worker.rpc_port),
                    container: block.container().0,
                    blocks: 0,
                    bytes: 0,
                });
            }
            if let Some(last) = response.files.last_mut() {
                last.blocks += 1;
                last.bytes += bytes;
            }
        }
    }
    response
}

fn skipped_directory(status: &meta::Status, skipped: &ufs::Skipped) -> SkippedDirectory {
    let samples = skipped.samples.iter();
    SkippedDirectory {
        path: status.spot.path.as_str().to_owned(),
        mount: status.mount.path.as_str().to_owned(),
        ufs_uri: status.mount.uri.clone(),
        count: skipped.count,
        samples: samples.map(|sample| SkippedKey { key: sample.key.clone(), why: sample.why.clone() }).collect(),
    }
}

/// Returns the members of the group, as the leader sees them.
pub fn members(shared: &Arc<Shared>) -> Vec<Member> {
    let view = shared.group();
    let describe = |(id, member): (MemberId, &journal::Member)| {
        let leads = view.leader == Some(id);
        let follower = view.followers.iter().find(|follower| follower.id == id);
        Member {
            id: id.0,
            address: member.address.clone(),
            learner: !member.voter,
            needs_snapshot: follower.is_some_and(|follower| follower.needs_snapshot),
            leads,
            active: leads || follower.is_some_and(|follower| follower.active),
            priority: match view.own_id == Some(id) {
                true => shared.config.group.as_ref().map_or(0, |group| group.priority),
                false => view.peers.get(&id).map_or(0, |peer| peer.priority),
            },
            acknowledged_index: follower.map_or(view.committed.0, |follower| follower.acknowledged.0),
        }
    };
    view.members.as_ref().map(|group| group.iter().map(describe).collect()).unwrap_or_default()
}

/// Returns the masters whose disks are nearly full.
fn low_disk_masters(services: &Services, own_address: &str) -> Vec<ShortOfRoom> {
    let view = services.shared().group();
    let own_disks = services.disk_space.local();
    let all: Vec<(String, LowDisks)> = match &view.members {
        None => vec![(own_address.to_owned(), own_disks)],
        Some(group) => {
            let disks_of = |id| if view.own_id == Some(id) { own_disks } else { services.disk_space.of_peer(id) };
            group.iter().map(|(id, member)| (member.address.clone(), disks_of(id))).collect()
        }
    };
    let low = all.into_iter().filter(|(_, low)| low.is_any());
    low.map(|(master, LowDisks { journal, metastore })| ShortOfRoom { master, journal, metastore }).collect()
}

/// Returns the group's membership. Fails on a single master and in ZooKeeper mode.
fn group_of(shared: &Arc<Shared>) -> Result<Arc<Membership>, Error> {
    if shared.config.zookeeper.is_some() {
        let message =
            "in ZooKeeper mode there is no Raft group; start or stop masters to change the members or the leader";
        return Err(Error::Refused(message.to_owned()));
    }
    shared.group().members.ok_or_else(|| {
        Error::Refused("this is a single master: it was not formatted as a member of a group".to_owned())
    })
}

/// Returns the only member at `address`.
fn member_at(group: &Membership, address: &str) -> Result<MemberId, Error> {
    let matches: Vec<MemberId> = group.with_address(address).collect();
    match matches[..] {
        [only] => Ok(only),
        [] => Err(Error::Invalid(format!("{address} is not one of the masters {}", group.addresses().join(", ")))),
        _ => Err(Error::Refused(format!("{address} is being replaced; see `goosefs fsadmin journal quorum info`"))),
    }
}

/// Converts an operator's request to a membership change.
fn membership_change(group: &Membership, step: change_members_request::Step) -> Result<Change, Error> {
    use change_members_request::Step;
    Ok(match step {
        Step::Add(address) => Change::AddLearner { address, replaces: None },
        Step::Replace(address) => {
            let replaces = Some(member_at(group, &address)?);
            Change::AddLearner { address, replaces }
        }
        Step::Remove(address) => {
            // If two members share the address during a replacement, remove the one that has not become a voter.
            let learner = group.with_address(&address).find(|id| !group.is_voter(*id));
            Change::Remove(learner.map_or_else(|| member_at(group, &address), Ok)?)
        }
    })
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn master_info(&self, request: Request<MasterInfoRequest>) -> RpcResult<MasterInfoResponse> {
        require_principal(&request)?;
        let shared = &self.services.handle.shared;
        shared.must_lead()?;
        let cluster = shared.counters().and_then(|counters| counters.cluster);
        let now = shared.clock.monotonic();
        let uptime_ms = i64::try_from((now - shared.started).as_millis()).unwrap_or(i64::MAX);
        let registry = shared.registry.lock();
        let group = shared.group();
        let lost = registry.list().filter(|worker| worker.state == State::Lost).map(|worker| LostWorker {
            id: worker.id.0,
            host: worker.host.clone(),
            rpc_port: u32::from(worker.rpc_port),
            last_contact_ms: i64::try_from((now - worker.last_contact).as_millis()).unwrap_or(i64::MAX),
        });
        let rpc_address = format!("{}:{}", shared.config.hostname, shared.config.rpc_addr.port());
        Ok(Response::new(MasterInfoResponse {
            short_of_room: low_disk_masters(&self.services, &rpc_address),
            rpc_address,
            rpc_port: u32::from(shared.config.rpc_addr.port()),
            web_port: u32::from(shared.config.web_addr.port()),
            started_unix_ms: shared.clock.unix().0 - uptime_ms,
            uptime_ms,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            safe_mode: registry.live_count() == 0,
            zookeeper_enabled: shared.config.zookeeper.is_some(),
            live_workers: u32::try_from(registry.live_count()).unwrap_or(u32::MAX),
            lost_workers: u32::try_from(registry.lost_count()).unwrap_or(u32::MAX),
            tiers: registry
                .tiers()
                .into_iter()
                .map(|(alias, (capacity_bytes, used_bytes))| TierUse { alias, capacity_bytes, used_bytes })
                .collect(),
            cluster: cluster.map(|id| id.0.to_be_bytes().to_vec().into()).unwrap_or_default(),
            applied_index: shared.applied().0,
            lost: lost.collect(),
            members: members(shared),
            term: group.term.0,
            committed_index: group.committed.0,
        }))
    }

    async fn list_namespaces(&self, request: Request<ListNamespacesRequest>) -> RpcResult<ListNamespacesResponse> {
        let principal = require_principal(&request)?;
        let namespaces = if super::access_keys::is_gateway(request.extensions()) {
            // A gateway maps the names of store buckets for all its users, so it needs every URI.
            let without_settings = |mount: &Mount| Namespace {
                properties: Default::default(),
                secret_names: Vec::new(),
                ..namespace(mount)
            };
            self.services.mounts().await?.iter().map(without_settings).collect()
        } else {
            self.services.shown_mounts(&principal).await?.iter().map(namespace).collect()
        };
        Ok(Response::new(ListNamespacesResponse { namespaces }))
    }

    async fn create_namespace(&self, request: Request<CreateNamespaceRequest>) -> RpcResult<CreateNamespaceResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let mut properties = request.properties;
        properties.extend(request.secrets);
        let mount = MountRequest {
            name: request.name,
            uri: request.ufs_uri,
            read_only: request.read_only,
            shared: request.shared,
            properties,
            write_policy: write_policy(request.write_policy)?,
            read_policy: convert::read_policy::from_admin(request.read_policy).map_err(Error::from)?,
        };
        let store = self
            .services
            .create_mount(&principal, request.operation.map(convert::operation_id::from_admin), mount)
            .await?;
        Ok(Response::new(CreateNamespaceResponse {
            endpoint: store.endpoint.unwrap_or_default(),
            credentials: store.credentials,
            is_prefix_empty: store.is_prefix_empty,
        }))
    }

    async fn force_delete_namespace(
        &self,
        request: Request<ForceDeleteNamespaceRequest>,
    ) -> RpcResult<ForceDeleteNamespaceResponse> {
        let principal = require_principal(&request)?;
        let ForceDeleteNamespaceRequest { name, operation } = request.into_inner();
        let operation = operation.map(convert::operation_id::from_admin);
        self.services.delete_mount(Ok(()), &principal, operation, master_fs::mounts::name(&name)?).await?;
        Ok(Response::new(ForceDeleteNamespaceResponse {}))
    }

    async fn failed_persists(&self, request: Request<FailedPersistsRequest>) -> RpcResult<FailedPersistsResponse> {
        let principal = require_principal(&request)?;
        let path = request.into_inner().path;
        if path.is_empty() {
            self.services.require_superuser(&principal, "list failed persists")?;
            return Ok(Response::new(doctor::failed_persists(&self.services.handle).await?));
        }
        let file = self.services.status(&principal, &super::path(Some(&path))?, Freshness::Never).await?.spot;
        let persist = self.services.handle.read(|read| meta::persist(read, file.inode.container)).await?;
        let failed = persist.filter(|persist| persist.failures > 0);
        let files = failed.into_iter().map(|persist| doctor::failed_persist(&file.path, persist)).collect();
        Ok(Response::new(FailedPersistsResponse { files, not_listed: 0 }))
    }

    async fn check_stores(&self, request: Request<CheckStoresRequest>) -> RpcResult<CheckStoresResponse> {
        self.services.require_superuser(&*require_principal(&request)?, "check the under stores")?;
        let mounts = self.services.mounts().await?;
        let mut failures = doctor::check_stores(&self.services.stores, mounts.clone()).await;
        doctor::add_stale_stores(&mut failures, mounts, &self.services.stale_stores());
        Ok(Response::new(CheckStoresResponse { failures }))
    }

    async fn list_store_quirks(&self, request: Request<ListStoreQuirksRequest>) -> RpcResult<ListStoreQuirksResponse> {
        self.services.require_superuser(&*require_principal(&request)?, "list the quirks of stores")?;
        Ok(Response::new(ListStoreQuirksResponse { stores: doctor::store_quirks(self.services.mounts().await?) }))
    }

    async fn setting_warnings(&self, request: Request<SettingWarningsRequest>) -> RpcResult<SettingWarningsResponse> {
        self.services.require_superuser(&*require_principal(&request)?, "list warnings about settings")?;
        self.services.handle.shared.must_lead()?;
        Ok(Response::new(SettingWarningsResponse { warnings: doctor::setting_warnings(&self.services.handle.shared) }))
    }

    async fn web_login(&self, request: Request<WebLoginRequest>) -> RpcResult<WebLoginResponse> {
        let principal = require_principal(&request)?;
        self.services.require_superuser(&principal, "log in to the web UI")?;
        self.services.shared().must_lead()?;
        let credential = rpc::security::authenticated(request.extensions()).map(|identity| identity.credential.clone());
        let (url, valid) = super::ui_tokens::login_link(&self.services, self.web_addr, &principal, credential).await?;
        Ok(Response::new(WebLoginResponse { url, valid_ms: u64::try_from(valid.as_millis()).unwrap_or(u64::MAX) }))
    }

    async fn elect(&self, request: Request<ElectRequest>) -> RpcResult<ElectResponse> {
        let principal = require_principal(&request)?;
        let shared = &self.services.handle.shared;
        shared.must_lead()?;
        shared.authority.caller(&principal).check_superuser("transfer leadership").map_err(Error::from)?;
        let address = request.into_inner().address;
        let target = member_at(&*group_of(shared)?, &address)?;
        if shared.group().leader != Some(target) {
            self.services.savings.save_before_stepping_down().await;
            self.services.handle.transfer_leadership(target).await?;
        }
        Ok(Response::new(ElectResponse {}))
    }

    async fn change_members(&self, request: Request<ChangeMembersRequest>) -> RpcResult<ChangeMembersResponse> {
        let principal = require_principal(&request)?;
        let shared = &self.services.handle.shared;
        shared.must_lead()?;
        shared.authority.caller(&principal).check_superuser("change the group's membership").map_err(Error::from)?;
        let step = request
            .into_inner()
            .step
            .ok_or_else(|| Error::Invalid("the request specifies no membership change".to_owned()))?;
        let group = group_of(shared)?;
        let change = membership_change(&group, step)?;
        if let Change::AddLearner { replaces: Some(old), .. } = &change
            && shared.group().leader == Some(*old)
        {
            let message =
                "the leader cannot be replaced; transfer leadership first with `goosefs fsadmin journal quorum elect`";
            return Err(Error::Refused(message.to_owned()).into());
        }
        self.services.handle.change_members(change).await?;
        Ok(Response::new(ChangeMembersResponse {}))
    }

    async fn checkpoint_now(&self, request: Request<CheckpointNowRequest>) -> RpcResult<CheckpointNowResponse> {
        let principal = require_principal(&request)?;
        let shared = &self.services.handle.shared;
        shared.must_lead()?;
        shared.authority.caller(&principal).check_superuser("create a checkpoint").map_err(Error::from)?;
        self.services.handle.checkpoint().await?;
        if shared.config.zookeeper.is_some() {
            self.services.shared_journal.checkpoint().await?;
        }
        Ok(Response::new(CheckpointNowResponse { index: shared.state.store().flushed().0 }))
    }

    async fn set_policy(&self, request: Request<SetPolicyRequest>) -> RpcResult<SetPolicyResponse> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        let mut op = empty_update(&self.services.mount_named(&request.name).await?)?;
        op.write_policy = request.write_policy.map(write_policy).transpose()?;
        op.read_policy = request.read_policy.map(convert::read_policy::from_admin).transpose().map_err(Error::from)?;
        self.services
            .handle
            .submit(&principal, request.operation.map(convert::operation_id::from_admin), Op::UpdateMount(op))
            .await?;
        Ok(Response::new(SetPolicyResponse {}))
    }

    async fn restrict_cache(&self, request: Request<RestrictCacheRequest>) -> RpcResult<RestrictCacheResponse> {
        let principal = require_principal(&request)?;
        let RestrictCacheRequest { paths, operation } = request.into_inner();
        let path = |text: String| GfsPath::parse(&text).map_err(|err| Error::Rejected(err.into()));
        let op = RestrictCache { paths: paths.into_iter().map(path).collect::<Result<_, _>>()? };
        let operation = operation.map(convert::operation_id::from_admin);
        self.services.handle.submit(&principal, operation, Op::RestrictCache(op)).await?;
        Ok(Response::new(RestrictCacheResponse {}))
    }

    async fn set_cache_share(&self, request: Request<SetCacheShareRequest>) -> RpcResult<SetCacheShareResponse> {
        let principal = require_principal(&request)?;
        let SetCacheShareRequest { name, share, operation } = request.into_inner();
        let share = share.as_ref().map(convert::cache_share::from_wire).transpose().map_err(Error::from)?;
        let op = ShareCache { name: master_fs::mounts::name(&name)?, share };
        let operation = operation.map(convert::operation_id::from_admin);
        self.services.handle.submit(&principal, operation, Op::ShareCache(op)).await?;
        Ok(Response::new(SetCacheShareResponse {}))
    }

    async fn pin(&self, request: Request<PinRequest>) -> RpcResult<PinResponse> {
        let principal = require_principal(&request)?;
        let PinRequest { path, pinned, operation } = request.into_inner();
        let path = GfsPath::parse(&path).map_err(|err| Error::Rejected(err.into()))?;
        let operation = operation.map(convert::operation_id::from_admin);
        self.services.set_pin(&principal, operation, Pin { path, pinned }).await?;
        Ok(Response::new(PinResponse {}))
    }

    async fn list_pins(&self, request: Request<ListPinsRequest>) -> RpcResult<ListPinsResponse> {
        let principal = require_principal(&request)?;
        // The result may name paths that the caller has no permission to list.
        self.services
            .handle
            .shared
            .authority
            .caller(&principal)
            .check_superuser("list pinned paths")
            .map_err(Error::from)?;
        let paths = self.services.handle.read(|read| {
            let pinned = meta::pins(read)?.inodes;
            let existing = pinned.into_iter().filter_map(|inode| meta::by_inode(read, inode).transpose());
            existing
                .map(|status| Ok(status?.spot.path.as_str().to_owned()))
                .collect::<Result<Vec<_>, meta::StoreError>>()
        });
        let mut paths = paths.await?;
        paths.sort_unstable();
        Ok(Response::new(ListPinsResponse { paths }))
    }

    async fn skipped_keys(&self, request: Request<SkippedKeysRequest>) -> RpcResult<SkippedKeysResponse> {
        let principal = require_principal(&request)?;
        let shared = &self.services.handle.shared;
        // The result may name paths that the caller has no permission to list.
        shared.authority.caller(&principal).check_superuser("list skipped store keys").map_err(Error::from)?;
        let (all, forgotten) = {
            let skipped = shared.skipped_keys.lock();
            (skipped.all(), skipped.forgotten())
        };
        let directories = self.services.handle.read(|read| {
            let existing =
                all.iter().map(|(inode, skipped)| Ok(meta::by_inode(read, *inode)?.map(|status| (status, skipped))));
            let existing: Vec<_> = existing.collect::<Result<_, meta::StoreError>>()?;
            Ok(existing.into_iter().flatten().map(|(status, skipped)| skipped_directory(&status, skipped)).collect())
        });
        Ok(Response::new(SkippedKeysResponse { directories: directories.await?, forgotten }))
    }

    async fn metadata_report(&self, request: Request<MetadataReportRequest>) -> RpcResult<MetadataReportResponse> {
        let principal = require_principal(&request)?;
        let shared = &self.services.handle.shared;
        shared.must_lead()?;
        // The result may name paths that the caller has no permission to list.
        shared.authority.caller(&principal).check_superuser("read the metadata report").map_err(Error::from)?;
        let scan = shared.statistics.lock().clone();
        let largest = scan.last.as_ref().map(|stats| stats.largest()).unwrap_or_default();
        let largest = self.services.handle.read(|read| {
            let mut directories = Vec::with_capacity(largest.len());
            for (inode, entries) in &largest {
                let status = meta::by_inode(read, *inode)?;
                directories.extend(
                    status
                        .map(|status| LargeDirectory { path: status.spot.path.as_str().to_owned(), entries: *entries }),
                );
            }
            Ok(directories)
        });
        let largest = largest.await?;
        Ok(Response::new(super::metadata::report(shared, &scan, largest)))
    }

    async fn audit_metadata(
        &self,
        request: Request<AuditMetadataRequest>,
    ) -> RpcResult<BoxStream<AuditMetadataResponse>> {
        let principal = require_principal(&request)?;
        let shared = &self.services.handle.shared;
        shared.must_lead()?;
        shared.authority.caller(&principal).check_superuser("audit the metadata").map_err(Error::from)?;
        let reports = self.audits.begin(request.into_inner().repair)?;
        Ok(Response::new(Box::pin(ReceiverStream::new(reports))))
    }

    async fn backup(&self, request: Request<BackupRequest>) -> RpcResult<BoxStream<BackupResponse>> {
        let principal = require_principal(&request)?;
        let shared = &self.services.handle.shared;
        shared.must_lead()?;
        shared.authority.caller(&principal).check_superuser("write a backup").map_err(Error::from)?;
        let BackupRequest { directory, local } = request.into_inner();
        let destination = match (local, directory.as_str()) {
            (true, dir) if dir.starts_with('/') => Destination::Local(dir.into()),
            (true, dir) => {
                let message = format!("{dir:?} is not a valid directory on the master's host; pass an absolute path");
                return Err(Error::Invalid(message).into());
            }
            (false, "") => Destination::Store(shared.config.backup_dir.clone()),
            (false, _) => Destination::Store(directory),
        };
        Ok(Response::new(Box::pin(ReceiverStream::new(self.backups.begin(destination)?))))
    }

    async fn compact_metastore(
        &self,
        request: Request<CompactMetastoreRequest>,
    ) -> RpcResult<BoxStream<CompactMetastoreResponse>> {
        let principal = require_principal(&request)?;
        let shared = &self.services.handle.shared;
        shared.must_lead()?;
        shared.authority.caller(&principal).check_superuser("compact the metastore").map_err(Error::from)?;
        Ok(Response::new(Box::pin(ReceiverStream::new(self.compactions.begin(shared)?))))
    }

    async fn quarantined(&self, request: Request<QuarantinedRequest>) -> RpcResult<QuarantinedResponse> {
        let principal = require_principal(&request)?;
        let shared = &self.services.handle.shared;
        shared.authority.caller(&principal).check_superuser("list quarantined blocks").map_err(Error::from)?;
        let QuarantinedRequest { after_worker, after_container } = request.into_inner();
        Ok(Response::new(quarantined(&shared.registry.lock(), WorkerId(after_worker), ContainerId(after_container))))
    }

    async fn damaged_files(&self, request: Request<DamagedFilesRequest>) -> RpcResult<DamagedFilesResponse> {
        let principal = require_principal(&request)?;
        let shared = &self.services.handle.shared;
        shared.must_lead()?;
        // The result may name paths that the caller has no permission to list.
        shared.authority.caller(&principal).check_superuser("list damaged files").map_err(Error::from)?;
        Ok(Response::new(DamagedFilesResponse { files: damaged_files(shared)? }))
    }
}
