//! Adds the method name to the error for an unimplemented RPC.

use crate::grpc::routes::GrpcResponse;
use crate::status::status;
use tonic::Status;
use types::ErrorKind;

/// The percent-encoded message that a generated default method returns.
const STUB_MESSAGE: &[u8] = b"Not%20yet%20implemented";
/// The UNIMPLEMENTED code as a header value.
const UNIMPLEMENTED_CODE: &[u8] = b"12";

/// Replaces the generic message of an UNIMPLEMENTED response with one that names the RPC. A handler's own message is
/// kept. Other responses cost one header lookup.
pub(crate) fn add_method_name(path: &str, response: &mut GrpcResponse) {
    let headers = response.headers();
    let is_generic_unimplemented =
        headers.get(Status::GRPC_STATUS).is_some_and(|code| code.as_bytes() == UNIMPLEMENTED_CODE)
            && headers.get(Status::GRPC_MESSAGE).is_none_or(|message| message.as_bytes() == STUB_MESSAGE);
    if is_generic_unimplemented {
        *response = unimplemented(path).into_http();
    }
}

/// Returns the status for an unimplemented RPC. `path` is the request path, `/package.Service/Method`.
pub(crate) fn unimplemented(path: &str) -> Status {
    let name = path.trim_start_matches('/');
    status(
        ErrorKind::Unimplemented,
        format!("{name} is not implemented by this server; the manual lists the unimplemented RPCs"),
    )
}
