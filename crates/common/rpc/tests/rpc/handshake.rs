//! The server's responses and channel registrations for raw SASL handshakes.

use crate::common::{Setup, TIMEOUT, TestServer, start};
use proto::grpc::file::file_system_master_client_service_client::FileSystemMasterClientServiceClient;
use proto::grpc::file::{GetStatusPRequest, ListStatusPRequest};
use proto::grpc::sasl::SaslMessage;
use proto::grpc::sasl::sasl_authentication_service_client::SaslAuthenticationServiceClient;
use proto::grpc::version::GetServiceVersionPRequest;
use proto::grpc::version::service_version_client_service_client::ServiceVersionClientServiceClient;
use rpc::{AuthType, CHANNEL_ID, Impersonation};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

async fn channel(server: &TestServer) -> Channel {
    Channel::from_shared(format!("http://{}", server.address()))
        .expect("a valid URI")
        .connect()
        .await
        .expect("connects")
}

fn hello(id: &str, plain: &[u8]) -> SaslMessage {
    SaslMessage {
        message_type: Some(0),
        message: Some(plain.to_vec().into()),
        client_id: Some(id.to_owned()),
        authentication_scheme: Some(1),
        channel_ref: Some("rust-client-12345678".to_owned()),
    }
}

type HandshakeStreams = (mpsc::Sender<SaslMessage>, Streaming<SaslMessage>);

async fn open(channel: &Channel, first: Option<SaslMessage>) -> Result<HandshakeStreams, Status> {
    let (send, receive) = mpsc::channel(4);
    if let Some(first) = first {
        send.send(first).await.expect("the channel has capacity");
    }
    let mut client = SaslAuthenticationServiceClient::new(channel.clone());
    let responses = client.authenticate(ReceiverStream::new(receive)).await?.into_inner();
    Ok((send, responses))
}

async fn owner_of_root(channel: &Channel, id: Option<&str>) -> Result<String, Status> {
    let mut request = Request::new(GetStatusPRequest { path: Some("/".into()), ..Default::default() });
    if let Some(id) = id {
        request.metadata_mut().insert(CHANNEL_ID, id.parse().expect("a valid header value"));
    }
    let response = FileSystemMasterClientServiceClient::new(channel.clone()).get_status(request).await?;
    Ok(response.into_inner().file_info.and_then(|info| info.owner).unwrap_or_default())
}

