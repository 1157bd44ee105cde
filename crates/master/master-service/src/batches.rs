//! goosefs.v1.Batches: many mutations in one size-limited request, each with an independent outcome.

use super::file_info::file_info;
use super::require_principal;
use futures::stream::{self, StreamExt};
use master_fs::{FileSystem, MutationKind};
use master_shared::error::Error;
use master_shared::expiry_guards::ExpiryGuard;
use meta::{BatchItem, BatchOp, CompleteFile, CreateDirectory, CreateFile, Done, MAX_BATCH_ITEMS, Remove};
use prost::Message;
use proto::admin::batch_item::Change;
use proto::admin::batches_server;
use proto::admin::{BatchOutcome, BatchRequest, BatchResponse};
use proto::convert;
use proto::grpc::file::FileInfo;
use std::collections::BTreeMap;
use std::sync::Arc;
use tonic::{Request, Response, Status};
use types::{GfsPath, Mode, OperationId, Principal};

/// Maximum size of a request. Its log entry has about the same size, which is far below the journal's limit.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Maximum items that are looked up in their stores concurrently.
const CONCURRENT_LOOKUPS: usize = 64;
/// The request yields to the thread's other connections after this many items.
const ITEMS_PER_YIELD: u32 = 64;

#[derive(Clone)]
pub struct Batches(pub FileSystem);

/// One item of a batch: the operation for the core, and the option that affects only its store lookup.
struct ParsedItem {
    op: BatchOp,
    unchecked: bool,
}

/// An operation whose path was looked up in its store, with the guard that keeps the result from expiring.
type PreparedItem = (BatchOp, ExpiryGuard);

#[tonic::async_trait]
impl batches_server::Batches for Batches {
    async fn apply(&self, request: Request<BatchRequest>) -> Result<Response<BatchResponse>, Status> {
        let principal = require_principal(&request)?;
        let request = request.into_inner();
        check_size(&request)?;
        let operation = request.operation.map(convert::operation_id::from_admin);
        let operation = operation.ok_or_else(|| {
            Error::Invalid(
                "the batch lacks an operation id; set one so that a retry applies each change only once".to_owned(),
            )
        })?;
        self.0.handle.shared.must_lead()?;
        self.0.handle.shared.check_feature(meta::Feature::BATCHES)?;
        let parsed_items = request.items.into_iter().zip(0..).map(|(item, number)| (number, parse_item(item, &self.0)));
        let results = Box::pin(self.apply_all(principal, operation, parsed_items.collect())).await?;
        // A lone item that may succeed later fails the request, which the client then retries like a single call.
        if let [Err(error)] = &results[..]
            && error.kind().is_transient()
        {
            return Err(error.clone().into());
        }
        let mut outcomes = Vec::with_capacity(results.len());
        for result in results {
            outcomes.push(outcome(result)?);
        }
        Ok(Response::new(BatchResponse { outcomes }))
    }
}

impl Batches {
    /// Applies the items and returns their outcomes in order. Fails as a whole only on an error of this master, after
    /// which the client should retry the whole batch.
    async fn apply_all(
        &self,
        principal: Arc<Principal>,
        operation: OperationId,
        parsed_items: Vec<(u32, Result<ParsedItem, Error>)>,
    ) -> Result<Vec<Result<Option<FileInfo>, Error>>, Error> {
        let prepare = |(number, parsed): (u32, Result<ParsedItem, Error>)| {
            let (this, principal) = (self.clone(), principal.clone());
            async move {
                let prepared = async {
                    if number.is_multiple_of(ITEMS_PER_YIELD) {
                        tokio::task::yield_now().await;
                    }
                    let parsed = parsed?;
                    let item = operation.of_item(number);
                    let guard = match this.prepare_item(&principal, item, &parsed).await {
                        Ok(guard) => guard,
                        Err(refusal) => {
                            // An earlier attempt took effect. Submit the item, so that the batch reports that attempt's
                            // outcome.
                            this.0.handle.refuse(&principal, Some(item), parsed.op.clone().into(), refusal).await?;
                            // The outcome could expire before the batch is applied, which does not check a whole tree.
                            if matches!(&parsed.op, BatchOp::Remove(op) | BatchOp::RemoveListed(op) if op.recursive) {
                                return Ok(None);
                            }
                            ExpiryGuard::none()
                        }
                    };
                    Ok(Some((parsed.op, guard)))
                };
                (number, prepared.await)
            }
        };
        let prepared = stream::iter(parsed_items).map(prepare);
        let prepared: Vec<(u32, Result<Option<PreparedItem>, Error>)> =
            prepared.buffered(CONCURRENT_LOOKUPS).collect().await;
        let (mut results, mut items, mut guards) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (number, prepared) in prepared {
            match prepared {
                Ok(None) => drop(results.insert(number, Ok(None))),
                Ok(Some((op, guard))) => {
                    items.push(BatchItem { number, op });
                    guards.push(guard);
                }
                Err(err) => drop(results.insert(number, Err(err))),
            }
        }
        let done = self.0.handle.submit_batch(&principal, operation, items.clone()).await?;
        drop(guards);
        let finish = |(item, done): (BatchItem, Result<Done, Error>)| {
            let (this, principal) = (self.clone(), principal.clone());
            async move {
                let number = item.number;
                if number.is_multiple_of(ITEMS_PER_YIELD) {
                    tokio::task::yield_now().await;
                }
                (number, this.finish_item(&principal, operation, item, done).await)
            }
        };
        let finished = stream::iter(items.into_iter().zip(done)).map(finish);
        results.extend(finished.buffered(CONCURRENT_LOOKUPS).collect::<Vec<_>>().await);
        results.into_values().map(|result| result.map_or_else(lift_master_error, |info| Ok(Ok(info)))).collect()
    }

