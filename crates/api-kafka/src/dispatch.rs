//! Decodes and authorizes Kafka requests, and dispatches them to their handlers.

use crate::{
    access, admin,
    broker::KafkaBroker,
    configs,
    connection::Disposition,
    fetch, groups,
    login::Login,
    metadata::{self, Address},
    offset_commits, offsets, produce,
};
use std::{io, sync::Arc};
use tollgate_config::limits;
use tollgate_node::{
    ports::{disconnect::Disconnect, port::ConnectionSlot},
    security::Caller,
};
use tollgate_protocol::kafka::messages::{
    ApiKey, ErrorCode, Out, Reader, Request, RequestHeader, Response,
    api_versions::ApiVersionsResponse,
    consumer_group_heartbeat::ConsumerGroupHeartbeatResponse,
    describe_acls::DescribeAclsResponse,
    init_producer_id::{InitProducerIdRequest, InitProducerIdResponse},
    join_group::JoinGroupResponse,
    sync_group::SyncGroupResponse,
    write_response,
};
use tollgate_sys::{
    memory_pool::Reservation,
    offload::{self, NETWORK_THREAD_BYTES_MAX},
};

/// The state of one connection.
pub(crate) struct Session {
    pub(crate) broker: Arc<KafkaBroker>,
    /// The address of this node as advertised to the client.
    pub(crate) address: Address,
    pub(crate) slot: Arc<ConnectionSlot>,
    pub(crate) disconnect: Disconnect,
    pub(crate) login: Login,
    pub(crate) caller: Caller,
    /// Whether the client has sent a Produce request that expects a response.
    pub(crate) is_producer: bool,
}

/// Starts a request. Order-sensitive work is done now, and the rest is deferred until the response is next in
/// line. An error closes the connection.
pub(crate) async fn begin(
    session: &mut Session,
    head: RequestHeader,
    body: Reader,
    memory: &mut Reservation,
) -> io::Result<Disposition> {
    let invalid_data = |text: String| io::Error::new(io::ErrorKind::InvalidData, text);
    session.caller.refresh();
    if !session.login.allows(head.api) || !session.caller.is_admitted() && !Login::is_pre_auth_api(head.api) {
        let caller = &session.caller;
        let security = &session.broker.context.security;
        security.reject_login(caller.name().unwrap_or_default(), caller.origin, "request has no credentials");
        return Err(invalid_data(format!("received {} before authentication", head.api.name())));
    }

    if head.api == ApiKey::Produce && !head.api.served().contains(head.version) {
        // Old versions are advertised only because some clients check for them. Those clients never send
        // them.
        return Err(invalid_data(format!("Produce version {} is not supported", head.version)));
    }

    let (request, is_large) = decode(head.api, &body, memory).await?;
    Ok(match request {
        Request::SaslHandshake(request) => {
            Disposition::Now(encode_response(&head, session.handshake(&request, head.version).into())?)
        }
        Request::SaslAuthenticate(request) => {
            let response = session.authenticate(&request).await;
            let is_rejected = response.error.is_error();
            let response = encode_response(&head, response.into())?;
            if is_rejected { Disposition::Last(response) } else { Disposition::Now(response) }
        }
        Request::Produce(request) => {
            session.is_producer |= request.acks != 0;
            let produced =
                offload::when(is_large, Box::pin(produce::start(&session.broker, &session.caller, request)))
                    .await;

            Disposition::Later(Box::pin(offload::when(is_large, async move {
                match produced.response().await {
                    Some(response) => encode_or_empty(&head, response.into()),
                    None => Out::default(),
                }
            })))
        }
        request => {
            let broker = session.broker.clone();
            let address = session.address.clone();
            let mut caller = session.caller.clone();
            let api = head.api;
            let disconnect = session.disconnect;

            let respond = Box::pin(async move {
                // The request may have been queued behind a long poll.
                caller.refresh();
                let response = match access::check(&broker, &caller, &request) {
                    Err(denial) => denial.response(request, head.version),
                    Ok(None) => handle(&broker, &address, &caller, &head, request).await,
                    Ok(Some(subject)) => {
                        let record = caller.begin_change(subject);
                        let response = handle(&broker, &address, &caller, &head, request).await;
                        access::record_outcome(record, head.api.name(), &response).await;
                        response
                    }
                };

                encode_or_empty(&head, response)
            });

            let respond = offload::when(is_large || scans_state(api), respond);
            let broker = session.broker.clone();
            Disposition::Later(Box::pin(async move {
                if changes_group(api) {
                    return broker.groups.on_own_thread(respond).await.unwrap_or_default();
                }

                tokio::select! {
                    biased;
                    response = respond => response,
                    () = disconnect.wait(), if is_long_read(api) => Out::default(),
                }
            }))
        }
    })
}

