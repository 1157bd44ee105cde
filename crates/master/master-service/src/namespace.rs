//! The namespace RPCs of the official protocol.

use super::file_info::file_info;
use super::require_principal;
use master_fs::mounts::{MountRequest, name};
use master_fs::{FileSystem, Freshness};
use master_shared::Shared;
use master_shared::error::Error;
use master_ufs::opener::{settings_error, split_secrets};
use meta::{Mount, Op, UpdateMount, UpdateRootMount};
use proto::convert;
use proto::grpc::file::*;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;
use tonic::codegen::BoxStream;
use tonic::{Request, Response};
use types::Secret;
use ufs::StoreTarget;

/// Extra time for workers to acknowledge new store settings, beyond the two heartbeats that this normally takes.
const ACKNOWLEDGE_GRACE: Duration = Duration::from_secs(8);
const ACKNOWLEDGE_POLL: Duration = Duration::from_millis(20);

type RpcResult<T> = Result<Response<T>, tonic::Status>;

pub async fn create(fs: &FileSystem, request: Request<CreateNamespacePRequest>) -> RpcResult<CreateNamespacePResponse> {
    let principal = require_principal(&request)?;
    let request = request.into_inner();
    let options = request.options.unwrap_or_default();
    let mount = MountRequest {
        name: request.namespace.unwrap_or_default(),
        uri: request.ufs_path.unwrap_or_default(),
        read_only: options.read_only(),
        shared: options.shared(),
        write_policy: convert::write_type::from_wire(options.write_p_type).map_err(Error::from)?,
        read_policy: convert::read_policy::from_wire(options.read_p_type).map_err(Error::from)?,
        properties: options.properties,
    };
    let operation = super::file_system::operation(options.common_options.as_ref())?;
    fs.create_mount(&principal, operation, mount).await?;
    Ok(Response::new(CreateNamespacePResponse {}))
}

pub async fn update(fs: &FileSystem, request: Request<UpdateNamespacePRequest>) -> RpcResult<UpdateNamespacePResponse> {
    let principal = require_principal(&request)?;
    let request = request.into_inner();
    let options = request.options.unwrap_or_default();
    fs.require_superuser(&principal, "change a namespace")?;
    let op = match request.namespace.unwrap_or_default().as_str() {
        "/" => root_update(fs, options).await?,
        name => named_update(fs, name, options).await?,
    };
    fs.handle.submit(&principal, None, op).await?;
    propagate_to_workers(&fs.handle.shared).await?;
    Ok(Response::new(UpdateNamespacePResponse {}))
}

async fn named_update(fs: &FileSystem, name: &str, options: UpdateNamespacePOptions) -> Result<Op, Error> {
    let mount = fs.mount_named(name).await?;
    let mut op = UpdateMount { read_only: options.read_only, shared: options.shared, ..empty_update(&mount)? };
    if !options.properties.is_empty() {
        let (properties, secrets) = verify_settings(fs, &mount, options.properties).await?;
        (op.properties, op.secrets) = (Some(properties), Some(fs.seal(&secrets)));
    }
    Ok(Op::UpdateMount(op))
}

async fn root_update(fs: &FileSystem, options: UpdateNamespacePOptions) -> Result<Op, Error> {
    if options.read_only() || options.shared() || options.properties.is_empty() {
        return Err(Error::Invalid("only the properties and credentials of the root store can be updated".to_owned()));
    }
    let mount = master_fs::root_settings::updatable_root(&fs.handle).await?;
    let (properties, secrets) = verify_settings(fs, &mount, options.properties).await?;
    Ok(Op::UpdateRootMount(UpdateRootMount { properties, secrets: fs.seal(&secrets) }))
}

/// Checks that the store accepts new settings, and returns its properties and secrets. If only secrets are given, the
/// mount keeps its properties. Otherwise it keeps only its address.
async fn verify_settings(
    fs: &FileSystem,
    mount: &Mount,
    settings: HashMap<String, String>,
) -> Result<(BTreeMap<String, String>, BTreeMap<String, Secret>), Error> {
    let (properties, secrets) = split_secrets(settings);
    let properties = if properties.is_empty() {
        mount.properties.clone()
    } else {
        ufs::keep_address(&mount.uri, &mount.properties, &properties).map_err(settings_error)?
    };
    fs.verify_store(&StoreTarget::existing(&mount.uri, &properties, &secrets).map_err(settings_error)?).await?;
    Ok((properties, secrets))
}

