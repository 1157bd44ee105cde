//! goosefs.v1.Members: tells clients where the masters of the group are.

use crate::background::Services;
use proto::admin::members_server::Members;
use proto::admin::{ListMastersRequest, ListMastersResponse};
use tonic::{Request, Response, Status};

pub struct MembersService(pub Services);

#[tonic::async_trait]
impl Members for MembersService {
    async fn list_masters(
        &self,
        request: Request<ListMastersRequest>,
    ) -> Result<Response<ListMastersResponse>, Status> {
        super::require_principal(&request)?;
        Ok(Response::new(ListMastersResponse { list: self.0.shared().master_list() }))
    }
}
