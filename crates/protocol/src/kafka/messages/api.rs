//! The supported Kafka APIs, with their keys, version ranges and message types.

use super::{error::ProtocolError, field::Field, reader::Reader, writer::Writer, *};

/// An inclusive range of API versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    pub min: i16,
    pub max: i16,
}

impl Versions {
    pub fn contains(self, version: i16) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

macro_rules! apis {
    ($($api:ident = $key:literal, $min:literal..=$max:literal, flexible $flexible:expr,
        $module:ident { $request:ident, $response:ident };)+) => {
        /// A supported Kafka API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ApiKey {
            $($api = $key,)+
        }

        impl ApiKey {
            /// All supported APIs, ordered by key.
            pub const ALL: &[ApiKey] = &[$(ApiKey::$api,)+];

            pub fn from_key(key: i16) -> Option<ApiKey> {
                match key {
                    $($key => Some(ApiKey::$api),)+
                    _ => None,
                }
            }

            pub fn name(self) -> &'static str {
                match self {
                    $(ApiKey::$api => stringify!($api),)+
                }
            }

            /// Returns the versions that the server implements. See also [`ApiKey::advertised`].
            pub fn served(self) -> Versions {
                match self {
                    $(ApiKey::$api => Versions { min: $min, max: $max },)+
                }
            }

            /// Returns the first flexible version, which uses compact lengths and tagged fields.
            fn flexible_from(self) -> Option<i16> {
                match self {
                    $(ApiKey::$api => $flexible,)+
                }
            }
        }

        /// The body of a request to any supported API.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Request {
            $($api($module::$request),)+
        }

        impl Request {
            /// Decodes a request body. Trailing bytes are ignored, as in Kafka.
            pub fn read(api: ApiKey, reader: &mut Reader) -> Result<Request, ProtocolError> {
                match api {
                    $(ApiKey::$api => Field::read(reader).map(Request::$api),)+
                }
            }

            pub fn api(&self) -> ApiKey {
                match self {
                    $(Request::$api(_) => ApiKey::$api,)+
                }
            }

            /// Appends the request body. Used by clients and tests.
            pub fn write(&self, version: i16, out: &mut Out) -> Result<(), ProtocolError> {
                let mut writer = Writer::new(out, version, self.api().is_flexible(version));
                match self {
                    $(Request::$api(request) => request.write(&mut writer),)+
                }
                writer.finish()
            }
        }

        /// The body of a response from any supported API.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Response {
            $($api($module::$response),)+
        }

        impl Response {
            /// Decodes a response body. Used by clients and tests.
            pub fn read(api: ApiKey, reader: &mut Reader) -> Result<Response, ProtocolError> {
                match api {
                    $(ApiKey::$api => Field::read(reader).map(Response::$api),)+
                }
            }

            pub fn api(&self) -> ApiKey {
                match self {
                    $(Response::$api(_) => ApiKey::$api,)+
                }
            }

            /// Returns a response with default values in all fields.
            pub fn empty(api: ApiKey) -> Response {
                match api {
                    $(ApiKey::$api => Response::$api(Default::default()),)+
                }
            }

            /// Appends the response body, without the length prefix or header.
            pub fn write(&self, version: i16, out: &mut Out) -> Result<(), ProtocolError> {
                let mut writer = Writer::new(out, version, self.api().is_flexible(version));
                match self {
                    $(Response::$api(response) => response.write(&mut writer),)+
                }
                writer.finish()
            }
        }
        $(
            impl From<$module::$response> for Response {
                fn from(response: $module::$response) -> Response {
                    Response::$api(response)
                }
            }
        )+
    };
}

