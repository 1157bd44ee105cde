//! Runs a client's logins, which may block on the KDC, one at a time and off the async threads.
//!
//! A login outlives the connection attempt that started it, so the next attempt finds its ticket cached. It has a
//! thread of its own, because a runtime would wait for a silent KDC before shutting down.

use crate::Error;
use rpc::security::{ChannelBinding, LoginProof, Prover};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::sync::{Mutex, oneshot};
use tokio::time::timeout;
use tonic::Status;

/// Long enough for the library to pass over several dead KDCs.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(20);
/// Shorter than the time that a master allows for a login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(8);
/// Shorter than a probe of the leader search, whose own timeout would blame the master.
const QUEUE_TIMEOUT: Duration = Duration::from_millis(800);

type Login = dyn FnMut(&str, ChannelBinding) -> Result<LoginProof, Error> + Send;

/// A [`Prover`] over a blocking function. Cheap to clone.
#[derive(Clone)]
pub struct BlockingProver(Arc<Mutex<Login>>);

impl BlockingProver {
    /// Wraps `login`, which takes the host of a master.
    pub fn new(login: impl FnMut(&str, ChannelBinding) -> Result<LoginProof, Error> + Send + 'static) -> Self {
        BlockingProver(Arc::new(Mutex::new(login)))
    }

    /// Obtains the tickets for `masters` in advance, because a first leader search is too short for a slow KDC. Blocks.
    ///
    /// Fails only if the KDC is unreachable and no ticket is cached. Other errors recur when the client connects.
    pub fn prepare(&self, masters: Vec<(String, u16)>) -> Result<(), Error> {
        let Ok(mut login) = self.0.clone().try_lock_owned() else { return Ok(()) };
        let (sender, receiver) = mpsc::sync_channel(1);
        spawn(move || {
            let mut has_ticket = false;
            let outage = masters.iter().find_map(|(host, _)| {
                let result = login(host, ChannelBinding::default());
                has_ticket |= result.is_ok();
                result.err().filter(|error| error.kind().is_transient())
            });
            // Unlock first, or the caller's next login could find the lock held and blame the KDC.
            drop(login);
            let _ = sender.send(outage.filter(|_| !has_ticket).map_or(Ok(()), Err));
        })?;
        receiver.recv_timeout(PREPARE_TIMEOUT).map_err(|_| silent_kdc())?
    }
}

#[tonic::async_trait]
impl Prover for BlockingProver {
    async fn prove(&self, address: &str, binding: ChannelBinding) -> Result<LoginProof, Status> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']).to_owned();
        let mut login = timeout(QUEUE_TIMEOUT, self.0.clone().lock_owned()).await.map_err(|_| silent_kdc())?;
        let (sender, receiver) = oneshot::channel();
        spawn(move || drop(sender.send(login(&host, binding))))?;
        let finished = timeout(LOGIN_TIMEOUT, receiver).await.map_err(|_| silent_kdc())?;
        Ok(finished.map_err(|_| Status::internal("the Kerberos login panicked"))??)
    }
}

fn spawn(work: impl FnOnce() + Send + 'static) -> Result<(), Error> {
    let thread = std::thread::Builder::new().name("kerberos-login".to_owned()).spawn(work);
    thread.map(drop).map_err(|error| Error::Other(format!("cannot start a thread for the Kerberos login: {error}")))
}

fn silent_kdc() -> Error {
    Error::KdcUnreachable("it does not respond".to_owned())
}
