//! The methods that the relay forwards.

/// The way in which the relay handles a method.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Route {
    /// The SASL handshake, which ends at the relay.
    Handshake,
    /// The search for the leader, which precedes the handshake.
    Version,
    Leader,
    Worker,
}

/// Returns the route of a request path, or `None` if the relay refuses the method.
pub(crate) fn route(path: &str) -> Option<Route> {
    let (service, method) = path.strip_prefix("/com.qcloud.cos.goosefs.grpc.")?.split_once('/')?;
    // A token would let a client act as the relay's user from any host. A local block is a file on the worker's host.
    if method.contains("Token") || method.contains("LocalBlock") || !method.chars().all(|c| c.is_ascii_alphabetic()) {
        return None;
    }
    match service {
        "sasl.SaslAuthenticationService" => Some(Route::Handshake),
        "version.ServiceVersionClientService" => Some(Route::Version),
        "file.FileSystemMasterClientService"
        | "block.WorkerManagerMasterClientService"
        | "metric.MetricsMasterClientService" => Some(Route::Leader),
        "block.BlockWorker" => Some(Route::Worker),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::Unary;
    use proto::grpc::file;

    #[test]
    fn only_official_methods_without_tokens_are_forwarded() {
        assert_eq!(route(file::GetStatusPRequest::PATH), Some(Route::Leader));
        for path in [
            file::GetDelegationTokenPRequest::PATH,
            file::RenewDelegationTokenPRequest::PATH,
            file::CancelDelegationTokenPRequest::PATH,
            proto::admin::GetTicketRequest::PATH,
            "/com.qcloud.cos.goosefs.grpc.file.FileSystemMasterClientService/GetDelegation%54oken",
            "/com.qcloud.cos.goosefs.grpc.file.FileSystemMasterWorkerService/GetUfsInfo",
            "/com.qcloud.cos.goosefs.grpc.block.BlockWorker/OpenLocalBlock",
            "/",
        ] {
            assert_eq!(route(path), None, "{path}");
        }
    }
}
