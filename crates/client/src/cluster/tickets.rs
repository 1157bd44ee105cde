//! Fetches and caches the short-lived ticket with which a client connects to workers.

use crate::cluster::master::Master;
use bytes::Bytes;
use proto::admin::GetTicketRequest;
use rpc::Login;
use rpc::security::{ChannelBinding, Dialer, LoginProof, Prover};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tonic::Status;
use types::Entropy;

/// How long a connection waits for a new ticket while the old one is still valid.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

struct Tickets {
    master: Arc<Master>,
    /// Locked during a fetch, so that concurrent connections share it.
    current: Mutex<Option<Ticket>>,
    presented: parking_lot::Mutex<Presented>,
}

/// The tickets with which the current generation of connections was opened. It ends when one of them is due for a
/// refresh, so that a busy client always has a ticket that outlasts a failover.
#[derive(Default)]
struct Presented {
    generation: u64,
    first_refresh: Option<Instant>,
}

struct Ticket {
    sealed: Bytes,
    /// The generation of the security settings, which changes with the credential.
    generation: u64,
    refresh_at: Instant,
    expires_at: Instant,
}

/// Returns the login for workers that corresponds to the login of `master`.
pub(crate) fn worker_login(master: &Arc<Master>) -> Login {
    let tickets =
        Arc::new(Tickets { master: master.clone(), current: Mutex::default(), presented: Default::default() });
    master.login().clone().through(Dialer::to_workers(master.login().security(), Some(tickets)))
}

/// Returns a login that gives up after the TLS handshake. It shows whether a worker responds, and needs no master.
pub(crate) fn probe_login(login: &Login) -> Login {
    login.clone().through(Dialer::to_workers(login.security(), Some(Arc::new(NoTicket))))
}

/// Returns between a quarter and a half of a ticket's lifetime. The processes of a job start together, and would otherwise
/// all replace their connections at the same moment.
fn refresh_delay(lifetime: Duration, random: u64) -> Duration {
    const STEPS: u32 = 1 << 16;
    let step = u32::try_from(random % u64::from(STEPS)).expect("the remainder is below STEPS");
    lifetime / 2 - lifetime / 4 / STEPS * step
}

struct NoTicket;

#[tonic::async_trait]
impl Prover for NoTicket {
    async fn prove(&self, _: &str, _: ChannelBinding) -> Result<LoginProof, Status> {
        Err(Status::cancelled("a probe does not log in"))
    }
}

impl Tickets {
    async fn fetch(&self, generation: u64) -> Result<Ticket, Status> {
        let requested = Instant::now();
        let response = self.master.call("obtain", "a ticket for workers", GetTicketRequest {}).await;
        let response = response.map_err(|error| rpc::status(error.kind(), error.to_string()))?;
        self.master.login().security().set_revoked_serials(response.revoked_serials);
        let valid = Duration::from_millis(response.valid_ms);
        Ok(Ticket {
            sealed: response.ticket,
            generation,
            refresh_at: requested + refresh_delay(valid, rpc::SystemEntropy.next_u64()),
            expires_at: requested + valid,
        })
    }
}

#[tonic::async_trait]
impl Prover for Tickets {
    async fn prove(&self, _: &str, _: ChannelBinding) -> Result<LoginProof, Status> {
        let mut current = self.current.lock().await;
        let (now, generation) = (Instant::now(), self.master.login().security().generation());
        let ticket = match &mut *current {
            Some(ticket) if ticket.generation == generation && now + REFRESH_TIMEOUT < ticket.expires_at => ticket,
            outdated => outdated.insert(self.fetch(generation).await?),
        };
        if ticket.refresh_at < now {
            match timeout(REFRESH_TIMEOUT, self.fetch(generation)).await {
                Ok(Ok(fresh)) => *ticket = fresh,
                Ok(Err(_)) | Err(_) => ticket.refresh_at = now + (ticket.expires_at - now) / 2,
            }
        }
        let mut presented = self.presented.lock();
        presented.first_refresh = presented.first_refresh.into_iter().chain([ticket.refresh_at]).min();
        Ok(LoginProof::Ticket(ticket.sealed.clone()))
    }

    fn generation(&self) -> u64 {
        let mut presented = self.presented.lock();
        if presented.first_refresh.take_if(|due| *due <= Instant::now()).is_some() {
            presented.generation += 1;
        }
        presented.generation
    }

    fn refused(&self) {
        // A locked ticket is being replaced, or its user will be refused too.
        if let Ok(mut current) = self.current.try_lock() {
            *current = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_start_together_renew_at_different_times() {
        let mut renewals_per_second = [0; 600];
        for client in 0..15_000_u64 {
            let delay = refresh_delay(Duration::from_secs(600), client.wrapping_mul(0x9E37_79B9_7F4A_7C15));
            renewals_per_second[usize::try_from(delay.as_secs()).expect("a few minutes")] += 1;
        }
        assert_eq!(renewals_per_second[150..=300].iter().sum::<u32>(), 15_000);
        assert!(renewals_per_second.iter().all(|count| *count < 200));
    }
}
