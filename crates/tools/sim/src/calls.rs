//! Client requests, encoded as official clients send them, and their responses.

use proto::admin::batch_item::Change;
use proto::admin::batches_server::Batches;
use proto::admin::{BatchCompleteFile, BatchCreateDirectory, BatchCreateFile, BatchItem, BatchRemove, BatchRequest};
use proto::grpc::file::file_system_master_client_service_server::FileSystemMasterClientService;
use proto::grpc::file::{
    CompleteFilePOptions, CompleteFilePRequest, CreateDirectoryPOptions, CreateDirectoryPRequest, CreateFilePOptions,
    CreateFilePRequest, DeletePOptions, DeletePRequest, FileInfo, FileSystemMasterCommonPOptions, GetStatusPOptions,
    GetStatusPRequest, ListStatusPOptions, ListStatusPRequest, LoadMetadataPType, RenamePOptions, RenamePRequest,
    SetAttributePOptions, SetAttributePRequest, WritePType,
};
use std::fmt;
use std::sync::Arc;
use tonic::codegen::tokio_stream::StreamExt;
use tonic::{Code, Request, Status};
use types::{OperationId, Principal, Proof};

/// The user that sends all requests, and therefore owns every new inode.
const ROOT_USER: &str = "root";
/// Prefix of the names of all other owners.
const OWNER_PREFIX: &str = "owner-";
/// A file name that never exists.
const MISSING_NAME: &str = "nobody";
/// Part of the master's error message when a file was removed before the response to its creation was built.
pub const VANISHED_MESSAGE: &str = "removed meanwhile";

pub type Service = Arc<dyn FileSystemMasterClientService>;
/// The service that applies several mutations in one request.
pub type BatchService = Arc<dyn Batches>;

/// A metadata call. Paths are relative to the test directory and have no leading slash. The empty path is the test
/// directory itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Call {
    Create {
        path: String,
    },
    Complete {
        path: String,
        file: i64,
        length: i64,
    },
    MakeDirectory {
        path: String,
    },
    Rename {
        from: String,
        to: String,
    },
    Remove {
        path: String,
        /// Also removes objects that exist only in the under store.
        unchecked: bool,
    },
    /// Sets the owner of `path`, and with `recursive` of all its descendants, to the user with the number `owner`.
    SetOwner {
        path: String,
        owner: u64,
        recursive: bool,
    },
    Status {
        path: String,
    },
    List {
        path: String,
    },
}

impl Call {
    /// Returns the path that the call operates on, which for a rename is the source.
    fn path(&self) -> &str {
        match self {
            Call::Create { path }
            | Call::Complete { path, .. }
            | Call::MakeDirectory { path }
            | Call::Rename { from: path, .. }
            | Call::Remove { path, .. }
            | Call::SetOwner { path, .. }
            | Call::Status { path }
            | Call::List { path } => path,
        }
    }

    /// Returns whether the call changes the namespace. Such a call carries an operation id, without which a retry could
    /// be refused although the first attempt took effect.
    pub fn is_mutation(&self) -> bool {
        match self {
            Call::Create { .. }
            | Call::Complete { .. }
            | Call::MakeDirectory { .. }
            | Call::Rename { .. }
            | Call::Remove { .. }
            | Call::SetOwner { .. } => true,
            Call::Status { .. } | Call::List { .. } => false,
        }
    }
}

/// A file or directory as a response reports it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReportedEntry {
    pub name: String,
    pub id: i64,
    pub directory: bool,
    /// The owner's number from [`Call::SetOwner`]. 0 is the root user.
    pub owner: u64,
    /// The length in bytes, or `None` for a directory or an incomplete file.
    pub length: Option<i64>,
}

/// The definite outcome of a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    Done,
    /// A file was created with this id.
    Created(i64),
    /// A file was created, but was removed before the master could return its status.
    Vanished,
    Entry(ReportedEntry),
    Entries(Vec<ReportedEntry>),
    Refused(Refusal),
}

/// An error that is a definite outcome: the call had no effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Refusal {
    NotFound,
    AlreadyExists,
    Precondition,
    Invalid,
}

/// The client's classification of the result of one attempt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AttemptResult {
    Outcome(Response),
    /// A transient error. The client retries at another master.
    Transient(String),
    /// An error that a correct cluster never returns.
    Unexpected(String),
}

