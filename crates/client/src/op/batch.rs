//! Batched metadata changes: up to 1,000 per request and journal entry.
//!
//! Each path has its own operation id and result. Only one batch is in flight, so later changes see earlier ones. If
//! any master lacks batch support, the client sends one request per change.

use super::make_directory::MakeDirectory;
use super::remove::Remove;
use crate::error::tag;
use crate::{Error, FileSystem, Result};
use futures::future::BoxFuture;
use futures::stream::{self, Stream, StreamExt};
use proto::admin::batch_item::Change;
use proto::admin::{BatchCreateDirectory, BatchItem, BatchOutcome, BatchRemove, BatchRequest};
use proto::convert;
use tonic::{Code, Status};
use types::{ErrorKind, GfsPath, OperationId};

/// Limits on the number and total length of the paths in a batch. The master accepts as many paths and twice the bytes.
const BATCH_PATHS_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 256 << 10;
const REMOVE_AS_LISTED: Change =
    Change::Remove(BatchRemove { recursive: true, goosefs_only: false, unchecked: true, check_listed: true });

/// A path and its result in a batch operation.
pub type PathResult<T> = (GfsPath, Result<T>);

/// One change that is applied with a request of its own.
pub(crate) type SingleChange<T> = BoxFuture<'static, Result<T>>;

pub(crate) struct BatchResults<T> {
    pub results: Vec<PathResult<T>>,
    /// Whether the request itself failed, in which case the following batches are not sent.
    pub is_fatal: bool,
}

impl<T> BatchResults<T> {
    fn fatal(paths: Vec<GfsPath>, error: impl Fn(String) -> Error) -> BatchResults<T> {
        let results = paths.into_iter().map(|path| (path.clone(), Err(error(path.to_string())))).collect();
        BatchResults { results, is_fatal: true }
    }
}

impl FileSystem {
    /// Removes many paths. Yields one result per path, in input order, with the errors of [`FileSystem::remove`].
    ///
    /// The stream is lazy. If no master responds, it ends after the failed batch. Dropping it leaves at most one batch
    /// with an unknown outcome.
    ///
    /// Cost: one request and one journal entry per 1,000 paths, or one request per path while any master runs a release
    /// without batches.
    pub fn remove_many<S>(&self, paths: S, options: Remove) -> impl Stream<Item = PathResult<()>> + Send + use<S>
    where
        S: Stream<Item = GfsPath> + Send + 'static,
    {
        let change = BatchRemove {
            recursive: options.recursive,
            goosefs_only: options.goosefs_only,
            unchecked: options.unchecked,
            check_listed: false,
        };
        self.in_batches(paths, move |fs, paths| {
            Box::pin(async move {
                let items = paths.iter().map(|path| item(path, Change::Remove(change))).collect();
                let single = move |fs: FileSystem, path: GfsPath, operation| -> SingleChange<()> {
                    Box::pin(async move { fs.remove_as(&path, options, operation).await })
                };
                fs.apply_batch("remove", paths, items, |_, _| Ok(()), single).await
            })
        })
    }

    /// Removes many paths recursively, as [`FileSystem::remove_many`] does. A path is refused if a directory in it has
    /// gained objects in the under store since it was listed. Directories that were never listed are not checked.
    pub fn remove_many_as_listed<S>(&self, paths: S) -> impl Stream<Item = PathResult<()>> + Send + use<S>
    where
        S: Stream<Item = GfsPath> + Send + 'static,
    {
        self.in_batches(paths, |fs, paths| {
            Box::pin(async move {
                let items = paths.iter().map(|path| item(path, REMOVE_AS_LISTED)).collect();
                let single = |fs: FileSystem, path: GfsPath, operation| -> SingleChange<()> {
                    Box::pin(async move { fs.remove_as_listed(&path, operation).await })
                };
                fs.apply_batch("remove", paths, items, |_, _| Ok(()), single).await
            })
        })
    }

    /// Sends a batch of one item, because the official request cannot express this check.
    async fn remove_as_listed(&self, path: &GfsPath, operation: OperationId) -> Result<()> {
        let outcomes = match self.send_batch("remove", operation, vec![item(path, REMOVE_AS_LISTED)]).await {
            Err(error) if error.kind() == ErrorKind::Unimplemented => {
                let options = Remove { recursive: true, goosefs_only: false, unchecked: true };
                return self.remove_as(path, options, operation).await;
            }
            outcomes => outcomes?,
        };
        let status =
            outcomes.first().map(|outcome| rpc::received_status(outcome.code.into(), outcome.reason, &outcome.message));
        match status.unwrap_or_else(|| Status::internal("the master returned no result for this item")) {
            status if status.code() == Code::Ok => Ok(()),
            status => Err(Error::refused("remove", path.as_str(), &status)),
        }
    }

