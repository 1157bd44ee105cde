//! The gRPC service `csi.v1.Node`.

use super::volumes::Volumes;
use super::{Mount, PluginConfig};
use crate::endpoint::{self, Driver, RpcResult};
use crate::wire::node_server::{Node, NodeServer};
use crate::wire::volume_usage::Unit;
use crate::wire::{
    Empty, NodeGetCapabilitiesResponse, NodeGetInfoResponse, NodeGetVolumeStatsRequest, NodeGetVolumeStatsResponse,
    NodePublishVolumeRequest, NodeRpc, NodeServiceCapability, NodeUnpublishVolumeRequest, VolumeUsage, node_rpc,
};
use crate::{Error, Volume, volume};
use std::sync::Arc;
use tonic::{Request, Response, Status};

struct Service<M> {
    config: PluginConfig,
    volumes: Arc<Volumes<M>>,
}

pub(super) async fn serve<M: Mount>(config: PluginConfig, volumes: Arc<Volumes<M>>) -> Result<(), Error> {
    let socket = config.endpoint.clone();
    let driver = Driver { name: config.driver_name.clone(), state_dir: Some(config.state_dir.clone()) };
    endpoint::serve(&socket, driver, NodeServer::new(Service { config, volumes })).await
}

#[tonic::async_trait]
impl<M: Mount> Node for Service<M> {
    async fn node_publish_volume(&self, request: Request<NodePublishVolumeRequest>) -> RpcResult<Empty> {
        let request = request.get_ref();
        let target = volume::target(&request.volume_id, &request.target_path)?;
        // A running pod keeps its options, even if those of its PersistentVolume have become invalid. After an error,
        // a restarted kubelet would not restart the pod's containers.
        let (volume, credential) = match self.volumes.options_at(&target) {
            Some(options) => Volume::parse_with_options(request, options)?,
            None => Volume::parse(request)?,
        };
        let volumes = self.volumes.clone();
        // The task finishes or undoes its work even if the kubelet stops waiting.
        let published = tokio::spawn(async move { volumes.publish(&volume, &credential).await }).await;
        respond(&request.target_path, published.map_err(|error| Status::internal(error.to_string()))?)
    }

    async fn node_unpublish_volume(&self, request: Request<NodeUnpublishVolumeRequest>) -> RpcResult<Empty> {
        let NodeUnpublishVolumeRequest { volume_id, target_path } = request.get_ref();
        respond(target_path, self.volumes.unpublish(&volume::target(volume_id, target_path)?))
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<NodeGetVolumeStatsRequest>,
    ) -> RpcResult<NodeGetVolumeStatsResponse> {
        let NodeGetVolumeStatsRequest { volume_id, volume_path } = request.get_ref();
        if volume_id.is_empty() || volume_path.is_empty() {
            return Err(Status::invalid_argument("the volume id or the volume path is missing"));
        }
        let target = volume::target(volume_id, volume_path).map_err(|error| Status::not_found(error.to_string()))?;
        let usage = self.volumes.usage(volume_id, &target).await?;
        let signed = |amount: u64| i64::try_from(amount).unwrap_or(i64::MAX);
        let row = |unit: Unit, used: u64, free: u64| VolumeUsage {
            available: signed(free),
            total: signed(used.saturating_add(free)),
            used: signed(used),
            unit: unit.into(),
        };
        let bytes = row(Unit::Bytes, usage.used_bytes, usage.free_bytes);
        let inodes = row(Unit::Inodes, usage.used_inodes, usage.free_inodes);
        Ok(Response::new(NodeGetVolumeStatsResponse { usage: vec![bytes, inodes] }))
    }

    async fn node_get_capabilities(&self, _: Request<Empty>) -> RpcResult<NodeGetCapabilitiesResponse> {
        let capabilities = [node_rpc::Type::GetVolumeStats, node_rpc::Type::VolumeMountGroup]
            .map(|kind| NodeServiceCapability { rpc: Some(NodeRpc { r#type: kind.into() }) });
        Ok(Response::new(NodeGetCapabilitiesResponse { capabilities: capabilities.into() }))
    }

    async fn node_get_info(&self, _: Request<Empty>) -> RpcResult<NodeGetInfoResponse> {
        let (node_id, max_volumes_per_node) = (self.config.node_id.clone(), self.config.volumes_max.into());
        Ok(Response::new(NodeGetInfoResponse { node_id, max_volumes_per_node }))
    }
}

fn respond(mount_point: &str, outcome: Result<(), Error>) -> RpcResult<Empty> {
    outcome.inspect_err(|error| tracing::warn!(mount_point, %error, "a call of the kubelet has failed"))?;
    Ok(Response::new(Empty {}))
}
