//! Opens an authenticated session with a master.
//!
//! Each side proves that it holds the cluster key by responding to the other's challenge. The key is never sent.
//! With TLS, the certificates have authenticated both sides already, and the worker needs no key.

use super::MasterLink;
use super::dial::MasterChannel;
use crate::block_store::Identity;
use crate::error::WorkerError;
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use proto::internal as wire;
use proto::internal::worker_master_client::WorkerMasterClient;
use rpc::{SessionKey, Side, Transcript, WorkerToken};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::metadata::{Binary, MetadataValue};
use tonic::{Request, Status};
use types::{ClusterId, ErrorKind, Incarnation};

/// The version of `goosefs.internal.v1` that this release speaks.
const VERSION: u32 = 1;
const SESSION_HEADER: &str = "goosefs-session-bin";

pub(super) type Client = WorkerMasterClient<MasterChannel>;

pub(super) struct Session {
    pub(super) client: Client,
    header: MetadataValue<Binary>,
    /// Decrypts the secrets that the master sends in this session.
    pub(super) key: SessionKey,
    /// The master's slot in the roster.
    pub(super) slot: usize,
    /// Cancelled once another master is known to lead, so that calls do not wait for this one.
    pub(super) deposed: CancellationToken,
}

impl Session {
    /// Wraps a message in a request that carries the session's header.
    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert_bin(SESSION_HEADER, self.header.clone());
        request
    }
}

impl MasterLink {
    /// Returns the first session to be established. A rejection counts only if no master accepts the worker,
    /// because another cluster may have taken over the address of a former member.
    ///
    /// Handshakes overlap, so that a silent master cannot use up the deadline. They start in order from `first`,
    /// because standbys accept them too: if all started at once, the nearest standby would win every time.
    pub(super) async fn connect(
        &self,
        first: usize,
        hedge_delay: Duration,
        deadline: Instant,
    ) -> Result<Session, WorkerError> {
        let mut candidates = VecDeque::from(self.candidates(first));
        let mut handshakes = FuturesUnordered::new();
        let (mut failures, mut rejection) = (Vec::new(), None);
        loop {
            handshakes.extend(candidates.pop_front().map(|(slot, address)| async move {
                let outcome = timeout_at(deadline, self.handshake(slot, &address)).await;
                if !matches!(outcome, Ok(Ok(_))) {
                    self.record_unreachable(slot);
                }
                (address, outcome)
            }));
            let finished = tokio::select! {
                biased;
                finished = handshakes.next() => finished,
                () = tokio::time::sleep(hedge_delay), if !candidates.is_empty() => continue,
            };
            match finished {
                Some((_, Ok(Ok(session)))) => return Ok(session),
                Some((_, Ok(Err(error)))) if error.kind() != ErrorKind::Unavailable => rejection = Some(error),
                Some((_, Ok(Err(error)))) => failures.push(error.sentence()),
                Some((address, Err(_))) => failures.push(format!("{address} timed out")),
                None => break,
            }
        }
        let words = if failures.is_empty() { "no master address is known".to_owned() } else { failures.join("; ") };
        Err(rejection.unwrap_or(WorkerError::NoMaster { verb: "connect to a master", words }))
    }

    /// Returns whether a master of this worker's cluster responds at `address`.
    pub(super) async fn responds(&self, address: &str) -> bool {
        let Ok(channel) = self.dial.dial(address).await else { return false };
        WorkerMasterClient::new(channel).hello(hello(&self.identity(), &Transcript::challenge())).await.is_ok()
    }

