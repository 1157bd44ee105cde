//! The calls of `goosefs table`. They are not part of the stable API.

use crate::{FileSystem, Result};
use proto::admin::{
    AttachDatabaseRequest, DescribeTableRequest, DescribeTableResponse, DetachDatabaseRequest, FollowTableRequest,
    ListDatabasesRequest, ListDatabasesResponse, ListTablesRequest, SubmitJobRequest, SubmitTableJobsRequest,
    TableSelector, TableSummary, UnfollowTableRequest,
};

#[doc(hidden)]
impl FileSystem {
    pub async fn attach_database(&self, request: AttachDatabaseRequest) -> Result<Vec<TableSummary>> {
        let request = AttachDatabaseRequest { operation: self.new_operation(), ..request };
        Ok(self.shared.master.call("attach", "the database", request).await?.tables)
    }

    pub async fn detach_database(&self, name: &str) -> Result<()> {
        let request = DetachDatabaseRequest { operation: self.new_operation(), name: name.to_owned() };
        self.shared.master.call("detach", name, request).await.map(drop)
    }

    pub async fn databases(&self) -> Result<ListDatabasesResponse> {
        self.shared.master.call("list", "the databases", ListDatabasesRequest {}).await
    }

    pub async fn tables(&self, request: ListTablesRequest) -> Result<Vec<TableSummary>> {
        Ok(self.shared.master.call("list", "the tables", request).await?.tables)
    }

    pub async fn describe_table(&self, request: DescribeTableRequest) -> Result<DescribeTableResponse> {
        self.shared.master.call("describe", "the table", request).await
    }

    /// Returns the ids of the jobs.
    pub async fn submit_table_jobs(&self, selector: TableSelector, job: SubmitJobRequest) -> Result<Vec<u64>> {
        let job = Some(SubmitJobRequest { operation: self.new_operation(), ..job });
        let request = SubmitTableJobsRequest { selector: Some(selector), job };
        Ok(self.shared.master.call("submit", "the job", request).await?.jobs)
    }

    pub async fn follow_table(&self, request: FollowTableRequest) -> Result<()> {
        let request = FollowTableRequest { operation: self.new_operation(), ..request };
        self.shared.master.call("follow", "the table", request).await.map(drop)
    }

    pub async fn unfollow_table(&self, selector: TableSelector) -> Result<()> {
        let request = UnfollowTableRequest { operation: self.new_operation(), selector: Some(selector) };
        self.shared.master.call("unfollow", "the table", request).await.map(drop)
    }
}
