//! The table methods, which are exported but not documented, and their protobuf messages.

use client::{FileSystem, Result};
use prost::Message;
use proto::admin::{
    AttachDatabaseRequest, AttachedDatabase, DescribeTableRequest, DescribeTableResponse, FollowTableRequest,
    FollowedTable, ListDatabasesResponse, ListTablesRequest, OperationId, PartitionUsage, SubmitJobRequest,
    TableSelector, TableSummary,
};
use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;

structs! {
    TableSelector: Message, Clone, Default, Debug, Eq, Hash {
        database: Option<String>, table: String, filters: Vec<String>, latest: Option<u32>, rank_columns: Vec<String>,
    }
    AttachedDatabase: Message, Clone, Default, Debug, Eq, Hash {
        name: String, kind: String, address: String, database: String,
    }
    TableSummary: Message, Clone, Default, Debug, Eq, Hash {
        name: String, format: String, path: String, problem: String,
    }
    PartitionUsage: Message, Clone, Default, Debug, Eq, Hash {
        name: String, files: u64, bytes: u64, cached_bytes: u64, problem: String,
    }
    FollowedTable: Message, Clone, Default, Debug, Eq, Hash {
        table: String, selection: String, user: String, pin: bool, checked_unix_ms: Option<i64>, job: Option<u64>,
        problem: String,
    }
    AttachDatabaseRequest: Message, Clone, Default, Debug, PartialEq {
        operation: Option<OperationId>, database: Option<AttachedDatabase>, options: HashMap<String, String>,
        ignore_problems: bool,
    }
    ListDatabasesResponse: Message, Clone, Default, Debug, PartialEq {
        databases: Vec<AttachedDatabase>, followed: Vec<FollowedTable>,
    }
    ListTablesRequest: Message, Clone, Default, Debug, Eq, Hash { database: String, sync: bool }
    DescribeTableRequest: Message, Clone, Default, Debug, Eq, Hash { selector: Option<TableSelector>, measure: bool }
    DescribeTableResponse: Message, Clone, Default, Debug, PartialEq {
        table: Option<TableSummary>, partition_count: u64, partitions: Vec<PartitionUsage>,
        metadata: Option<PartitionUsage>,
    }
    FollowTableRequest: Message, Clone, Default, Debug, Eq, Hash {
        operation: Option<OperationId>, selector: Option<TableSelector>, replicas: u32, pin: bool, interval_ms: u64,
        priority: i32, bytes_per_second: Option<u64>,
    }
}

functions! {
    impl FileSystem {
        async fn attach_database(self: &Self, request: AttachDatabaseRequest) -> Result<Vec<TableSummary>>;
        async fn detach_database(self: &Self, name: &str) -> Result<()>;
        async fn databases(self: &Self) -> Result<ListDatabasesResponse>;
        async fn tables(self: &Self, request: ListTablesRequest) -> Result<Vec<TableSummary>>;
        async fn describe_table(self: &Self, request: DescribeTableRequest) -> Result<DescribeTableResponse>;
        async fn submit_table_jobs(self: &Self, selector: TableSelector, job: SubmitJobRequest) -> Result<Vec<u64>>;
        async fn follow_table(self: &Self, request: FollowTableRequest) -> Result<()>;
        async fn unfollow_table(self: &Self, selector: TableSelector) -> Result<()>;
    }
}
