//! From a request to what it does.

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
    ApiKey, ErrorCode, Out, Reader, Request, RequestHead, Response,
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

/// One connection's own.
pub(crate) struct Session {
    pub(crate) front: Arc<KafkaBroker>,
    /// What the client is told of where this node is.
    pub(crate) address: Address,
    pub(crate) place: Arc<ConnectionSlot>,
    pub(crate) disconnect: Disconnect,
    pub(crate) login: Login,
    pub(crate) caller: Caller,
    /// Records have come on it whose producer waits for answers.
    pub(crate) is_producer: bool,
}

/// Begins a request: what must keep the order of requests is done now, the rest when its response is due. An
/// error ends the connection.
pub(crate) async fn begin(
    session: &mut Session,
    head: RequestHead,
    body: Reader,
    memory: &mut Reservation,
) -> io::Result<Disposition> {
    let broken = |text: String| io::Error::new(io::ErrorKind::InvalidData, text);
    session.caller.refresh();
    if !session.login.allows(head.api) || !session.caller.is_admitted() && !Login::precedes(head.api) {
        let (caller, security) = (&session.caller, &session.front.context.security);
        security.refuse(caller.name().unwrap_or_default(), caller.origin, "a request without a login");
        return Err(broken(format!("{} before the login", head.api.name())));
    }
    if head.api == ApiKey::Produce && !head.api.served().contains(head.version) {
        // Advertised for clients that look for it; none of them sends it.
        return Err(broken(format!("Produce version {} is not served", head.version)));
    }
    let (request, is_large) = decode(head.api, &body, memory).await?;
    Ok(match request {
        Request::SaslHandshake(request) => {
            Disposition::Now(written(&head, session.handshake(&request, head.version).into())?)
        }
        Request::SaslAuthenticate(request) => {
            let response = session.authenticate(&request).await;
            let is_refused = response.error.is_error();
            let response = written(&head, response.into())?;
            if is_refused { Disposition::Last(response) } else { Disposition::Now(response) }
        }
        Request::Produce(request) => {
            session.is_producer |= request.acks != 0;
            let produced =
                offload::when(is_large, Box::pin(produce::start(&session.front, &session.caller, request)))
                    .await;
            Disposition::Later(Box::pin(offload::when(is_large, async move {
                match produced.response().await {
                    Some(response) => written_or_none(&head, response.into()),
                    None => Out::default(),
                }
            })))
        }
        request => {
            let (front, address) = (session.front.clone(), session.address.clone());
            let mut caller = session.caller.clone();
            let (api, disconnect) = (head.api, session.disconnect);
            let respond = Box::pin(async move {
                // The request may have been queued behind a long poll.
                caller.refresh();
                let response = match access::check(&front, &caller, &request) {
                    Err(refusal) => refusal.response(request, head.version),
                    Ok(None) => answer(&front, &address, &caller, &head, request).await,
                    Ok(Some(subject)) => {
                        let record = caller.begin_change(subject);
                        let response = answer(&front, &address, &caller, &head, request).await;
                        access::record_outcome(record, head.api.name(), &response).await;
                        response
                    }
                };
                written_or_none(&head, response)
            });
            Disposition::Later(Box::pin(async move {
                tokio::select! {
                    biased;
                    response = offload::when(is_large || scans_state(api), respond) => response,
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
    let (is_long, frame_bytes) = (body.left() > inline_bytes, memory.bytes());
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
        // Waits without holding memory that is not reserved.
        drop(request);
        memory.resize(needed).await?;
    }
}

/// Returns whether the cost of a request depends on the stored topics or groups, however short it is.
fn scans_state(api: ApiKey) -> bool {
    use ApiKey::*;
    matches!(
        api,
        Metadata | ListOffsets | ListGroups | DescribeGroups | DescribeLogDirs | OffsetFetch | OffsetDelete
    )
}

/// Returns whether a request may take long and changes nothing, so that it can stop when its client leaves.
fn is_long_read(api: ApiKey) -> bool {
    matches!(api, ApiKey::Fetch | ApiKey::ListOffsets | ApiKey::OffsetFetch | ApiKey::OffsetForLeaderEpoch)
}

fn written(head: &RequestHead, response: Response) -> io::Result<Out> {
    let mut out = Out::default();
    let result = write_response(&mut out, head.api, head.version, head.correlation_id, &response);
    result.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
    Ok(out)
}

/// A response that is too long to be told leaves its client without one: it will ask for less, or again.
fn written_or_none(head: &RequestHead, response: Response) -> Out {
    written(head, response).unwrap_or_else(|error| {
        tracing::error!(api = head.api.name(), %error, "a response could not be written");
        Out::default()
    })
}

async fn answer(
    front: &Arc<KafkaBroker>,
    address: &Address,
    caller: &Caller,
    head: &RequestHead,
    request: Request,
) -> Response {
    let version = head.version;
    match request {
        Request::ApiVersions(_) => ApiVersionsResponse::new(ErrorCode::None).into(),
        Request::Metadata(request) => metadata::answer(front, caller, request, version, address).await.into(),
        Request::DescribeCluster(request) => metadata::describe_cluster(front, &request, address).into(),
        Request::FindCoordinator(request) => {
            metadata::find_coordinator(front, request, version, address).into()
        }
        Request::Fetch(request) => fetch::answer(front, caller, request, version).await.into(),
        Request::ListOffsets(request) => offsets::list(front, request).await.into(),
        Request::OffsetForLeaderEpoch(request) => offsets::leader_epochs(front, request).await.into(),
        Request::InitProducerId(request) => init_producer_id(front, request).await.into(),
        Request::JoinGroup(request) => {
            let client = (head.client_id.as_deref().unwrap_or_default(), caller.origin.address.to_string());
            let joined = access::while_consumer(front, caller, groups::join(front, request, version, client));
            joined.await.unwrap_or_else(|error| JoinGroupResponse { error, ..Default::default() }).into()
        }
        Request::SyncGroup(request) => {
            let synced = access::while_consumer(front, caller, groups::sync(front, request));
            synced.await.unwrap_or_else(|error| SyncGroupResponse { error, ..Default::default() }).into()
        }
        Request::Heartbeat(request) => groups::heartbeat(front, request).await.into(),
        Request::LeaveGroup(request) => groups::leave(front, request, version).await.into(),
        Request::ConsumerGroupHeartbeat(_) => ConsumerGroupHeartbeatResponse::refusal().into(),
        Request::ListGroups(request) => groups::list(front, &request).into(),
        Request::DescribeGroups(request) => groups::describe(front, request).into(),
        Request::DeleteGroups(request) => groups::delete(front, request).await.into(),
        Request::OffsetCommit(request) => offset_commits::commit(front, request).await.into(),
        Request::OffsetFetch(request) => offset_commits::fetch(front, request, version).await.into(),
        Request::OffsetDelete(request) => offset_commits::delete(front, request).await.into(),
        Request::CreateTopics(request) => admin::create(front, request).await.into(),
        Request::DeleteTopics(request) => admin::delete(front, request, version).await.into(),
        Request::CreatePartitions(request) => admin::create_partitions(front, request).await.into(),
        Request::DeleteRecords(request) => admin::delete_records(front, request).await.into(),
        Request::DescribeConfigs(request) => configs::describe(front, &request).into(),
        Request::AlterConfigs(request) => configs::alter(front, request).await.into(),
        Request::IncrementalAlterConfigs(request) => {
            configs::alter_incrementally(front, request).await.into()
        }
        Request::DescribeLogDirs(request) => configs::log_dirs(front, request).await.into(),
        Request::DescribeAcls(_) => DescribeAclsResponse {
            error: ErrorCode::SecurityDisabled,
            error_message: Some(
                "there are no access control lists: roles say who may do what (`tollgate role list`)"
                    .to_string(),
            ),
            ..DescribeAclsResponse::default()
        }
        .into(),
        Request::Produce(_) | Request::SaslHandshake(_) | Request::SaslAuthenticate(_) => {
            unreachable!("they were begun before")
        }
    }
}

async fn init_producer_id(front: &KafkaBroker, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let failed = |error| InitProducerIdResponse { error, producer_epoch: -1, ..Default::default() };
    if request.transactional_id.is_some() {
        return failed(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    match front.producer_id().await {
        Ok(producer_id) => InitProducerIdResponse { producer_id, producer_epoch: 0, ..Default::default() },
        Err(_) => failed(ErrorCode::CoordinatorNotAvailable),
    }
}
