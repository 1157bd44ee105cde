//! The in-memory store behind a network that the scheduler controls.

use crate::world::Shared;
use async_trait::async_trait;
use bytes::Bytes;
use sharedlog::{Error, Folder, Objects};
use std::task::Poll;

pub struct SimulatedStore {
    pub folder: Folder,
    pub world: Shared,
}

/// Returns to the scheduler once.
pub async fn pause() {
    let mut has_paused = false;
    std::future::poll_fn(|context| {
        context.waker().wake_by_ref();
        if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl SimulatedStore {
    /// Simulates the transfer of a request or a response, and may lose it.
    async fn transmit(&self) -> Result<(), Error> {
        pause().await;
        let mut world = self.world.lock();
        if world.has_faults && world.rng.one_in(1000) {
            return Err(Error::Timeout { uri: self.uri().to_owned(), seconds: 0 });
        }
        Ok(())
    }

    async fn call<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        self.transmit().await?;
        let response = request.await;
        self.transmit().await?;
        response
    }
}

fn first_index(name: &str) -> Option<u64> {
    name.strip_prefix("log/")?.parse().ok()
}

#[async_trait]
impl Objects for SimulatedStore {
    fn uri(&self) -> &str {
        self.folder.uri()
    }

    async fn create(&self, name: &str, content: Bytes) -> Result<bool, Error> {
        {
            let mut world = self.world.lock();
            if world.has_faults && world.rng.one_in(50) {
                world.late.push((name.to_owned(), content));
                return Err(Error::Timeout { uri: self.uri().to_owned(), seconds: 0 });
            }
        }
        let create = async {
            let is_created = self.folder.create(name, content).await?;
            let mut world = self.world.lock();
            if is_created && first_index(name).is_some_and(|first| first <= world.deleted) {
                world.recreated += 1;
            }
            Ok(is_created)
        };
        self.call(create).await
    }

    async fn length(&self, name: &str) -> Result<Option<u64>, Error> {
        self.call(self.folder.length(name)).await
    }

    async fn read(&self, name: &str, length: u64) -> Result<Bytes, Error> {
        self.call(self.folder.read(name, length)).await
    }

    async fn list_after(&self, after: &str, limit: usize) -> Result<Vec<(String, u64)>, Error> {
        self.call(self.folder.list_after(after, limit)).await
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        self.call(self.folder.delete(name)).await?;
        let mut world = self.world.lock();
        world.deleted = world.deleted.max(first_index(name).unwrap_or(0));
        Ok(())
    }
}
