//! Message framing and headers. Unknown APIs and versions are detected before the body is decoded.

use super::{
    api::{ApiKey, Request, Response},
    api_versions::ApiVersionsResponse,
    codes::ErrorCode,
    error::ProtocolError,
    out::Out,
    reader::Reader,
    writer::Writer,
};
use bytes::Bytes;
use thiserror::Error;

/// The header of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    pub api: ApiKey,
    /// An advertised version, which is not necessarily implemented. See [`ApiKey::served`].
    pub version: i16,
    pub correlation_id: i32,
    pub client_id: Option<String>,
}

/// An invalid or unsupported request header, with the correlation ID where available.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HeaderError {
    #[error("unknown API {key}, version {version}")]
    UnknownApi { key: i16, version: i16, correlation_id: i32 },
    #[error("unsupported version {version} of {api:?}")]
    UnsupportedVersion { api: ApiKey, version: i16, correlation_id: i32 },
    #[error(transparent)]
    Malformed(#[from] ProtocolError),
}

impl HeaderError {
    /// Returns the error response for an unsupported `ApiVersions` version. Clients cannot parse a response
    /// to any other header error, so this returns `None` and the caller must close the connection.
    pub fn response_frame(&self) -> Option<Out> {
        match *self {
            HeaderError::UnsupportedVersion { api: ApiKey::ApiVersions, correlation_id, .. } => {
                let response = ApiVersionsResponse::new(ErrorCode::UnsupportedVersion).into();
                let mut out = Out::default();
                write_response(&mut out, ApiKey::ApiVersions, 0, correlation_id, &response).ok()?;
                Some(out)
            }
            _ => None,
        }
    }
}

/// An error from decoding a complete request.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReadError {
    #[error("invalid request header: {0}")]
    Head(#[from] HeaderError),
    #[error("invalid request body: {0}")]
    Body(#[from] ProtocolError),
}

/// Decodes the header and returns a reader positioned at the body. `frame` excludes the length prefix.
pub fn read_header(frame: Bytes) -> Result<(RequestHeader, Reader), HeaderError> {
    // The client ID uses the non-compact encoding, even in flexible versions.
    let mut reader = Reader::new(frame.clone(), 0, false);
    reader.enter("RequestHeader.request_api_key");
    let key = reader.int16()?;
    reader.enter("RequestHeader.request_api_version");
    let version = reader.int16()?;
    reader.enter("RequestHeader.correlation_id");
    let correlation_id = reader.int32()?;

    let Some(api) = ApiKey::from_key(key) else {
        return Err(HeaderError::UnknownApi { key, version, correlation_id });
    };
    if !api.advertised().contains(version) {
        return Err(HeaderError::UnsupportedVersion { api, version, correlation_id });
    }

    reader.enter("RequestHeader.client_id");
    let client_id = reader.nullable_string()?;
    let body = frame.slice(frame.len() - reader.left()..);
    let mut reader = Reader::new(body, version, api.is_flexible(version));

    // Skip the header's tagged fields.
    reader.tagged_fields()?;
    Ok((RequestHeader { api, version, correlation_id, client_id }, reader))
}

/// Decodes a complete request. `frame` excludes the length prefix.
pub fn read_any(frame: Bytes) -> Result<Request, ReadError> {
    let (head, mut reader) = read_header(frame)?;
    Ok(Request::read(head.api, &mut reader)?)
}

/// Appends a response frame: length, header and body. On error, `out` is unchanged.
pub fn write_response(
    out: &mut Out,
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    response: &Response,
) -> Result<(), ProtocolError> {
    if response.api() != api {
        return Err(ProtocolError::OtherApi { written: response.api(), expected: api });
    }

    write_frame(out, |out| {
        let mut writer = Writer::new(out, version, api.response_header_version(version) >= 1);
        writer.int32(correlation_id);
        writer.tagged_fields();
        writer.finish()?;
        response.write(version, out)
    })
}

/// Appends a request frame: length, header and body. Used by clients and tests.
pub fn write_request(
    out: &mut Out,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
    request: &Request,
) -> Result<(), ProtocolError> {
    write_frame(out, |out| {
        let mut writer = Writer::new(out, version, false);
        writer.int16(request.api().key());
        writer.int16(version);
        writer.int32(correlation_id);
        writer.enter("RequestHeader.client_id");
        writer.nullable_string(client_id);
        writer.finish()?;

        Writer::new(out, version, request.api().is_flexible(version)).tagged_fields();
        request.write(version, out)
    })
}

fn write_frame(
    out: &mut Out,
    write: impl FnOnce(&mut Out) -> Result<(), ProtocolError>,
) -> Result<(), ProtocolError> {
    let mark = out.mark();
    let before = out.len();
    let length_offset = out.bytes.len();
    out.bytes.extend_from_slice(&[0; 4]);

    let written = write(out).and_then(|()| {
        let length = out.len() - before - 4;
        i32::try_from(length).map_err(|_| ProtocolError::TooLong { field: "frame", length })
    });

    match written {
        Ok(length) => {
            out.bytes[length_offset..length_offset + 4].copy_from_slice(&length.to_be_bytes());
            Ok(())
        }
        Err(error) => {
            out.truncate_to(mark);
            Err(error)
        }
    }
}