impl AttemptResult {
    pub fn classify(result: Result<Response, Status>) -> AttemptResult {
        let status = match result {
            Ok(response) => return AttemptResult::Outcome(response),
            Err(status) => status,
        };
        match status.code() {
            Code::NotFound if status.message().contains(VANISHED_MESSAGE) => AttemptResult::Outcome(Response::Vanished),
            Code::NotFound => AttemptResult::Outcome(Response::Refused(Refusal::NotFound)),
            Code::AlreadyExists => AttemptResult::Outcome(Response::Refused(Refusal::AlreadyExists)),
            Code::FailedPrecondition => AttemptResult::Outcome(Response::Refused(Refusal::Precondition)),
            Code::InvalidArgument => AttemptResult::Outcome(Response::Refused(Refusal::Invalid)),
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Aborted | Code::ResourceExhausted => {
                AttemptResult::Transient(status.message().to_owned())
            }
            Code::Ok
            | Code::Unknown
            | Code::PermissionDenied
            | Code::OutOfRange
            | Code::Unimplemented
            | Code::Internal
            | Code::DataLoss
            | Code::Unauthenticated => AttemptResult::Unexpected(format!("{:?}: {}", status.code(), status.message())),
        }
    }
}

/// A top-level directory that confines the calls of a group of clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TestDir {
    pub name: String,
    /// Whether the directory starts with objects that exist only in the under store. If so, reads load unknown paths
    /// from the store (ONCE). Otherwise they use the namespace alone (NEVER), so a master that holds a lease can serve
    /// them locally.
    pub is_store_backed: bool,
}

impl TestDir {
    pub fn path(&self, relative: &str) -> String {
        if relative.is_empty() { format!("/{}", self.name) } else { format!("/{}/{relative}", self.name) }
    }
}

impl fmt::Display for TestDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{}", self.name)
    }
}

/// Performs one attempt of a call at one master. One attempt in three is sent as the second item of a batch, regardless
/// of how earlier attempts were sent.
pub async fn perform(
    (fs, batches): (Service, BatchService),
    test_dir: TestDir,
    call: Call,
    operation: OperationId,
    attempt: u64,
) -> Result<Response, Status> {
    if (operation.0 % 3 + u128::from(attempt)).is_multiple_of(3)
        && let Some(change) = batch_change(&call)
    {
        let item = BatchItem { path: test_dir.path(call.path()), change: Some(change) };
        match perform_in_batch(batches, &test_dir, item, operation).await {
            // The group's feature level does not support batches yet.
            Err(status) if status.code() == Code::Unimplemented => {}
            other => return other,
        }
    }
    let common = || {
        Some(FileSystemMasterCommonPOptions {
            operation_id: Some(proto::convert::operation_id::to_wire(operation)),
            ..Default::default()
        })
    };
    let load_type = if test_dir.is_store_backed { LoadMetadataPType::Once } else { LoadMetadataPType::Never };
    let load_type = Some(i32::from(load_type));
    match call {
        Call::Create { path } => {
            let options = CreateFilePOptions {
                recursive: Some(false),
                write_type: Some(i32::from(WritePType::MustCache)),
                common_options: common(),
                ..Default::default()
            };
            let request = CreateFilePRequest { path: Some(test_dir.path(&path)), options: Some(options) };
            let response = fs.create_file(root_request(request)).await?.into_inner();
            Ok(Response::Created(response.file_info.and_then(|info| info.file_id).unwrap_or_default()))
        }
        Call::Complete { path, file, length } => {
            let options =
                CompleteFilePOptions { ufs_length: Some(length), common_options: common(), ..Default::default() };
            let request =
                CompleteFilePRequest { path: Some(test_dir.path(&path)), options: Some(options), inode_id: Some(file) };
            fs.complete_file(root_request(request)).await?;
            Ok(Response::Done)
        }
        Call::MakeDirectory { path } => {
            let options = CreateDirectoryPOptions {
                recursive: Some(false),
                allow_exists: Some(false),
                common_options: common(),
                ..Default::default()
            };
            let request = CreateDirectoryPRequest { path: Some(test_dir.path(&path)), options: Some(options) };
            fs.create_directory(root_request(request)).await?;
            Ok(Response::Done)
        }
        Call::Rename { from, to } => {
            let options = RenamePOptions { common_options: common(), ..Default::default() };
            let request = RenamePRequest {
                path: Some(test_dir.path(&from)),
                dst_path: Some(test_dir.path(&to)),
                options: Some(options),
            };
            fs.rename(root_request(request)).await?;
            Ok(Response::Done)
        }
        Call::Remove { path, unchecked } => {
            let options = DeletePOptions {
                recursive: Some(true),
                unchecked: Some(unchecked),
                common_options: common(),
                ..Default::default()
            };
            let request = DeletePRequest { path: Some(test_dir.path(&path)), options: Some(options) };
            fs.remove(root_request(request)).await?;
            Ok(Response::Done)
        }
        Call::SetOwner { path, owner, recursive } => {
            let options = SetAttributePOptions {
                owner: Some(owner_name(owner)),
                recursive: Some(recursive),
                common_options: common(),
                ..Default::default()
            };
            fs.set_attribute(root_request(SetAttributePRequest {
                path: Some(test_dir.path(&path)),
                options: Some(options),
            }))
            .await?;
            Ok(Response::Done)
        }
        Call::Status { path } => {
            let options = GetStatusPOptions { load_metadata_type: load_type, ..Default::default() };
            let request =
                GetStatusPRequest { path: Some(test_dir.path(&path)), options: Some(options), ..Default::default() };
            let response = fs.get_status(root_request(request)).await?.into_inner();
            Ok(Response::Entry(to_entry(response.file_info.as_ref())))
        }
        Call::List { path } => {
            let options = ListStatusPOptions { load_metadata_type: load_type, ..Default::default() };
            let request =
                ListStatusPRequest { path: Some(test_dir.path(&path)), options: Some(options), ..Default::default() };
            let mut messages = fs.list_status(root_request(request)).await?.into_inner();
            let mut entries = Vec::new();
            while let Some(message) = messages.next().await {
                entries.extend(message?.file_infos.iter().map(|info| to_entry(Some(info))));
            }
            entries.sort();
            Ok(Response::Entries(entries))
        }
    }
}

