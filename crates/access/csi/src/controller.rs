//! The service `csi.v1.Controller`, which creates and deletes the directories of claims for the external-provisioner.
//!
//! It has no state. Each step is idempotent, so the provisioner's retry completes an interrupted call.

mod claim;

use crate::Error;
use crate::endpoint::{self, Driver, RpcResult};
use crate::volume::{PATH, check_capability};
use crate::volume_id::{OnDelete, VolumeId};
use crate::wire::controller_server::{Controller, ControllerServer};
use crate::wire::{
    Confirmed, ControllerGetCapabilitiesResponse, ControllerRpc, ControllerServiceCapability, CreateVolumeRequest,
    CreateVolumeResponse, CreatedVolume, DeleteVolumeRequest, Empty, ValidateVolumeCapabilitiesRequest,
    ValidateVolumeCapabilitiesResponse, controller_rpc,
};
use claim::Claim;
use client::{FileSystem, MakeDirectory, Remove};
use std::path::Path;
use tonic::{Request, Response, Status};
use types::{AclAction, AclChange, AclEntry, AclScope, AclTag, ErrorKind, GfsPath, Mode, Right};

const VOLUME_MODE: Mode = Mode::new(0o770);

/// Serves the provisioner on `socket` until `stop` has finished. `fs` must be a superuser's client.
pub async fn serve_controller(
    socket: &Path,
    driver_name: String,
    fs: FileSystem,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    let driver = Driver { name: driver_name, state_dir: None };
    tokio::select! {
        ended = Box::pin(endpoint::serve(socket, driver, ControllerServer::new(Service { fs }))) => ended,
        () = stop => Ok(()),
    }
}

struct Service {
    fs: FileSystem,
}

#[tonic::async_trait]
impl Controller for Service {
    async fn create_volume(&self, request: Request<CreateVolumeRequest>) -> RpcResult<CreateVolumeResponse> {
        let claim = Claim::parse(request.get_ref())?;
        self.create(&claim).await?;
        let volume_context = [(PATH.to_owned(), claim.data.as_str().to_owned())].into();
        let volume = Some(CreatedVolume { volume_id: claim.id.to_string(), volume_context });
        Ok(Response::new(CreateVolumeResponse { volume }))
    }

    async fn delete_volume(&self, request: Request<DeleteVolumeRequest>) -> RpcResult<Empty> {
        let volume_id = request.into_inner().volume_id;
        if volume_id.is_empty() {
            return Err(Status::invalid_argument("the volume id is missing"));
        }
        match VolumeId::parse(&volume_id).filter(|id| id.on_delete == OnDelete::Delete) {
            Some(id) => self.delete(&id.path).await?,
            None => tracing::info!(%volume_id, "keeping the data of a deleted volume"),
        }
        Ok(Response::new(Empty {}))
    }

    async fn validate_volume_capabilities(
        &self,
        request: Request<ValidateVolumeCapabilitiesRequest>,
    ) -> RpcResult<ValidateVolumeCapabilitiesResponse> {
        let ValidateVolumeCapabilitiesRequest { volume_id, volume_context, volume_capabilities } = request.into_inner();
        if volume_id.is_empty() || volume_capabilities.is_empty() {
            return Err(Status::invalid_argument("the volume's id or capabilities are missing"));
        }
        let static_path = volume_context.get(PATH).and_then(|path| GfsPath::parse(path).ok());
        let path = VolumeId::parse(&volume_id).map(|id| id.path).or(static_path);
        let path = path.ok_or_else(|| Status::not_found(format!("the volume {volume_id} does not exist")))?;
        Box::pin(self.fs.status(&path)).await.map_err(Error::from)?;
        let problem = volume_capabilities.iter().find_map(|capability| check_capability(capability).err());
        Ok(Response::new(ValidateVolumeCapabilitiesResponse {
            confirmed: problem.is_none().then_some(Confirmed { volume_capabilities }),
            message: problem.map(|problem| problem.to_string()).unwrap_or_default(),
        }))
    }

    async fn controller_get_capabilities(&self, _: Request<Empty>) -> RpcResult<ControllerGetCapabilitiesResponse> {
        let rpc = Some(ControllerRpc { r#type: controller_rpc::Type::CreateDeleteVolume.into() });
        Ok(Response::new(ControllerGetCapabilitiesResponse { capabilities: vec![ControllerServiceCapability { rpc }] }))
    }
}

impl Service {
    async fn create(&self, claim: &Claim) -> Result<(), Error> {
        let path = &claim.id.path;
        let options = MakeDirectory { recursive: true, allow_exists: true, ..MakeDirectory::default() };
        Box::pin(self.fs.make_directory(&claim.parent, options)).await?;
        // A grant alone would leave the directories readable by everyone in a local or HDFS store.
        for directory in [path, &claim.data] {
            Box::pin(self.fs.make_directory(directory, MakeDirectory { mode: VOLUME_MODE, ..options })).await?;
        }
        let closed = Box::pin(self.fs.grant(path, claim.team.clone())).await?;
        // A directory with inherited rights disappears when another program deletes its last key.
        let right = Right::READ.and(Right::WRITE).and(Right::EXECUTE);
        let entry = AclEntry::new(AclScope::Access, AclTag::Group(claim.team.group.clone()), right);
        let change = AclChange::new(AclAction::Modify, vec![entry]);
        let files = self.fs.files();
        Box::pin(files.change_acl(&claim.data, &change)).await.map_err(|error| Error::Acl(Box::new(error)))?;
        if !closed.is_empty() {
            tracing::warn!(%path, ?closed, "pods need execute permission on these directories to mount the volume");
        }
        tracing::info!(%path, owner = claim.team.owner, group = claim.team.group, "created a volume");
        Ok(())
    }

    async fn delete(&self, path: &GfsPath) -> Result<(), Error> {
        let options = Remove { recursive: true, unchecked: true, goosefs_only: false };
        match Box::pin(self.fs.remove(path, options)).await {
            Ok(()) => tracing::info!(%path, "deleted a volume and its data"),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