/// Decodes a request, and reserves memory for it and its response. Also returns whether it is too large for
/// the network thread.
async fn decode(api: ApiKey, body: &Reader, memory: &mut Reservation) -> io::Result<(Request, bool)> {
    // Record batches are sliced out of the frame, not copied.
    let (inline_bytes, element_bytes) = match api {
        ApiKey::Produce => (limits::KAFKA_INLINE_PLAIN_BYTES_MAX, 512),
        ApiKey::DescribeConfigs | ApiKey::CreateTopics => (NETWORK_THREAD_BYTES_MAX, 4096),
        _ => (NETWORK_THREAD_BYTES_MAX, 512),
    };

    let is_long = body.left() > inline_bytes;
    let frame_bytes = memory.bytes();
    loop {
        let mut reader = body.clone();
        let request = offload::when(is_long, async { Request::read(api, &mut reader) }).await;
        let request = request.map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{}: {error}", api.name()))
        })?;

        // Strings are copied into the request, and often into the response.
        let needed = frame_bytes + 2 * reader.string_bytes() + element_bytes * reader.elements();
        if memory.try_resize(needed).is_ok() {
            let is_large = reader.elements() > limits::KAFKA_INLINE_ELEMENTS_MAX
                || reader.string_bytes() > NETWORK_THREAD_BYTES_MAX;
            return Ok((request, is_large));
        }

        // The reservation does not cover the decoded request, so drop the request while waiting for memory
        // and decode it again afterward.
        drop(request);
        memory.resize(needed).await?;
    }
}

/// Returns whether a request can change a consumer group or its offsets.
fn changes_group(api: ApiKey) -> bool {
    use ApiKey::*;
    matches!(api, JoinGroup | SyncGroup | Heartbeat | LeaveGroup | DeleteGroups | OffsetCommit | OffsetDelete)
}

/// Returns whether a request's cost grows with the number of stored topics or groups, regardless of its size.
fn scans_state(api: ApiKey) -> bool {
    use ApiKey::*;
    matches!(
        api,
        Metadata | ListOffsets | ListGroups | DescribeGroups | DescribeLogDirs | OffsetFetch | OffsetDelete
    )
}

/// Returns whether a request is a potentially slow read, which can be canceled if its client disconnects.
fn is_long_read(api: ApiKey) -> bool {
    matches!(api, ApiKey::Fetch | ApiKey::ListOffsets | ApiKey::OffsetFetch | ApiKey::OffsetForLeaderEpoch)
}

fn encode_response(head: &RequestHeader, response: Response) -> io::Result<Out> {
    let mut out = Out::default();
    let result = write_response(&mut out, head.api, head.version, head.correlation_id, &response);
    result.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
    Ok(out)
}

/// Encodes a response, or returns no bytes if it is too large to encode. The client then times out and
/// retries.
fn encode_or_empty(head: &RequestHeader, response: Response) -> Out {
    encode_response(head, response).unwrap_or_else(|error| {
        tracing::error!(api = head.api.name(), %error, "cannot encode Kafka response");
        Out::default()
    })
}

