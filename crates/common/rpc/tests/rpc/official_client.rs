//! The official client connects and keeps its identity across a server restart.

use crate::common::{Setup, TIMEOUT, start};
use goosefs_sdk::FileSystemContext;
use goosefs_sdk::auth::AuthType as SdkAuth;
use goosefs_sdk::config::GoosefsConfig;
use rpc::AuthType;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

fn config(addresses: Vec<String>, auth: SdkAuth) -> GoosefsConfig {
    GoosefsConfig::from_addresses(addresses).with_auth_type(auth).with_auth_username("testuser")
}

async fn owner(context: &Arc<FileSystemContext>) -> Result<String, goosefs_sdk::error::Error> {
    let info = context.acquire_master().get_status("/x").await?;
    Ok(info.owner.unwrap_or_default())
}

/// Returns the user as which the worker list was requested. The stub reports the caller as the worker's host.
async fn worker_list_caller(context: &Arc<FileSystemContext>) -> Result<String, goosefs_sdk::error::Error> {
    let manager = context.acquire_worker_manager().expect("the client fetched the worker list when it connected");
    let workers = manager.get_worker_info_list().await?;
    Ok(workers[0].address.clone().and_then(|address| address.host).unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn simple_clients_connect_with_their_claimed_identity() {
    let server = start(Setup::default());
    let context = FileSystemContext::connect(config(vec![server.address()], SdkAuth::Simple)).await.expect("connects");
    assert_eq!(owner(&context).await.expect("the call succeeds"), "testuser");
    assert_eq!(worker_list_caller(&context).await.expect("the call succeeds"), "testuser");
    // The client opens one channel each for metadata, the worker list and metrics.
    assert_eq!(server.channels.open_count(), 3);
    context.close().await.expect("closes");
    drop(context);
    testkit::eventually_async(TIMEOUT, || async { server.channels.open_count() == 0 }).await;
    assert_eq!(server.channels.known_count(), 3, "remembered for a restart");
    assert_eq!(server.running.stop(TIMEOUT).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn version_is_requested_before_the_handshake_with_several_masters() {
    let server = start(Setup { strict_channel: true, ..Setup::default() });
    let addresses = vec!["127.0.0.1:1".to_owned(), server.address()];
    let context = FileSystemContext::connect(config(addresses, SdkAuth::Simple))
        .await
        .expect("the client finds the second master");
    assert_eq!(owner(&context).await.expect("the call succeeds"), "testuser");
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nosasl_server_accepts_both_kinds_of_client() {
    let server = start(Setup { auth: AuthType::NoSasl, ..Setup::default() });
    for (auth, expected) in [(SdkAuth::NoSasl, "nobody"), (SdkAuth::Simple, "testuser")] {
        let context = FileSystemContext::connect(config(vec![server.address()], auth)).await.expect("connects");
        assert_eq!(owner(&context).await.expect("the call succeeds"), expected);
    }
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_without_a_handshake_gets_an_authentication_error() {
    let server = start(Setup::default());
    let context = FileSystemContext::connect(config(vec![server.address()], SdkAuth::NoSasl)).await;
    // The worker list is a tolerant method, so connecting succeeds, but metadata calls fail.
    let error = owner(&context.expect("connects")).await.expect_err("unauthenticated");
    assert!(error.to_string().to_lowercase().contains("auth"), "{error}");
    server.running.stop(Duration::ZERO).await;
}

/// A client that never reauthenticates its worker channel must still be recognised after the server restarts.
#[tokio::test(flavor = "multi_thread")]
async fn restarted_server_remembers_its_clients() {
    let dir = TempDir::new().expect("create a temporary directory");
    let file = dir.path().join("channels");
    let server = start(Setup { channel_file: Some(&file), strict_channel: true, ..Setup::default() });
    let address = server.address();
    let context = FileSystemContext::connect(config(vec![address.clone()], SdkAuth::Simple)).await.expect("connects");
    assert_eq!(worker_list_caller(&context).await.expect("the call succeeds"), "testuser");
    // Stop without draining, as if the server were killed.
    server.running.stop(Duration::ZERO).await;
    let restarted = start(Setup { address, channel_file: Some(&file), strict_channel: true, ..Setup::default() });
    // This client never reauthenticates its worker-list channel.
    let user = testkit::eventually_async(TIMEOUT, || worker_list_caller(&context)).await;
    assert_eq!(user, "testuser");
    assert_eq!(restarted.channels.open_count(), 0, "the channel was loaded from the file, without a new handshake");
    assert_eq!(owner(&context).await.expect("the call succeeds"), "testuser");
    restarted.running.stop(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_channel_file_tolerant_calls_work_and_others_reauthenticate() {
    let server = start(Setup::default());
    let address = server.address();
    let context = FileSystemContext::connect(config(vec![address.clone()], SdkAuth::Simple)).await.expect("connects");
    server.running.stop(Duration::ZERO).await;
    let restarted = start(Setup { address, ..Setup::default() });
    let user = testkit::eventually_async(TIMEOUT, || worker_list_caller(&context)).await;
    assert_eq!(user, "nobody", "an unknown channel on a tolerant call");
    assert_eq!(owner(&context).await.expect("authenticated again"), "testuser");
    restarted.running.stop(Duration::ZERO).await;
}
