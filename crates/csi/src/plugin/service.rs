//! The gRPC services `csi.v1.Identity` and `csi.v1.Node`.

use super::volumes::Volumes;
use super::{Mount, PluginConfig};
use crate::wire::identity_server::{Identity, IdentityServer};
use crate::wire::node_server::{Node, NodeServer};
use crate::wire::{
    Empty, GetPluginInfoResponse, NodeGetCapabilitiesResponse, NodeGetInfoResponse, NodePublishVolumeRequest, NodeRpc,
    NodeServiceCapability, NodeUnpublishVolumeRequest, node_rpc,
};
use crate::{Error, Volume, volume};
use std::io;
use std::sync::Arc;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status};
use tower::Service as _;

type RpcResult<T> = Result<Response<T>, Status>;

struct Service<M> {
    config: PluginConfig,
    volumes: Arc<Volumes<M>>,
}

pub(super) async fn serve<M: Mount>(
    listener: UnixListener,
    config: PluginConfig,
    volumes: Arc<Volumes<M>>,
) -> io::Result<()> {
    let service = Arc::new(Service { config, volumes });
    let (mut identity, mut node) = (IdentityServer::from_arc(service.clone()), NodeServer::from_arc(service));
    // Both servers answer unknown methods with UNIMPLEMENTED.
    let routes = tower::service_fn(move |request: http::Request<tonic::body::Body>| {
        if request.uri().path().starts_with("/csi.v1.Identity/") { identity.call(request) } else { node.call(request) }
    });
    let server = tonic::transport::Server::builder();
    server.serve_with_incoming(routes, UnixListenerStream::new(listener)).await.map_err(io::Error::other)
}

#[tonic::async_trait]
impl<M: Mount> Identity for Service<M> {
    async fn get_plugin_info(&self, _: Request<Empty>) -> RpcResult<GetPluginInfoResponse> {
        let (name, vendor_version) = (self.config.driver_name.clone(), env!("CARGO_PKG_VERSION").to_owned());
        Ok(Response::new(GetPluginInfoResponse { name, vendor_version }))
    }

    async fn get_plugin_capabilities(&self, _: Request<Empty>) -> RpcResult<Empty> {
        Ok(Response::new(Empty {}))
    }

    async fn probe(&self, _: Request<Empty>) -> RpcResult<Empty> {
        Ok(Response::new(Empty {}))
    }
}

#[tonic::async_trait]
impl<M: Mount> Node for Service<M> {
    async fn node_publish_volume(&self, request: Request<NodePublishVolumeRequest>) -> RpcResult<Empty> {
        let ((volume, credential), volumes) = (Volume::parse(request.get_ref())?, self.volumes.clone());
        // The task finishes or undoes its work even if the kubelet stops waiting.
        let published = tokio::spawn(async move { volumes.publish(&volume, &credential).await }).await;
        respond(&request.get_ref().target_path, published.map_err(|error| Status::internal(error.to_string()))?)
    }

    async fn node_unpublish_volume(&self, request: Request<NodeUnpublishVolumeRequest>) -> RpcResult<Empty> {
        let NodeUnpublishVolumeRequest { volume_id, target_path } = request.get_ref();
        respond(target_path, self.volumes.unpublish(&volume::target(volume_id, target_path)?))
    }

    async fn node_get_capabilities(&self, _: Request<Empty>) -> RpcResult<NodeGetCapabilitiesResponse> {
        let rpc = Some(NodeRpc { r#type: node_rpc::Type::VolumeMountGroup.into() });
        Ok(Response::new(NodeGetCapabilitiesResponse { capabilities: vec![NodeServiceCapability { rpc }] }))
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