    /// Creates many directories; list parents before their children. Batches like [`FileSystem::remove_many`], with the
    /// errors of [`FileSystem::make_directory`].
    pub fn make_directories<S>(
        &self,
        paths: S,
        options: MakeDirectory,
    ) -> impl Stream<Item = PathResult<()>> + Send + use<S>
    where
        S: Stream<Item = GfsPath> + Send + 'static,
    {
        let mode = u32::from(options.mode.bits());
        let change = BatchCreateDirectory { recursive: options.recursive, allow_exists: options.allow_exists, mode };
        self.in_batches(paths, move |fs, paths| {
            Box::pin(async move {
                let items = paths.iter().map(|path| item(path, Change::CreateDirectory(change))).collect();
                let single = move |fs: FileSystem, path: GfsPath, operation| -> SingleChange<()> {
                    Box::pin(async move { fs.make_directory_as(&path, options, operation).await })
                };
                fs.apply_batch("make directory", paths, items, |_, _| Ok(()), single).await
            })
        })
    }

    /// Splits `paths` into batches, and processes them one at a time with `run`.
    pub(crate) fn in_batches<S, T, R>(
        &self,
        paths: S,
        run: R,
    ) -> impl Stream<Item = PathResult<T>> + Send + use<S, T, R>
    where
        S: Stream<Item = GfsPath> + Send + 'static,
        T: Send + 'static,
        R: Fn(FileSystem, Vec<GfsPath>) -> BoxFuture<'static, BatchResults<T>> + Send + 'static,
    {
        let initial = Some((self.clone(), Box::pin(paths.peekable()), run));
        let batches = stream::unfold(initial, async |state| {
            let (fs, mut paths, run) = state?;
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while let Some(next) = paths.as_mut().peek().await {
                bytes += next.as_str().len();
                if batch.len() == BATCH_PATHS_MAX || (bytes > BATCH_BYTES_MAX && !batch.is_empty()) {
                    break;
                }
                batch.extend(paths.next().await);
            }
            if batch.is_empty() {
                return None;
            }
            let BatchResults { results, is_fatal } = run(fs.clone(), batch).await;
            Some((stream::iter(results), (!is_fatal).then_some((fs, paths, run))))
        });
        batches.flatten()
    }

    /// Sends one item per path as a batch, and passes each successful outcome to `convert`.
    ///
    /// `single` applies one change with its own request, under the item's operation id. It replaces the batch if there
    /// is only one path or the master lacks batches. It also retries unavailable items, until a failure is transient.
    pub(crate) async fn apply_batch<T>(
        &self,
        verb: &'static str,
        paths: Vec<GfsPath>,
        items: Vec<BatchItem>,
        convert: impl Fn(&GfsPath, BatchOutcome) -> Result<T>,
        single: impl Fn(FileSystem, GfsPath, OperationId) -> SingleChange<T>,
    ) -> BatchResults<T> {
        let operation = self.operation_id();
        if paths.len() == 1 {
            return self.apply_individually(paths, operation, single).await;
        }
        let outcomes = match self.send_batch(verb, operation, items).await {
            Ok(outcomes) if outcomes.len() == paths.len() => outcomes,
            Ok(outcomes) => {
                let what = format!("it has {} results for {} items", outcomes.len(), paths.len());
                return BatchResults::fatal(paths, |subject| Error::Message { verb, subject, what: what.clone() });
            }
            Err(error) if error.kind() == ErrorKind::Unimplemented => {
                return self.apply_individually(paths, operation, single).await;
            }
            Err(error) => {
                let kind = error.kind();
                let verb = tag(verb, error.reason());
                let message = format!("the outcome of its batch is unknown: {}", types::sentence(&error));
                return BatchResults::fatal(paths, |subject| Error::Refused {
                    verb,
                    subject,
                    kind,
                    message: message.clone(),
                });
            }
        };
        let (mut results, mut may_retry) = (Vec::with_capacity(paths.len()), true);
        for ((path, outcome), index) in paths.into_iter().zip(outcomes).zip(0..) {
            let result = match Code::from_i32(outcome.code) {
                Code::Ok => convert(&path, outcome),
                // An under-store operation may have locked the name for a while. A single request waits for that.
                Code::Unavailable if may_retry => single(self.clone(), path.clone(), operation.of_item(index)).await,
                code => Err(Error::refused(
                    verb,
                    path.as_str(),
                    &rpc::received_status(code, outcome.reason, outcome.message),
                )),
            };
            may_retry &= !result.as_ref().is_err_and(|error| error.kind().is_transient());
            results.push((path, result));
        }
        BatchResults { results, is_fatal: false }
    }