    /// Loads the item's path, so that the change sees the state of the store.
    async fn prepare_item(
        &self,
        principal: &Principal,
        operation: OperationId,
        parsed: &ParsedItem,
    ) -> Result<ExpiryGuard, Error> {
        match &parsed.op {
            BatchOp::CreateFile(op) => {
                self.0.prepare_for(MutationKind::of_file(op), principal, Some(operation), &op.path).await
            }
            BatchOp::CreateDirectory(op) => {
                self.0.prepare_for(MutationKind::of_directory(op), principal, Some(operation), &op.path).await
            }
            BatchOp::Remove(op) | BatchOp::RemoveListed(op) => {
                self.0.prepare_remove(principal, Some(operation), op, parsed.unchecked).await
            }
            BatchOp::CompleteFile(_) => Ok(ExpiryGuard::none()),
        }
    }

    /// Returns the result of an item, which includes the status of a created file. Resubmits the item on its own if a
    /// parent directory was renamed meanwhile.
    async fn finish_item(
        &self,
        principal: &Principal,
        operation: OperationId,
        item: BatchItem,
        done: Result<Done, Error>,
    ) -> Result<Option<FileInfo>, Error> {
        let is_file = matches!(item.op, BatchOp::CreateFile(_));
        let path = item.op.path().clone();
        let done = match done {
            Err(Error::Moved) => {
                self.0.submit_new(principal, Some(operation.of_item(item.number)), &path, item.op.into()).await?
            }
            done => done?,
        };
        if let (Done::Inode(inode), true) = (done, is_file) {
            let status = self.0.status_of(principal, &path, inode).await?;
            return Ok(Some(file_info(self.0.shared(), &status)));
        }
        Ok(None)
    }
}

fn check_size(request: &BatchRequest) -> Result<(), Error> {
    let (items, bytes) = (request.items.len(), request.encoded_len());
    if items > MAX_BATCH_ITEMS || bytes > REQUEST_BYTES_MAX {
        let message = format!(
            "a batch of {items} items and {bytes} bytes is too large: the limits are {MAX_BATCH_ITEMS} items and \
             {REQUEST_BYTES_MAX} bytes; send several batches"
        );
        return Err(Error::Invalid(message));
    }
    Ok(())
}

fn parse_item(item: proto::admin::BatchItem, fs: &FileSystem) -> Result<ParsedItem, Error> {
    let path = GfsPath::parse(&item.path).map_err(|err| Error::Rejected(err.into()))?;
    let change =
        item.change.ok_or_else(|| Error::Invalid(format!("the batch item for {path} specifies no operation")))?;
    let mut unchecked = false;
    let op = match change {
        Change::CreateFile(create) => BatchOp::CreateFile(CreateFile {
            path,
            block_bytes: create.block_bytes,
            recursive: create.recursive,
            mode: mode(create.mode)?,
            write_type: convert::write_type::from_wire(Some(create.write_type))?,
        }),
        Change::CompleteFile(complete) => BatchOp::CompleteFile(CompleteFile {
            path,
            file: super::file_system::file_id(Some(complete.file))?,
            length: complete.length,
            checksum: super::file_system::checksum(complete.crc_type, i64::from(complete.crc_value))?,
            locations: Vec::new(),
            persist_after_ms: complete
                .persist_wait_ms
                .and_then(|wait| master_fs::persist_delay(wait, fs.handle.shared.config.persist_delay)),
            force_persisted: false,
        }),
        Change::CreateDirectory(create) => BatchOp::CreateDirectory(CreateDirectory {
            path,
            recursive: create.recursive,
            allow_exists: create.allow_exists,
            mode: mode(create.mode)?,
        }),
        Change::Remove(remove) => {
            unchecked = remove.unchecked;
            let op = Remove { path, recursive: remove.recursive, goosefs_only: remove.goosefs_only };
            fs.removal(op, remove.check_listed || !unchecked)
        }
    };
    Ok(ParsedItem { op, unchecked })
}

fn mode(bits: u32) -> Result<Mode, Error> {
    Ok(convert::mode::from_number(i64::from(bits))?)
}

/// Moves an error of this master to the outer result, where it fails the whole batch. Other errors fail only their
/// item.
fn lift_master_error<T>(err: Error) -> Result<Result<T, Error>, Error> {
    if err.is_master_failure() { Err(err) } else { Ok(Err(err)) }
}

fn outcome(result: Result<Option<FileInfo>, Error>) -> Result<BatchOutcome, Status> {
    Ok(match result {
        Ok(file) => BatchOutcome { file, ..BatchOutcome::default() },
        Err(err) => {
            let failure = super::responses::describe(err);
            BatchOutcome { code: failure.code, reason: failure.reason, message: failure.message, file: None }
        }
    })
}
