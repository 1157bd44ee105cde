//! Tests of the gRPC client: its handshake, its pool, and retries across a server restart.

use crate::common::{Setup, TIMEOUT, start};
use proto::grpc::file::GetStatusPRequest;
use proto::grpc::file::file_system_master_client_service_client::FileSystemMasterClientServiceClient;
use rpc::{AuthType, Connection, Error, Identity, Pool, RetryPolicy, SystemEntropy, retry};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use types::{ErrorKind, OperationId};

fn ann() -> Identity {
    Identity { user: "ann".to_owned(), auth: AuthType::Simple, acting_as: None }
}

fn deadline_from_now() -> Instant {
    Instant::now() + TIMEOUT
}

async fn owner(connection: &Connection) -> Result<String, Error> {
    let mut client = FileSystemMasterClientServiceClient::new(connection.service());
    let response = client.get_status(GetStatusPRequest { path: Some("/".into()), ..Default::default() }).await?;
    Ok(response.into_inner().file_info.and_then(|info| info.owner).unwrap_or_default())
}

#[tokio::test]
async fn connections_are_reused_round_robin() {
    let server = start(Setup::default());
    let pool = Pool::new(ann(), 2);
    let first = pool.get(&server.address(), deadline_from_now()).await.expect("connects");
    let second = pool.get(&server.address(), deadline_from_now()).await.expect("connects");
    let third = pool.get(&server.address(), deadline_from_now()).await.expect("connects");
    assert!(Arc::ptr_eq(&first, &third) && !Arc::ptr_eq(&first, &second));
    assert_eq!(owner(&first).await.expect("the call succeeds"), "ann");
    assert_eq!(server.channels.open_count(), 2);
    pool.observe(&first, ErrorKind::NotFound);
    assert!(Arc::ptr_eq(
        &pool.get(&server.address(), deadline_from_now()).await.expect("the connection is still pooled"),
        &second
    ));
    pool.observe(&first, ErrorKind::Unauthenticated);
    let fresh = pool.get(&server.address(), deadline_from_now()).await.expect("connects");
    assert!(!Arc::ptr_eq(&fresh, &first));
    drop((pool, first, second, third, fresh));
    testkit::eventually_async(TIMEOUT, || async { server.channels.open_count() == 0 }).await;
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn client_reauthenticates_after_a_server_restart() {
    let server = start(Setup::default());
    let (address, pool) = (server.address(), Pool::new(ann(), 1));
    let call = async |address: &str| {
        retry(RetryPolicy::default(), OperationId(1), deadline_from_now(), &SystemEntropy, async |_| {
            let connection = pool.get(address, deadline_from_now()).await?;
            let result = owner(&connection).await;
            if let Err(error) = &result {
                pool.observe(&connection, error.kind());
            }
            result
        })
        .await
    };
    assert_eq!(call(&address).await.expect("the call succeeds"), "ann");
    server.running.stop(Duration::ZERO).await;
    let restarted = start(Setup { address: address.clone(), ..Setup::default() });
    assert_eq!(call(&address).await.expect("the call succeeds after the restart"), "ann");
    assert_eq!(restarted.channels.open_count(), 1, "the client did a new handshake");
    restarted.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn connection_errors_name_their_cause() {
    let deadline = Instant::now() + TIMEOUT;
    let unreachable = Connection::open("127.0.0.1:1", &ann(), deadline).await.expect_err("no server is listening");
    assert_eq!(unreachable.kind(), ErrorKind::Unavailable);
    assert!(unreachable.to_string().contains("cannot connect to 127.0.0.1:1; check the address"), "{unreachable}");
    let bad = Connection::open("not an address", &ann(), deadline).await.expect_err("the address is invalid");
    assert_eq!(bad.kind(), ErrorKind::Invalid, "{bad}");
    let server = start(Setup::default());
    let nameless = Identity { user: String::new(), auth: AuthType::Simple, acting_as: None };
    let error = Connection::open(&server.address(), &nameless, deadline).await.expect_err("no name");
    assert!(error.to_string().contains("the user name is empty"), "{error}");
    server.running.stop(Duration::ZERO).await;
    // A port that accepts connections but never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("bind a free port");
    let address = silent.local_addr().expect("the listener has an address").to_string();
    let timed_out = Connection::open(&address, &ann(), Instant::now() + Duration::from_millis(100)).await;
    assert_eq!(timed_out.expect_err("silent").kind(), ErrorKind::Timeout);
}
