//! gRPC reflection.

use quorate_etcd_messages::rpc::Rpc;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use crate::support::{soon, start};

#[tokio::test]
async fn reflection_describes_every_call() {
    let server = start().await;
    let mut client = ServerReflectionClient::new(server.channel.clone());
    for rpc in Rpc::ALL {
        let (service, method) = rpc.names();
        let message_request = Some(MessageRequest::FileContainingSymbol(format!("{service}.{method}")));
        let requests = tokio_stream::once(ServerReflectionRequest { host: String::new(), message_request });
        let mut answers = soon(client.server_reflection_info(requests)).await.expect("a stream").into_inner();
        let answer = soon(answers.message()).await.expect("the call is known").expect("an answer");
        assert!(matches!(answer.message_response, Some(MessageResponse::FileDescriptorResponse(_))), "{rpc:?}");
    }
}