/// Returns the batch item that is equivalent to `call`, if there is one.
fn batch_change(call: &Call) -> Option<Change> {
    Some(match call {
        Call::Create { .. } => Change::CreateFile(BatchCreateFile {
            block_bytes: 64 << 20,
            recursive: false,
            mode: 0o644,
            write_type: WritePType::MustCache.into(),
        }),
        Call::Complete { file, length, .. } => Change::CompleteFile(BatchCompleteFile {
            file: *file,
            length: length.cast_unsigned(),
            ..BatchCompleteFile::default()
        }),
        Call::MakeDirectory { .. } => {
            Change::CreateDirectory(BatchCreateDirectory { recursive: false, allow_exists: false, mode: 0o755 })
        }
        Call::Remove { unchecked, .. } => {
            Change::Remove(BatchRemove { recursive: true, unchecked: *unchecked, ..BatchRemove::default() })
        }
        Call::Rename { .. } | Call::SetOwner { .. } | Call::Status { .. } | Call::List { .. } => return None,
    })
}

/// Sends `item` in a batch, after an item that is always refused. The batch's id is chosen so that `item` gets the same
/// operation id as when it is sent alone.
async fn perform_in_batch(
    batches: BatchService,
    test_dir: &TestDir,
    item: BatchItem,
    operation: OperationId,
) -> Result<Response, Status> {
    let base = OperationId(operation.0.wrapping_sub(1));
    let refused = Change::Remove(BatchRemove { unchecked: true, goosefs_only: true, ..BatchRemove::default() });
    let refused = BatchItem { path: test_dir.path(MISSING_NAME), change: Some(refused) };
    let request =
        BatchRequest { operation: Some(proto::convert::operation_id::to_admin(base)), items: vec![refused, item] };
    let mut outcomes = batches.apply(root_request(request)).await?.into_inner().outcomes;
    assert_eq!(outcomes.len(), 2, "the response has one outcome per item");
    assert_eq!(Code::from_i32(outcomes[0].code), Code::NotFound, "{}", outcomes[0].message);
    let outcome = outcomes.pop().expect("the batch has two outcomes");
    match (Code::from_i32(outcome.code), outcome.file) {
        (Code::Ok, Some(file)) => Ok(Response::Created(file.file_id.unwrap_or_default())),
        (Code::Ok, None) => Ok(Response::Done),
        (code, _) => Err(Status::new(code, outcome.message)),
    }
}

/// Wraps `message` in a request that is authenticated as the root user.
pub fn root_request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(root_principal());
    request
}

/// Returns the principal that sends all requests.
pub fn root_principal() -> Arc<Principal> {
    Arc::new(Principal { user: ROOT_USER.into(), groups: Vec::new(), proof: Proof::Claimed })
}

/// Returns the user name for an owner number.
pub fn owner_name(owner: u64) -> String {
    format!("{OWNER_PREFIX}{owner}")
}

pub fn owner_number(name: &str) -> u64 {
    let number = || name.strip_prefix(OWNER_PREFIX)?.parse().ok();
    if name == ROOT_USER { 0 } else { number().unwrap_or(u64::MAX) }
}

fn to_entry(info: Option<&FileInfo>) -> ReportedEntry {
    let info = info.cloned().unwrap_or_default();
    let directory = info.folder.unwrap_or_default();
    let complete = info.completed.unwrap_or_default() && !directory;
    ReportedEntry {
        name: info.name.unwrap_or_default(),
        id: info.file_id.unwrap_or_default(),
        directory,
        owner: info.owner.as_deref().map_or(u64::MAX, owner_number),
        length: info.length.filter(|_| complete),
    }
}
