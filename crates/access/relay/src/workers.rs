//! Gives each worker a loopback address, and forwards the calls that arrive there.
//!
//! The addresses differ in the host, because official clients keep at most one replica per host. They are saved before
//! a client learns them, so that its worker list stays valid when the relay restarts.

mod connections;
mod streams;
mod table;

use crate::error::{Error, relay_status};
use crate::server::listen;
use connections::{Connections, Lease};
use parking_lot::Mutex;
use proto::grpc::WorkerNetAddress;
use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
pub(crate) use streams::forward;
use table::Table;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tonic::Status;
use types::ErrorKind;

/// A worker's id and address in a response.
pub(crate) type Mention<'a> = (i64, &'a mut WorkerNetAddress);

pub(crate) struct Workers {
    port: u16,
    file: PathBuf,
    state: Mutex<State>,
    listeners: mpsc::Sender<TcpListener>,
    connections: Connections,
}

struct State {
    table: Table,
    /// The number of the table's hosts that have a listener.
    bound_count: usize,
}

impl Workers {
    /// Loads the table from `file`. The receiver yields a listener for each known or future worker.
    pub fn open(file: PathBuf, port: u16, login: rpc::Login) -> Result<(Workers, mpsc::Receiver<TcpListener>), Error> {
        let table = match std::fs::read(&file) {
            Ok(bytes) => Table::decode(&bytes).ok_or_else(|| Error::DamagedTable(file.clone()))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Table::default(),
            Err(error) => return Err(Error::file("read", &file)(error)),
        };
        let (listeners, receiver) = mpsc::channel(table::WORKERS_MAX);
        let state = Mutex::new(State { table, bound_count: 0 });
        let workers = Workers { port, file, state, listeners, connections: Connections::new(login) };
        workers.bind_new_hosts(&mut workers.state.lock())?;
        Ok((workers, receiver))
    }

    /// Replaces each address with the worker's loopback address. Blocks for a disk write if a worker is new or has moved.
    pub fn redirect(&self, mentions: Vec<Mention<'_>>) -> Result<(), Error> {
        let mut state = self.state.lock();
        let port = Some(i32::from(self.port));
        for (id, address) in mentions {
            let host = Some(state.table.assign(id, authority(address)).to_string());
            *address = WorkerNetAddress { host, rpc_port: port, data_port: port, ..WorkerNetAddress::default() };
        }
        if state.table.is_dirty {
            self.bind_new_hosts(&mut state)?;
            durable::write(&self.file, &[&state.table.encode()]).map_err(Error::file("write", &self.file))?;
            state.table.is_dirty = false;
        }
        Ok(())
    }

    /// Returns a connection to the worker for which `host` stands.
    pub async fn connect(&self, host: Ipv4Addr) -> Result<Lease, Status> {
        self.connections.lease(&self.address_of(host)?).await
    }

    /// Checks that the worker is reachable by opening a new connection, which the next call then uses.
    pub async fn probe(&self, host: Ipv4Addr) -> Result<(), Status> {
        self.connections.renew(&self.address_of(host)?).await
    }

    fn address_of(&self, host: Ipv4Addr) -> Result<String, Status> {
        let address = self.state.lock().table.address_of(host).map(str::to_owned);
        address.ok_or_else(|| relay_status(ErrorKind::Unimplemented, format!("{host} does not stand for a worker")))
    }

    fn bind_new_hosts(&self, state: &mut State) -> Result<(), Error> {
        for host in state.table.hosts().skip(state.bound_count) {
            // The channel has space for every worker, so this fails only while the relay stops.
            let _ = self.listeners.try_send(listen(host, self.port)?);
            state.bound_count += 1;
        }
        Ok(())
    }
}

fn authority(address: &WorkerNetAddress) -> String {
    let (host, port) = (address.host(), address.rpc_port());
    if host.parse::<std::net::Ipv6Addr>().is_ok() { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
