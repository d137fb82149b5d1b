//! Encoding and decoding of Kafka requests and responses, for all supported versions.
//!
//! | Module | Contents |
//! |---|---|
//! | [`api`] | the supported APIs and versions, [`Request`] and [`Response`] |
//! | [`head`] | headers and framing |
//! | [`reader`], [`writer`] | primitive types |
//! | [`out`] | the output buffer |
//! | [`field`], `message` | the field types and the macro that defines messages |
//! | [`codes`] | Kafka error codes |
//! | [`error`] | encoding and decoding errors |
//! | other modules | the request and response of one API |

pub mod api;
pub mod codes;
pub mod error;
pub mod field;
pub mod head;
mod message;
pub mod out;
pub mod reader;
pub mod seeds;
pub mod writer;

pub mod alter_configs;
pub mod api_versions;
pub mod consumer_group_heartbeat;
pub mod create_partitions;
pub mod create_topics;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_topics;
pub mod describe_acls;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod fetch;
pub mod find_coordinator;
pub mod heartbeat;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod join_group;
pub mod leave_group;
pub mod list_groups;
pub mod list_offsets;
pub mod metadata;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod produce;
pub mod sasl_authenticate;
pub mod sasl_handshake;
pub mod sync_group;

#[cfg(test)]
mod tests;

pub use api::{ApiKey, Request, Response, Versions};
pub use codes::ErrorCode;
pub use error::ProtocolError;
pub use field::{Pieces, Secret, Uuid};
pub use head::{HeaderError, ReadError, RequestHeader, read_any, read_header, write_request, write_response};
pub use out::{Out, Parts};
pub use reader::Reader;
