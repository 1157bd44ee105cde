//! Builds the rows of the table. Each row sends one request as a user that owns nothing and has no cluster key.

use crate::group::support::{Group, TIMEOUT};
use futures::future::{FutureExt, LocalBoxFuture};
use prost::Message;
use proto::Unary;
use rpc::{AuthType, BlockConnection, Connection, Identity, Login, NativeConnection};
use std::fmt::Debug;
use tokio::time::Instant;
use tonic::{Code, Request, Status};

/// The addresses of the leader and the worker.
#[derive(Clone)]
pub struct Ports {
    pub master: String,
    internal: String,
    pub journal: String,
    pub worker: String,
    to_master: Login,
    to_worker: Login,
}

impl Ports {
    pub fn of(group: &Group) -> Ports {
        let leader = group.leader();
        Ports {
            master: group.rpc_addrs()[leader].to_string(),
            internal: group.internal_addr(leader).to_string(),
            journal: group.journal_address(leader),
            worker: group.worker_addr(0).to_string(),
            to_master: stranger().into(),
            to_worker: stranger().into(),
        }
    }

    /// Makes the calls with these logins for masters and for workers.
    pub fn with_logins(&self, (to_master, to_worker): (Login, Login)) -> Ports {
        Ports { to_master, to_worker, ..self.clone() }
    }

    fn serving(&self, rpc: &str) -> (&str, Login) {
        let mut without_handshake = self.to_master.clone();
        without_handshake.identity.auth = AuthType::NoSasl;
        match rpc.rsplit(['.', '/']).nth(1) {
            Some("WorkerMaster") => (&self.internal, without_handshake),
            Some("Peers") => (&self.journal, without_handshake),
            Some("BlockWorker" | "WorkerAdmin") => (&self.worker, self.to_worker.clone()),
            _ => (&self.master, self.to_master.clone()),
        }
    }

    async fn grpc(&self, rpc: &str) -> Result<Connection, Status> {
        let (address, login) = self.serving(rpc);
        Connection::open(address, login, deadline()).await.map_err(refusal)
    }
}

fn refusal(error: rpc::Error) -> Status {
    rpc::status(error.kind(), types::sentence(&error))
}

type Call = Box<dyn FnOnce(Ports) -> LocalBoxFuture<'static, Result<(), Status>>>;

pub struct Row {
    /// The RPC's path, or `None` for a block transfer over the native protocol.
    pub rpc: Option<String>,
    pub label: String,
    pub expected: Code,
    pub call: Call,
}

#[derive(Default)]
pub struct Table(pub Vec<Row>);

impl Table {
    /// Adds a gRPC call with one request message, which suits unary and streaming methods alike.
    pub fn grpc(&mut self, expected: Code, service: &str, method: &str, request: impl Message + Debug + 'static) {
        let rpc = format!("{service}/{method}");
        self.add(Some(rpc.clone()), format!("gRPC {method} {request:?}"), expected, async move |ports| {
            let connection = ports.grpc(&rpc).await?;
            let mut client = tonic::client::Grpc::new(connection.service());
            client.ready().await.expect("ready");
            let codec = tonic_prost::ProstCodec::<_, ()>::default();
            let response = client.server_streaming(Request::new(request), rpc.parse().expect("a path"), codec).await?;
            let mut messages = response.into_inner();
            while messages.message().await?.is_some() {}
            Ok(())
        });
    }

    /// Adds a gRPC call with an empty request for each of the space-separated `methods`.
    pub fn empty(&mut self, expected: Code, service: &str, methods: &str) {
        methods.split_whitespace().for_each(|method| self.grpc(expected, service, method, ()));
    }

    pub fn denied(&mut self, request: impl Unary + Debug) {
        self.unary(Code::PermissionDenied, request, |_| Ok(()));
    }

    /// Adds a call over each protocol. `unpack` extracts a refusal from a response that has a result per item.
    pub fn unary<M: Unary + Debug>(&mut self, expected: Code, request: M, unpack: fn(M::Answer) -> Result<(), Status>) {
        let copy = request.clone();
        self.add(Some(M::PATH.to_owned()), format!("gRPC {request:?}"), expected, async move |ports| {
            unpack(ports.grpc(M::PATH).await?.call(copy, rpc::MAX_RESPONSE_BYTES).await?)
        });
        self.add(Some(M::PATH.to_owned()), format!("native {request:?}"), expected, async move |ports| {
            let (address, login) = ports.serving(M::PATH);
            let connection = NativeConnection::open(address, login, deadline()).await.map_err(refusal)?;
            unpack(connection.expect("supported").call(&request, deadline()).await?)
        });
    }

    /// Adds a block transfer over the native protocol that must be denied.
    pub fn transfer(
        &mut self,
        label: String,
        call: impl AsyncFnOnce(BlockConnection, Login) -> Result<(), Status> + 'static,
    ) {
        self.add(None, label, Code::PermissionDenied, async move |ports| {
            let connection = BlockConnection::open(&ports.worker, &ports.to_worker, deadline()).await;
            call(connection.map_err(refusal)?.expect("supported"), ports.to_worker).await
        });
    }

    fn add(
        &mut self,
        rpc: Option<String>,
        label: String,
        expected: Code,
        call: impl AsyncFnOnce(Ports) -> Result<(), Status> + 'static,
    ) {
        self.0.push(Row {
            rpc,
            label,
            expected,
            call: Box::new(|ports| async move { call(ports).await }.boxed_local()),
        });
    }
}

pub fn stranger() -> Identity {
    Identity { user: "stranger".to_owned(), auth: AuthType::Simple, acting_as: None }
}

pub fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}