apis! {
    Produce = 0, 3..=11, flexible Some(9),
        produce { ProduceRequest, ProduceResponse };
    Fetch = 1, 4..=17, flexible Some(12),
        fetch { FetchRequest, FetchResponse };
    ListOffsets = 2, 1..=9, flexible Some(6),
        list_offsets { ListOffsetsRequest, ListOffsetsResponse };
    Metadata = 3, 0..=13, flexible Some(9),
        metadata { MetadataRequest, MetadataResponse };
    OffsetCommit = 8, 2..=9, flexible Some(8),
        offset_commit { OffsetCommitRequest, OffsetCommitResponse };
    OffsetFetch = 9, 1..=9, flexible Some(6),
        offset_fetch { OffsetFetchRequest, OffsetFetchResponse };
    FindCoordinator = 10, 0..=4, flexible Some(3),
        find_coordinator { FindCoordinatorRequest, FindCoordinatorResponse };
    JoinGroup = 11, 0..=9, flexible Some(6),
        join_group { JoinGroupRequest, JoinGroupResponse };
    Heartbeat = 12, 0..=4, flexible Some(4),
        heartbeat { HeartbeatRequest, HeartbeatResponse };
    LeaveGroup = 13, 0..=5, flexible Some(4),
        leave_group { LeaveGroupRequest, LeaveGroupResponse };
    SyncGroup = 14, 0..=5, flexible Some(4),
        sync_group { SyncGroupRequest, SyncGroupResponse };
    DescribeGroups = 15, 0..=5, flexible Some(5),
        describe_groups { DescribeGroupsRequest, DescribeGroupsResponse };
    ListGroups = 16, 0..=5, flexible Some(3),
        list_groups { ListGroupsRequest, ListGroupsResponse };
    SaslHandshake = 17, 0..=1, flexible None,
        sasl_handshake { SaslHandshakeRequest, SaslHandshakeResponse };
    ApiVersions = 18, 0..=4, flexible Some(3),
        api_versions { ApiVersionsRequest, ApiVersionsResponse };
    CreateTopics = 19, 2..=7, flexible Some(5),
        create_topics { CreateTopicsRequest, CreateTopicsResponse };
    DeleteTopics = 20, 1..=6, flexible Some(4),
        delete_topics { DeleteTopicsRequest, DeleteTopicsResponse };
    DeleteRecords = 21, 0..=2, flexible Some(2),
        delete_records { DeleteRecordsRequest, DeleteRecordsResponse };
    InitProducerId = 22, 0..=5, flexible Some(2),
        init_producer_id { InitProducerIdRequest, InitProducerIdResponse };
    OffsetForLeaderEpoch = 23, 2..=4, flexible Some(4),
        offset_for_leader_epoch { OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse };
    DescribeAcls = 29, 1..=3, flexible Some(2),
        describe_acls { DescribeAclsRequest, DescribeAclsResponse };
    DescribeConfigs = 32, 1..=4, flexible Some(4),
        describe_configs { DescribeConfigsRequest, DescribeConfigsResponse };
    AlterConfigs = 33, 0..=2, flexible Some(2),
        alter_configs { AlterConfigsRequest, AlterConfigsResponse };
    DescribeLogDirs = 35, 1..=4, flexible Some(2),
        describe_log_dirs { DescribeLogDirsRequest, DescribeLogDirsResponse };
    SaslAuthenticate = 36, 0..=2, flexible Some(2),
        sasl_authenticate { SaslAuthenticateRequest, SaslAuthenticateResponse };
    CreatePartitions = 37, 0..=3, flexible Some(2),
        create_partitions { CreatePartitionsRequest, CreatePartitionsResponse };
    DeleteGroups = 42, 0..=2, flexible Some(2),
        delete_groups { DeleteGroupsRequest, DeleteGroupsResponse };
    IncrementalAlterConfigs = 44, 0..=1, flexible Some(1),
        incremental_alter_configs { IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse };
    OffsetDelete = 47, 0..=0, flexible None,
        offset_delete { OffsetDeleteRequest, OffsetDeleteResponse };
    DescribeCluster = 60, 0..=2, flexible Some(0),
        describe_cluster { DescribeClusterRequest, DescribeClusterResponse };
    ConsumerGroupHeartbeat = 68, 0..=1, flexible Some(0),
        consumer_group_heartbeat { ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse };
}

impl ApiKey {
    pub fn key(self) -> i16 {
        self as i16
    }

    /// Returns the versions listed in the `ApiVersions` response.
    ///
    /// Like Kafka, this advertises Produce from version 0 even though versions before 3 are rejected. A
    /// popular client disables compression if version 0 is missing.
    pub fn advertised(self) -> Versions {
        match self {
            ApiKey::Produce => Versions { min: 0, ..self.served() },
            _ => self.served(),
        }
    }

    pub fn is_flexible(self, version: i16) -> bool {
        self.flexible_from().is_some_and(|from| version >= from)
    }

    /// Returns 1 if the response header has tagged fields, and 0 otherwise. `ApiVersions` always uses 0,
    /// because the client must parse it before versions have been negotiated.
    pub fn response_header_version(self, version: i16) -> i16 {
        i16::from(self != ApiKey::ApiVersions && self.is_flexible(version))
    }
}