/// Waits until every live worker has invalidated its cached store settings.
async fn propagate_to_workers(shared: &Shared) -> Result<(), Error> {
    let index = shared.applied();
    shared.registry.lock().announce_mounts(index);
    let deadline = shared.clock.monotonic() + shared.config.heartbeat_interval * 2 + ACKNOWLEDGE_GRACE;
    loop {
        let stale = shared.registry.lock().with_stale_mounts(index);
        if stale.is_empty() {
            return Ok(());
        }
        if shared.clock.monotonic() >= deadline {
            return Err(Error::Refused(format!(
                "the new settings are saved, but these workers have not acknowledged them: {}; they switch at their \
                 next heartbeat, so check them before you revoke the old credential",
                stale.join(", ")
            )));
        }
        tokio::time::sleep(ACKNOWLEDGE_POLL).await;
    }
}

pub fn empty_update(mount: &Mount) -> Result<UpdateMount, Error> {
    Ok(UpdateMount {
        name: name(mount.path.as_str())?,
        read_only: None,
        shared: None,
        properties: None,
        secrets: None,
        write_policy: None,
        read_policy: None,
    })
}

pub async fn delete(fs: &FileSystem, request: Request<DeleteNamespacePRequest>) -> RpcResult<DeleteNamespacePResponse> {
    let principal = require_principal(&request)?;
    let request = request.into_inner();
    let name = name(&request.namespace.unwrap_or_default())?;
    let common = request.options.and_then(|options| options.common_options);
    let operation = super::file_system::operation(common.as_ref())?;
    fs.require_superuser(&principal, "delete a namespace")?;
    let checked = fs.require_persisted(&principal, &name).await;
    fs.delete_mount(checked, &principal, operation, name).await?;
    Ok(Response::new(DeleteNamespacePResponse {}))
}

pub async fn list(
    fs: &FileSystem,
    request: Request<ListNamespacePRequest>,
) -> RpcResult<BoxStream<ListNamespacePResponse>> {
    let principal = require_principal(&request)?;
    let mut response = ListNamespacePResponse::default();
    for mount in fs.mounts().await?.iter().filter(|mount| !mount.path.is_root()) {
        let status = fs.status(&principal, &mount.path, Freshness::Never).await?;
        response.file_info.push(file_info(&fs.handle.shared, &status));
    }
    Ok(Response::new(Box::pin(tokio_stream::once(Ok(response)))))
}

pub async fn stat(fs: &FileSystem, request: Request<StatNamespacePRequest>) -> RpcResult<StatNamespacePResponse> {
    let principal = require_principal(&request)?;
    let mount = fs.mount_named(&request.into_inner().namespace.unwrap_or_default()).await?;
    let status = fs.status(&principal, &mount.path, Freshness::Never).await?;
    Ok(Response::new(StatNamespacePResponse { file_info: Some(file_info(&fs.handle.shared, &status)) }))
}

pub async fn set_attribute(
    fs: &FileSystem,
    request: Request<SetNamespaceAttributePRequest>,
) -> RpcResult<SetNamespaceAttributePResponse> {
    let principal = require_principal(&request)?;
    let request = request.into_inner();
    let options = request.options.unwrap_or_default();
    let mount = fs.mount_named(&request.namespace.unwrap_or_default()).await?;
    let mut op = empty_update(&mount)?;
    let (write, read) = (options.write_p_type, options.read_p_type);
    op.write_policy =
        write.map(|number| convert::write_type::from_wire(Some(number))).transpose().map_err(Error::from)?;
    op.read_policy =
        read.map(|number| convert::read_policy::from_wire(Some(number))).transpose().map_err(Error::from)?;
    fs.handle.submit(&principal, None, Op::UpdateMount(op)).await?;
    Ok(Response::new(SetNamespaceAttributePResponse {}))
}