async fn handle(
    broker: &Arc<KafkaBroker>,
    address: &Address,
    caller: &Caller,
    head: &RequestHeader,
    request: Request,
) -> Response {
    let version = head.version;
    match request {
        Request::ApiVersions(_) => ApiVersionsResponse::new(ErrorCode::None).into(),
        Request::Metadata(request) => {
            metadata::handle(broker, caller, request, version, address).await.into()
        }
        Request::DescribeCluster(request) => metadata::describe_cluster(broker, &request, address).into(),
        Request::FindCoordinator(request) => {
            metadata::find_coordinator(broker, request, version, address).into()
        }
        Request::Fetch(request) => fetch::handle(broker, caller, request, version).await.into(),
        Request::ListOffsets(request) => offsets::list(broker, request).await.into(),
        Request::OffsetForLeaderEpoch(request) => offsets::leader_epochs(broker, request).await.into(),
        Request::InitProducerId(request) => init_producer_id(broker, request).await.into(),
        Request::JoinGroup(request) => {
            let client = (head.client_id.as_deref().unwrap_or_default(), caller.origin.address.to_string());
            let joined =
                access::while_consumer(broker, caller, groups::join(broker, request, version, client));
            joined.await.unwrap_or_else(|error| JoinGroupResponse { error, ..Default::default() }).into()
        }
        Request::SyncGroup(request) => {
            let synced = access::while_consumer(broker, caller, groups::sync(broker, request));
            synced.await.unwrap_or_else(|error| SyncGroupResponse { error, ..Default::default() }).into()
        }
        Request::Heartbeat(request) => groups::heartbeat(broker, request).await.into(),
        Request::LeaveGroup(request) => groups::leave(broker, request, version).await.into(),
        Request::ConsumerGroupHeartbeat(_) => ConsumerGroupHeartbeatResponse::unsupported().into(),
        Request::ListGroups(request) => groups::list(broker, &request).into(),
        Request::DescribeGroups(request) => groups::describe(broker, request).into(),
        Request::DeleteGroups(request) => groups::delete(broker, request).await.into(),
        Request::OffsetCommit(request) => offset_commits::commit(broker, request).await.into(),
        Request::OffsetFetch(request) => offset_commits::fetch(broker, request, version).await.into(),
        Request::OffsetDelete(request) => offset_commits::delete(broker, request).await.into(),
        Request::CreateTopics(request) => admin::create(broker, request).await.into(),
        Request::DeleteTopics(request) => admin::delete(broker, request, version).await.into(),
        Request::CreatePartitions(request) => admin::create_partitions(broker, request).await.into(),
        Request::DeleteRecords(request) => admin::delete_records(broker, request).await.into(),
        Request::DescribeConfigs(request) => configs::describe(broker, &request).into(),
        Request::AlterConfigs(request) => configs::alter(broker, request).await.into(),
        Request::IncrementalAlterConfigs(request) => {
            configs::alter_incrementally(broker, request).await.into()
        }
        Request::DescribeLogDirs(request) => configs::log_dirs(broker, request).await.into(),
        Request::DescribeAcls(_) => DescribeAclsResponse {
            error: ErrorCode::SecurityDisabled,
            error_message: Some(
                "ACLs are not supported; permissions are granted through roles (see `tollgate role list`)"
                    .to_string(),
            ),
            ..DescribeAclsResponse::default()
        }
        .into(),
        Request::Produce(_) | Request::SaslHandshake(_) | Request::SaslAuthenticate(_) => {
            unreachable!("these requests are handled in `begin`")
        }
    }
}

async fn init_producer_id(broker: &KafkaBroker, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let failed = |error| InitProducerIdResponse { error, producer_epoch: -1, ..Default::default() };
    if request.transactional_id.is_some() {
        return failed(ErrorCode::TransactionalIdAuthorizationFailed);
    }

    match broker.producer_id().await {
        Ok(producer_id) => InitProducerIdResponse { producer_id, producer_epoch: 0, ..Default::default() },
        Err(_) => failed(ErrorCode::CoordinatorNotAvailable),
    }
}
