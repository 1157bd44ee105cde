//! The gRPC socket of the plugin or the controller, and the service `csi.v1.Identity` that both offer.

use crate::wire::identity_server::{Identity, IdentityServer};
use crate::wire::{
    BoolValue, Empty, GetPluginCapabilitiesResponse, GetPluginInfoResponse, PluginCapability, PluginService,
    ProbeResponse, plugin_service,
};
use crate::{Error, has_mounts_process};
use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::body::Body;
use tonic::{Request, Response, Status};
use tower::Service;

pub(crate) type RpcResult<T> = Result<Response<T>, Status>;
type HttpResponse = http::Response<Body>;
type HttpFuture = tonic::codegen::BoxFuture<HttpResponse, Infallible>;

pub(crate) struct Driver {
    pub name: String,
    /// Set on a node, where the driver is ready only with a mounts process.
    pub state_dir: Option<PathBuf>,
}

/// Serves the driver's identity and one other service until it is dropped.
pub(crate) async fn serve<S>(endpoint: &Path, driver: Driver, mut other: S) -> Result<(), Error>
where
    S: Service<http::Request<Body>, Response = HttpResponse, Error = Infallible, Future = HttpFuture>,
    S: Clone + Send + Sync + 'static,
{
    let listener = listen(endpoint).map_err(Error::system("listen on", endpoint))?;
    tracing::info!(driver = driver.name, endpoint = %endpoint.display(), "listening for CSI calls");
    let mut identity = IdentityServer::new(driver);
    // Both servers answer unknown methods with UNIMPLEMENTED.
    let routes = tower::service_fn(move |request: http::Request<Body>| {
        if request.uri().path().starts_with("/csi.v1.Identity/") { identity.call(request) } else { other.call(request) }
    });
    let server = tonic::transport::Server::builder();
    let served = server.serve_with_incoming(routes, UnixListenerStream::new(listener)).await;
    served.map_err(io::Error::other).map_err(Error::system("serve", endpoint))
}

fn listen(endpoint: &Path) -> io::Result<UnixListener> {
    if fs::metadata(endpoint).is_ok_and(|metadata| metadata.file_type().is_socket()) {
        fs::remove_file(endpoint)?;
    }
    let listener = UnixListener::bind(endpoint)?;
    fs::set_permissions(endpoint, Permissions::from_mode(0o600))?;
    Ok(listener)
}

#[tonic::async_trait]
impl Identity for Driver {
    async fn get_plugin_info(&self, _: Request<Empty>) -> RpcResult<GetPluginInfoResponse> {
        let vendor_version = env!("CARGO_PKG_VERSION").to_owned();
        Ok(Response::new(GetPluginInfoResponse { name: self.name.clone(), vendor_version }))
    }

    /// Describes the driver as a whole, as the specification requires of each of its processes.
    async fn get_plugin_capabilities(&self, _: Request<Empty>) -> RpcResult<GetPluginCapabilitiesResponse> {
        let service = Some(PluginService { r#type: plugin_service::Type::ControllerService.into() });
        Ok(Response::new(GetPluginCapabilitiesResponse { capabilities: vec![PluginCapability { service }] }))
    }

    async fn probe(&self, _: Request<Empty>) -> RpcResult<ProbeResponse> {
        let value = self.state_dir.as_deref().is_none_or(has_mounts_process);
        Ok(Response::new(ProbeResponse { ready: Some(BoolValue { value }) }))
    }
}
