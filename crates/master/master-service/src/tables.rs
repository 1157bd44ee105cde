//! goosefs.v1.Tables: attaches databases, and loads, frees and follows their tables.

use super::require_principal;
use crate::background::Services;
use master_shared::error::Error;
use meta::{FollowSpec, TableName, TableOp, TableQuery, Warehouse};
use prost::Message;
use proto::admin::tables_server::Tables;
use proto::admin::{
    AttachDatabaseRequest, AttachedDatabase, DescribeTableRequest, DescribeTableResponse, DetachDatabaseRequest,
    FollowTableRequest, ListDatabasesRequest, ListDatabasesResponse, ListTablesRequest, ListTablesResponse,
    SubmitTableJobsRequest, SubmitTableJobsResponse, TableChangeResponse, TableSelector, UnfollowTableRequest,
};
use proto::convert::operation_id::from_admin;
use tonic::{Request, Response, Status};
use types::Principal;

/// All attachments and rules share one record.
const JOURNALED_BYTES_MAX: usize = 8 << 10;

type RpcResult<T> = Result<Response<T>, Status>;

pub struct TableService(pub Services);

#[tonic::async_trait]
impl Tables for TableService {
    async fn attach_database(&self, request: Request<AttachDatabaseRequest>) -> RpcResult<ListTablesResponse> {
        let principal = require_principal(&request)?;
        check_size(request.get_ref())?;
        let tables = self.0.tables.attach(&principal, request.into_inner()).await?;
        Ok(Response::new(ListTablesResponse { tables }))
    }

    async fn detach_database(&self, request: Request<DetachDatabaseRequest>) -> RpcResult<TableChangeResponse> {
        let principal = require_principal(&request)?;
        check_size(request.get_ref())?;
        let DetachDatabaseRequest { operation, name } = request.into_inner();
        self.0.tables.change(&principal, operation.map(from_admin), TableOp::Detach(name)).await?;
        Ok(Response::new(TableChangeResponse {}))
    }

    async fn list_databases(&self, request: Request<ListDatabasesRequest>) -> RpcResult<ListDatabasesResponse> {
        let principal = require_principal(&request)?;
        let state = self.visible_state(&principal).await?;
        let followed = state.rules.iter().map(|(id, rule)| self.0.tables.report(*id, rule)).collect();
        let mut databases = Vec::new();
        for (name, meta::Attachment { kind, address, database, .. }) in state.attachments {
            databases.push(AttachedDatabase { name, kind, address, database });
        }
        Ok(Response::new(ListDatabasesResponse { databases, followed }))
    }

    async fn list_tables(&self, request: Request<ListTablesRequest>) -> RpcResult<ListTablesResponse> {
        let principal = require_principal(&request)?;
        let ListTablesRequest { database, sync } = request.into_inner();
        if sync {
            for (id, rule) in self.visible_state(&principal).await?.rules {
                if rule.spec.query.name.database.as_ref() == Some(&database) {
                    self.0.tables.wake(id);
                }
            }
        }
        let tables = self.0.tables.list(&principal, &database).await?;
        Ok(Response::new(ListTablesResponse { tables }))
    }

    async fn describe_table(&self, request: Request<DescribeTableRequest>) -> RpcResult<DescribeTableResponse> {
        let principal = require_principal(&request)?;
        let DescribeTableRequest { selector, measure } = request.into_inner();
        Ok(Response::new(self.0.tables.describe(&principal, query(selector)?, measure).await?))
    }

    async fn submit_table_jobs(&self, request: Request<SubmitTableJobsRequest>) -> RpcResult<SubmitTableJobsResponse> {
        let principal = require_principal(&request)?;
        let SubmitTableJobsRequest { selector, job } = request.into_inner();
        let job = job.unwrap_or_default();
        let spec = crate::jobs::spec(&job)?;
        let jobs = self.0.tables.submit(&principal, job.operation.map(from_admin), query(selector)?, spec).await?;
        Ok(Response::new(SubmitTableJobsResponse { jobs: jobs.iter().map(|id| id.0).collect() }))
    }

    async fn follow_table(&self, request: Request<FollowTableRequest>) -> RpcResult<TableChangeResponse> {
        let principal = require_principal(&request)?;
        let FollowTableRequest { operation, selector, replicas, pin, interval_ms, priority, bytes_per_second } =
            request.into_inner();
        let spec = FollowSpec { query: query(selector)?, replicas, pin, interval_ms, priority, bytes_per_second };
        self.0.tables.follow(&principal, operation.map(from_admin), spec).await?;
        Ok(Response::new(TableChangeResponse {}))
    }

    async fn unfollow_table(&self, request: Request<UnfollowTableRequest>) -> RpcResult<TableChangeResponse> {
        let principal = require_principal(&request)?;
        let UnfollowTableRequest { operation, selector } = request.into_inner();
        let op = TableOp::Unfollow(query(selector)?.name);
        self.0.tables.change(&principal, operation.map(from_admin), op).await?;
        Ok(Response::new(TableChangeResponse {}))
    }
}

impl TableService {
    /// Hides the catalogs' addresses and other users' rules, except from a superuser.
    async fn visible_state(&self, principal: &Principal) -> Result<Warehouse, Error> {
        let caller = self.0.fs.caller(principal);
        let mut state = self.0.fs.handle.read(meta::warehouse).await?;
        if !caller.superuser {
            state.rules.retain(|_, rule| rule.owner.user == caller.user);
            state.attachments.values_mut().for_each(|attachment| attachment.address.clear());
        }
        Ok(state)
    }
}

fn query(selector: Option<TableSelector>) -> Result<TableQuery, Error> {
    let selector = selector.unwrap_or_default();
    check_size(&selector)?;
    let TableSelector { database, table, filters, latest, rank_columns } = selector;
    let table = table.trim_end_matches('/').to_owned();
    if database.is_none() && !table.starts_with('/') && !table.contains(":/") {
        return Err(Error::Invalid(format!("{table:?} is not a table; name a database and a table, or a path")));
    }
    Ok(TableQuery { name: TableName { database, table }, filters, latest, rank_columns })
}

fn check_size(message: &impl Message) -> Result<(), Error> {
    if message.encoded_len() > JOURNALED_BYTES_MAX {
        return Err(Error::Invalid(format!("the names, options and filters exceed {JOURNALED_BYTES_MAX} bytes")));
    }
    Ok(())
}