#[tokio::test]
async fn success_is_explicit_and_the_stream_stays_open() {
    let server = start(Setup::default());
    let channel = channel(&server).await;
    assert_eq!(
        owner_of_root(&channel, Some("id-1")).await.expect_err("the channel is not registered yet").code(),
        Code::Unauthenticated
    );
    let (sender, mut responses) = open(&channel, Some(hello("id-1", b"\0ann\0noPassword"))).await.expect("accepted");
    let response = responses.message().await.expect("no error").expect("a response arrives");
    assert_eq!(response.message_type, Some(1));
    assert_eq!(owner_of_root(&channel, Some("id-1")).await.expect("the channel is registered"), "ann");
    assert_eq!(server.channels.open_count(), 1);
    // The server sends nothing further.
    assert!(tokio::time::timeout(Duration::from_millis(50), responses.message()).await.is_err());
    drop(sender);
    assert!(responses.message().await.expect("the stream ends cleanly").is_none());
    testkit::eventually_async(TIMEOUT, || async { server.channels.open_count() == 0 }).await;
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn closed_connection_ends_its_handshake() {
    let server = start(Setup::default());
    let channel = channel(&server).await;
    let (_sender, mut responses) = open(&channel, Some(hello("id-1", b"\0ann\0x"))).await.expect("accepted");
    responses.message().await.expect("no error").expect("a response arrives");
    drop((channel, responses, _sender));
    testkit::eventually_async(TIMEOUT, || async { server.channels.open_count() == 0 }).await;
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn invalid_handshakes_get_a_descriptive_error() {
    let server = start(Setup::default());
    let channel = channel(&server).await;
    for (first, expected_text) in [
        (SaslMessage { authentication_scheme: Some(3), ..hello("id", b"\0ann\0x") }, "KERBEROS is not supported"),
        (hello("id", b"ann"), "three parts"),
        (hello("id", b"bob\0ann\0x"), "\"ann\" may not impersonate \"bob\""),
        (hello("", b"\0ann\0x"), "clientId"),
    ] {
        let error = open(&channel, Some(first)).await.expect_err(expected_text);
        assert_eq!(error.code(), Code::Unauthenticated);
        assert!(error.message().contains(expected_text), "{}", error.message());
    }
    let (sender, _responses) = open(&channel, Some(hello("id", b"\0ann\0x"))).await.expect("accepted");
    let taken = open(&channel, Some(hello("id", b"\0bob\0x"))).await.expect_err("the id belongs to another user");
    assert!(taken.message().contains("belongs to another user"), "{}", taken.message());
    drop(sender);
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn second_message_ends_the_handshake() {
    let server = start(Setup::default());
    let channel = channel(&server).await;
    let (sender, mut responses) = open(&channel, Some(hello("id", b"\0ann\0x"))).await.expect("accepted");
    responses.message().await.expect("no error").expect("a response arrives");
    sender.send(hello("id", b"\0bob\0x")).await.expect("the channel has capacity");
    let error = responses.message().await.expect_err("a second message is rejected");
    assert!(error.message().contains("already authenticated"), "{}", error.message());
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn impersonation_needs_a_rule() {
    let impersonation = Impersonation::none().for_users("hue", "ann,bob");
    let server = start(Setup { impersonation, ..Setup::default() });
    let channel = channel(&server).await;
    let (_sender, _responses) = open(&channel, Some(hello("id", b"bob\0hue\0x"))).await.expect("allowed");
    assert_eq!(owner_of_root(&channel, Some("id")).await.expect("the channel is registered"), "bob");
    let error = open(&channel, Some(hello("id-2", b"cy\0hue\0x"))).await.expect_err("no rule");
    assert!(error.message().contains("goosefs.master.security.impersonation.hue.users"), "{}", error.message());
    server.running.stop(Duration::ZERO).await;
}

/// A stream that sends no message must only occupy a slot, and not block the server.
#[tokio::test]
async fn half_open_handshakes_do_not_block_others() {
    let server = start(Setup::default());
    let channel = channel(&server).await;
    let mut silent = Vec::new();
    for _ in 0..50 {
        let channel = channel.clone();
        silent.push(tokio::spawn(async move { open(&channel, None).await.map(|_| ()) }));
    }
    let (_sender, _responses) = open(&channel, Some(hello("id", b"\0ann\0x"))).await.expect("accepted");
    assert_eq!(owner_of_root(&channel, Some("id")).await.expect("the channel is registered"), "ann");
    // A drain does not wait for these streams, and sends each an error.
    assert_eq!(server.running.stop(TIMEOUT).await, 0);
    for task in silent {
        let error = task.await.expect("no panic").expect_err("the stream is rejected");
        assert_eq!(error.code(), Code::Unavailable, "{}", error.message());
    }
}

#[tokio::test]
async fn only_the_version_call_needs_no_handshake() {
    let server = start(Setup { strict_channel: true, ..Setup::default() });
    let channel = channel(&server).await;
    let mut version = ServiceVersionClientServiceClient::new(channel.clone());
    let response = version
        .get_service_version(GetServiceVersionPRequest::default())
        .await
        .expect("the method needs no authentication");
    assert_eq!(response.into_inner().version, Some(2));
    let error = owner_of_root(&channel, None).await.expect_err("the caller is not authenticated");
    assert_eq!(error.code(), Code::Unauthenticated);
    assert!(error.message().contains("do the SASL handshake first"), "{}", error.message());
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn unimplemented_error_names_the_method() {
    let server = start(Setup { auth: AuthType::NoSasl, ..Setup::default() });
    let channel = channel(&server).await;
    let mut client = FileSystemMasterClientServiceClient::new(channel.clone());
    let error = client.list_status(ListStatusPRequest::default()).await.expect_err("the method is a generated stub");
    assert_eq!(error.code(), Code::Unimplemented);
    assert!(
        error.message().contains("com.qcloud.cos.goosefs.grpc.file.FileSystemMasterClientService/ListStatus"),
        "{}",
        error.message()
    );
    let mut unknown = proto::admin::admin_client::AdminClient::new(channel);
    let error = unknown.master_info(proto::admin::MasterInfoRequest {}).await.expect_err("no such service here");
    assert!(error.message().contains("goosefs.v1.Admin/MasterInfo is not implemented"), "{}", error.message());
    server.running.stop(Duration::ZERO).await;
}