    async fn handshake(&self, slot: usize, address: &str) -> Result<Session, WorkerError> {
        let verb = "connect to the master";
        let to_error = |status: Status| {
            let kind = rpc::kind_of(&status);
            WorkerError::Master {
                verb,
                kind,
                reason: rpc::reason_of(&status),
                words: format!("{address} responded: {}", status.message()),
            }
        };
        let (by_certificate, certified) = (self.dial.uses_certificates(), WorkerToken::certified());
        let token = if by_certificate { &certified } else { &self.token };
        let mut client = WorkerMasterClient::new(self.dial.dial(address).await?);
        let identity = self.identity();
        let challenge = Transcript::challenge();
        let request = wire::HelloRequest { by_certificate, ..hello(&identity, &challenge) };
        let response = client.hello(request).await.map_err(to_error)?.into_inner();
        if response.version != VERSION {
            return Err(WorkerError::Refused(format!(
                "master {address} (release {}) speaks version {} of the internal protocol, this worker version {VERSION}; \
                 upgrade the older one",
                response.release, response.version
            )));
        }
        let refused = |error: rpc::Error| {
            WorkerError::Refused(format!("master {address}: {error} (see goosefs.security.secret.key.file)"))
        };
        let transcript = Transcript {
            versions: (VERSION, response.version),
            cluster: response.cluster.to_vec(),
            incarnation: response.incarnation,
            worker: challenge,
            master: Transcript::read_challenge(&response.challenge).map_err(refused)?,
        };
        token.verify(Side::Master, &transcript, &response.proof).map_err(refused)?;
        let cluster = parse_cluster_id(&response.cluster)?;
        check_same_cluster(address, &identity, cluster, Incarnation(response.incarnation))?;
        let proof = Bytes::copy_from_slice(&token.prove(Side::Worker, &transcript));
        let prove = wire::ProveRequest { session: response.session.clone(), proof };
        let proven = client.prove(prove).await.map_err(|status| match rpc::kind_of(&status) {
            // The master's proof showed that the keys match, so it must have restarted and lost the challenge.
            ErrorKind::Unauthenticated => to_error(Status::unavailable(status.message())),
            _ => to_error(status),
        })?;
        if proven.into_inner().masters.is_some_and(|list| !self.may_use(slot, &list)) {
            return Err(to_error(Status::unavailable("this worker already reaches that master at another address")));
        }
        let key = token.session(&transcript);
        let header = MetadataValue::from_bytes(&response.session);
        Ok(Session { client, header, key, slot, deposed: CancellationToken::new() })
    }
}

fn hello(identity: &Identity, challenge: &[u8]) -> wire::HelloRequest {
    wire::HelloRequest {
        version: VERSION,
        release: env!("CARGO_PKG_VERSION").to_owned(),
        cluster: identity.cluster.map(|cluster| Bytes::copy_from_slice(&cluster.0.to_be_bytes())).unwrap_or_default(),
        challenge: Bytes::copy_from_slice(challenge),
        by_certificate: false,
    }
}

/// Checks that the worker's blocks belong to this master's cluster, and that the master's incarnation has not been
/// superseded. A newer incarnation is accepted, because its master knows which blocks may come from the old one.
fn check_same_cluster(
    address: &str,
    identity: &Identity,
    cluster: ClusterId,
    incarnation: Incarnation,
) -> Result<(), WorkerError> {
    let Some(own_cluster) = identity.cluster else { return Ok(()) };
    if own_cluster != cluster {
        return Err(WorkerError::Refused(format!(
            "master {address} leads {cluster}, but this worker's directories belong to {own_cluster}; correct the master's \
             address, or give the worker empty directories"
        )));
    }
    if identity.incarnation > incarnation {
        return Err(WorkerError::Refused(format!(
            "master {address} belongs to {incarnation}, which was superseded by {}; stop that master and see docs/operate/losing-a-master.md",
            identity.incarnation
        )));
    }
    if identity.incarnation < incarnation {
        tracing::warn!(%address, "the cluster is now {incarnation} after a restore or quorum recovery; this worker belonged to {}", identity.incarnation);
    }
    Ok(())
}

pub(super) fn parse_cluster_id(bytes: &[u8]) -> Result<ClusterId, WorkerError> {
    let bytes = <[u8; 16]>::try_from(bytes).map_err(|_| {
        WorkerError::Refused(format!("the master sent a cluster id of {} bytes, expected 16", bytes.len()))
    })?;
    Ok(ClusterId(u128::from_be_bytes(bytes)))
}