    async fn apply_individually<T>(
        &self,
        paths: Vec<GfsPath>,
        operation: OperationId,
        single: impl Fn(FileSystem, GfsPath, OperationId) -> SingleChange<T>,
    ) -> BatchResults<T> {
        let mut results = Vec::with_capacity(paths.len());
        for (path, index) in paths.into_iter().zip(0..) {
            let result = single(self.clone(), path.clone(), operation.of_item(index)).await;
            results.push((path, result));
        }
        BatchResults { results, is_fatal: false }
    }

    fn send_batch(
        &self,
        verb: &'static str,
        operation: OperationId,
        items: Vec<BatchItem>,
    ) -> BoxFuture<'_, Result<Vec<BatchOutcome>>> {
        Box::pin(async move {
            let subject = match &items[..] {
                [only] => only.path.clone(),
                [first, rest @ ..] => format!("{} and {} more", first.path, rest.len()),
                [] => return Ok(Vec::new()),
            };
            let count = items.len();
            let is_own = |id| (0..).take(count).any(|index| operation.of_item(index) == id);
            let request = BatchRequest { operation: Some(convert::operation_id::to_admin(operation)), items };
            Ok(self.call_while_progressing(verb, &subject, request, is_own).await?.outcomes)
        })
    }
}

pub(crate) fn item(path: &GfsPath, change: Change) -> BatchItem {
    BatchItem { path: path.to_string(), change: Some(change) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Auth, ClientConfig};
    use parking_lot::Mutex;
    use proto::admin::BatchResponse;
    use proto::admin::batches_server::{Batches, BatchesServer};
    use proto::grpc::file::file_system_master_client_service_server::{
        FileSystemMasterClientService, FileSystemMasterClientServiceServer,
    };
    use proto::grpc::file::{
        CreateDirectoryPRequest, CreateDirectoryPResponse, DeletePRequest, DeletePResponse, FsOpPId,
    };
    use rpc::{Routes, Server, ServerConfig};
    use std::sync::Arc;
    use tonic::{Request, Response};
    use types::Mode;

    /// The requests that the fake master has received.
    #[derive(Default)]
    struct Requests {
        batch_sizes: Mutex<Vec<usize>>,
        operations: Mutex<Vec<OperationId>>,
        single: Mutex<Vec<(String, OperationId)>>,
    }

    struct Master {
        requests: Arc<Requests>,
        /// Whether it serves the batch method but rejects every call, as a group does during an upgrade.
        rejects_batches: bool,
    }

    fn id(operation: Option<FsOpPId>) -> OperationId {
        convert::operation_id::from_wire(&operation.expect("every request has an id")).expect("the id is complete")
    }

    #[tonic::async_trait]
    impl FileSystemMasterClientService for Master {
        async fn remove(
            &self,
            request: Request<DeletePRequest>,
        ) -> std::result::Result<Response<DeletePResponse>, Status> {
            let request = request.into_inner();
            let path = request.path.unwrap_or_default();
            if path.ends_with("/refused") {
                return Err(Status::not_found("no such file"));
            }
            let operation = id(request.options.and_then(|options| options.common_options).and_then(|o| o.operation_id));
            self.requests.single.lock().push((path, operation));
            Ok(Response::new(DeletePResponse {}))
        }

        async fn create_directory(
            &self,
            request: Request<CreateDirectoryPRequest>,
        ) -> std::result::Result<Response<CreateDirectoryPResponse>, Status> {
            let request = request.into_inner();
            let operation = id(request.options.and_then(|options| options.common_options).and_then(|o| o.operation_id));
            self.requests.single.lock().push((request.path.unwrap_or_default(), operation));
            Ok(Response::new(CreateDirectoryPResponse {}))
        }
    }

    #[tonic::async_trait]
    impl Batches for Master {
        async fn apply(&self, request: Request<BatchRequest>) -> std::result::Result<Response<BatchResponse>, Status> {
            let request = request.into_inner();
            self.requests.batch_sizes.lock().push(request.items.len());
            self.requests.operations.lock().extend(request.operation.map(convert::operation_id::from_admin));
            if self.rejects_batches {
                return Err(Status::unimplemented("a member does not know batches"));
            }
            let refused = |code: Code, why: &str| BatchOutcome {
                code: code.into(),
                message: why.into(),
                ..BatchOutcome::default()
            };
            let outcomes = request.items.iter().map(|item| match item.path.rsplit('/').next() {
                Some("refused") => refused(Code::NotFound, "no such file"),
                Some("busy") => refused(Code::Unavailable, "covered"),
                _ => BatchOutcome::default(),
            });
            Ok(Response::new(BatchResponse { outcomes: outcomes.collect() }))
        }
    }

    /// Connects to a fake master. `batches` is its `rejects_batches`, or `None` if it lacks the batch service.
    async fn connect(batches: Option<bool>) -> (FileSystem, Arc<Requests>, rpc::Running) {
        let requests: Arc<Requests> = Arc::default();
        let master = |rejects_batches| Master { requests: requests.clone(), rejects_batches };
        let mut routes = Routes::new().service(FileSystemMasterClientServiceServer::new(master(false)));
        if let Some(rejects_batches) = batches {
            routes = routes.service(BatchesServer::new(master(rejects_batches)));
        }
        let server =
            Server::bind("127.0.0.1:0", ServerConfig { threads: 1, ..ServerConfig::default() }).expect("a port");
        let running = server.serve(move |_| routes.clone()).expect("a thread");
        let masters = vec![("127.0.0.1".to_owned(), running.local_addr().port())];
        let config = ClientConfig { masters, auth: Auth::Nosasl, ..ClientConfig::default() };
        (FileSystem::connect(config).await.expect("the master responds"), requests, running)
    }

    fn paths(count: usize) -> Vec<GfsPath> {
        (0..count).map(|n| GfsPath::parse(&format!("/d/{n}")).expect("a path")).collect()
    }

    async fn remove(fs: &FileSystem, paths: Vec<GfsPath>) -> Vec<PathResult<()>> {
        fs.remove_many(stream::iter(paths), Remove::default()).collect().await
    }

    #[tokio::test]
    async fn paths_are_sent_in_batches_and_each_has_its_own_result() {
        let (fs, requests, _running) = connect(Some(false)).await;
        let mut all = paths(2_500);
        all[1_700] = GfsPath::parse("/d/refused").expect("a path");
        let results = remove(&fs, all.clone()).await;
        assert_eq!(*requests.batch_sizes.lock(), [1_000, 1_000, 500]);
        assert_eq!(results.iter().map(|(path, _)| path.clone()).collect::<Vec<_>>(), all, "in the order given");
        let failed: Vec<String> =
            results.iter().filter_map(|(_, result)| Some(result.as_ref().err()?.to_string())).collect();
        assert_eq!(failed, ["cannot remove /d/refused: no such file"]);
        assert!(requests.single.lock().is_empty());
        assert!(remove(&fs, Vec::new()).await.is_empty());
        assert_eq!(requests.batch_sizes.lock().len(), 3, "an empty input sends no request");
    }

    #[tokio::test]
    async fn an_unavailable_item_is_retried_individually_under_its_operation_id() {
        let (fs, requests, _running) = connect(Some(false)).await;
        let mut all = paths(5);
        all[3] = GfsPath::parse("/d/busy").expect("a path");
        let results = remove(&fs, all).await;
        assert!(results.iter().all(|(_, result)| result.is_ok()), "{results:?}");
        let operation = requests.operations.lock()[0].of_item(3);
        assert_eq!(*requests.single.lock(), [("/d/busy".to_owned(), operation)]);
    }

    #[tokio::test]
    async fn long_paths_make_smaller_batches() {
        let (fs, requests, _running) = connect(Some(false)).await;
        let parent = format!("{}/", "y".repeat(200)).repeat(15);
        let long = (0..200).map(|n| GfsPath::parse(&format!("/{parent}{n}")).expect("a path"));
        let long: Vec<GfsPath> = long.collect();
        assert_eq!(remove(&fs, long.clone()).await.len(), long.len());
        let batch_sizes = requests.batch_sizes.lock().clone();
        assert!(
            batch_sizes.len() > 1 && batch_sizes.iter().all(|count| count * parent.len() <= BATCH_BYTES_MAX),
            "{batch_sizes:?}"
        );
    }

    #[tokio::test]
    async fn a_master_without_batches_gets_single_requests_with_the_same_operation_ids() {
        for batches in [None, Some(true)] {
            let (fs, requests, _running) = connect(batches).await;
            let mut all = paths(5);
            all[3] = GfsPath::parse("/d/refused").expect("a path");
            let results = remove(&fs, all).await;
            assert_eq!(results.iter().filter(|(_, result)| result.is_err()).count(), 1);
            let single = requests.single.lock().clone();
            let names: Vec<&str> = single.iter().map(|(path, _)| path.as_str()).collect();
            assert_eq!(names, ["/d/0", "/d/1", "/d/2", "/d/4"]);
            if let Some(first) = requests.operations.lock().first() {
                let expected = [0, 1, 2, 4].map(|number| first.of_item(number));
                assert_eq!(single.iter().map(|(_, operation)| *operation).collect::<Vec<_>>(), expected);
            }
            let options = MakeDirectory { recursive: true, allow_exists: true, mode: Mode::new(0o755) };
            let created: Vec<PathResult<()>> = fs.make_directories(stream::iter(paths(3)), options).collect().await;
            assert!(created.iter().all(|(_, result)| result.is_ok()));
            assert_eq!(requests.single.lock().len(), 7);
        }
    }
}
