//! An open HDFS file that releases its DataNode pipeline when it is dropped.
//!
//! The client library's writer keeps its pipeline alive with heartbeats if it is dropped or one of its calls is
//! cancelled, which holds a thread and a connection on every DataNode. Each call therefore runs as a task of its own,
//! and an abandoned writer is closed in the background.

use super::fail::failure_of;
use crate::error::Failure;
use crate::layered::timed_out;
use bytes::Bytes;
use hdfs_native::file::FileWriter;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Timeout for a call to a hung NameNode. It exceeds the library's timeouts for DataNodes.
const CALL_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct OpenFile {
    /// `None` during a call. A writer that fails has lost its pipeline, and is dropped without being closed.
    writer: Option<Box<FileWriter>>,
    runtime: Handle,
}

impl OpenFile {
    pub fn new(writer: FileWriter, runtime: Handle) -> OpenFile {
        OpenFile { writer: Some(Box::new(writer)), runtime }
    }

    /// Queues bytes for the DataNodes. A later call may report that they were lost.
    pub async fn write(mut self, bytes: Bytes) -> Result<OpenFile, Failure> {
        let (mut writer, runtime) = (self.take_writer(), self.runtime.clone());
        let call = async move {
            Box::pin(writer.write_bytes(bytes)).await?;
            self.writer = Some(writer);
            Ok(self)
        };
        join(spawn(&runtime, call)).await
    }

    pub async fn close(mut self) -> Result<(), Failure> {
        join(self.start_close()).await
    }

    fn start_close(&mut self) -> JoinHandle<Result<(), Failure>> {
        let mut writer = self.take_writer();
        spawn(&self.runtime, async move { Box::pin(writer.close()).await })
    }

    fn take_writer(&mut self) -> Box<FileWriter> {
        self.writer.take().expect("each call consumes the file")
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        if self.writer.is_some() {
            self.start_close();
        }
    }
}

fn spawn<T: Send + 'static>(
    runtime: &Handle,
    call: impl Future<Output = hdfs_native::Result<T>> + Send + 'static,
) -> JoinHandle<Result<T, Failure>> {
    runtime.spawn(async { timeout(CALL_TIMEOUT, call).await.map_err(|_| timed_out(CALL_TIMEOUT))?.map_err(failure_of) })
}

/// Treats a panic as a broken pipeline: the library can panic when several DataNodes fail at once.
async fn join<T>(task: JoinHandle<Result<T, Failure>>) -> Result<T, Failure> {
    task.await.unwrap_or_else(|error| Err(Failure::Unreachable { words: format!("the HDFS client failed: {error}") }))
}
