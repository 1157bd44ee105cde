//! The protobuf messages that the client exports or returns. None of them can gain a field or an enum value.

use bytes::Bytes;
use client::{DrainProgress, ForgottenWorkers, WorkerDetails, WorkerPhase};
use prost::Message;
use proto::admin::{
    BlockDescription, ExportBlockResponse, ListServersResponse, ProblemKind, QuarantineHolder, Server, ServerProblem,
    ServerSecurity,
};
use proto::internal::KerberosProof;
use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;

structs! {
    DrainProgress: Message, Clone, Default, Debug, Eq, Hash {
        blocks: u64, bytes: u64, uploads: u64, open_files: u64, write_streams: u32, list_expiry_ms: u64,
        copied_blocks: u64, copied_bytes: u64, obstacle: String,
    }
    WorkerDetails: Message, Clone, Default, Debug, Eq, Hash {
        id: u64, host: String, rpc_port: u32, phase: i32, version: String, capacity_bytes: u64, used_bytes: u64,
        unevictable_bytes: u64, virtual_nodes: u32, listed: bool, drain_requested: bool, last_contact_ms: u64,
        progress: Option<DrainProgress>,
    }
    ForgottenWorkers: Message, Clone, Default, Debug, Eq, Hash {
        forgotten: Vec<String>, lost_files: Vec<String>, lost_file_count: u64,
    }
    ListServersResponse: Message, Clone, Default, Debug, PartialEq {
        servers: Vec<Server>, feature_level: u32, supported_feature_level: u32,
    }
    Server: Message, Clone, Default, Debug, PartialEq {
        role: String, address: String, state: String, version: String, settings: HashMap<String, String>,
        problems: Vec<ServerProblem>, security: Option<ServerSecurity>,
    }
    ServerProblem: Message, Clone, Default, Debug, Eq, Hash { kind: i32, text: String }
    ServerSecurity: Message, Clone, Default, Debug, Eq, Hash {
        mode: String, certificate_expires_unix_ms: Option<i64>, ca_expires_unix_ms: Option<i64>,
        reload_error: Option<String>, plaintext_connections: u64, is_exposed: bool,
    }
    QuarantineHolder: Message, Clone, Default, Debug, Eq, Hash {
        worker: u64, host: String, rpc_port: u32, is_live: bool, blocks: u64, bytes: u64, unlisted_blocks: u64,
    }
    BlockDescription: Message, Clone, Default, Debug, Eq, Hash {
        block: u64, length: u64, resident_bytes: u64, unpersisted: bool, mount_id: u64, key: String, error: String,
    }
    ExportBlockResponse: Message, Clone, Default, Debug, Eq, Hash { data: Bytes, crc32c: u32, gap_bytes: u64 }
    KerberosProof: Message, Clone, Default, Debug, Eq, Hash { context: Bytes, mic: Bytes }
}

enums! {
    WorkerPhase: Copy, Default, Ord, Hash, Debug, Into<i32>, TryFrom<i32> {
        Unknown = 0, Active = 1, Draining = 2, Drained = 3, Stopping = 4, Stopped = 5, Registering = 6, Lost = 7,
    }
    ProblemKind: Copy, Default, Ord, Hash, Debug, Into<i32>, TryFrom<i32> {
        Unknown = 0, MasterDisk = 1, MasterLag = 2, Unevictable = 3, ShrunkenDirectory = 4, BlockedDrain = 5,
        LocationDrift = 6, AuditLog = 7, Superusers = 8,
    }
}

functions! {
    impl WorkerPhase {
        fn as_str_name(self: &Self) -> &'static str;
        fn from_str_name(name: &str) -> Option<WorkerPhase>;
        fn is_valid(number: i32) -> bool;
    }
    impl ProblemKind {
        fn as_str_name(self: &Self) -> &'static str;
        fn from_str_name(name: &str) -> Option<ProblemKind>;
        fn is_valid(number: i32) -> bool;
    }
    impl WorkerDetails {
        fn phase(self: &Self) -> WorkerPhase;
        fn set_phase(self: &mut Self, value: WorkerPhase);
    }
    impl ServerProblem {
        fn kind(self: &Self) -> ProblemKind;
        fn set_kind(self: &mut Self, value: ProblemKind);
    }
    impl ServerSecurity {
        fn certificate_expires_unix_ms(self: &Self) -> i64;
        fn ca_expires_unix_ms(self: &Self) -> i64;
        fn reload_error(self: &Self) -> &str;
    }
}

aliases! { ForgottenWorkers = proto::admin::ForgetWorkerResponse; }
