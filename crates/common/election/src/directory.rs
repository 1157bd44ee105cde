//! Looks up the masters for a client, without keeping a ZooKeeper session open.

use crate::session::Session;
use crate::{Error, Member, ZooKeeper};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// Limits the rate of lookups while a client searches for the leader.
const MAX_AGE: Duration = Duration::from_secs(1);
/// How long a lookup may delay a client that already knows some masters.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// A cached list of masters.
pub struct Directory {
    config: ZooKeeper,
    cached: Mutex<Option<(Instant, Vec<Member>)>>,
}

impl Directory {
    pub fn new(config: ZooKeeper) -> Directory {
        Directory { config, cached: Mutex::default() }
    }

    pub fn config(&self) -> &ZooKeeper {
        &self.config
    }

    /// Returns the masters, the elected one first. Returns the last list while ZooKeeper is down. Cancel-safe.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        let mut cached = self.cached.lock().await;
        let members = match &*cached {
            Some((fetched_at, members)) if fetched_at.elapsed() < MAX_AGE => return Ok(members.clone()),
            Some((_, members)) if !members.is_empty() => match timeout(REFRESH_TIMEOUT, self.look_up()).await {
                Ok(Ok(fresh)) if !fresh.is_empty() => fresh,
                Ok(_) | Err(_) => members.clone(),
            },
            Some(_) | None => self.look_up().await?,
        };
        *cached = Some((Instant::now(), members.clone()));
        Ok(members)
    }

    async fn look_up(&self) -> Result<Vec<Member>, Error> {
        let session = Session::open(&self.config).await?;
        Ok(session.nodes().await?.into_iter().map(|node| node.member).collect())
    }
}
