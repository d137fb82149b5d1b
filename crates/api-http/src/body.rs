//! Reads request bodies with size and time limits, and charges them to the request memory pool.

use crate::{
    budget,
    error::{ApiError, Result},
    revocation,
};
use axum::{
    body::{Body, HttpBody},
    http::StatusCode,
};
use http_body_util::BodyExt;
use std::time::Duration;
use tollgate_config::limits;
use tollgate_sys::offload::NETWORK_THREAD_BYTES_MAX;

/// Returns the declared length of a body, or the limit if it is chunked.
pub(crate) fn length_max(body: &Body) -> usize {
    body.size_hint().upper().and_then(|bytes| bytes.try_into().ok()).unwrap_or_else(budget::body_bytes_max)
}

/// Reads the whole body, and reserves memory for it and for its decoded form.
pub(crate) async fn read(body: Body) -> Result<Vec<u8>> {
    let bytes = read_raw(body).await?;
    if bytes.len() > NETWORK_THREAD_BYTES_MAX {
        budget::offload_handler().await;
    }

    budget::reserve_request(decoded_bytes(&bytes))?;
    Ok(bytes)
}

/// Reads the whole body without reserving memory to decode it.
pub(crate) async fn read_raw(mut body: Body) -> Result<Vec<u8>> {
    // A route that accepts larger bodies requires no higher transfer rate.
    let bytes = length_max(&body).min(budget::body_bytes_max());
    let periods = bytes.div_ceil(limits::HTTP_BODY_BYTES_MAX).max(1);
    let timeout = Duration::from_millis(limits::HTTP_BODY_MAX_MS * periods as u64);
    let read = tokio::time::timeout(timeout, read_frames(&mut body)).await.map_err(|_| {
        let text = format!("timed out after {} s waiting for the request body", timeout.as_secs());
        ApiError::new(StatusCode::REQUEST_TIMEOUT, "timeout", text)
    })?;
    if read.is_err() {
        tokio::spawn(tokio::time::timeout(timeout, drain(body)));
    }

    read
}

async fn read_frames(body: &mut Body) -> Result<Vec<u8>> {
    let limit = budget::body_bytes_max();
    let check_length = |length: u64| {
        if length <= limit as u64 {
            return Ok(());
        }
        let text = format!("request body exceeds the limit of {limit} bytes");
        Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", text))
    };

    // The declared length is untrusted: use it to reject early, but not to allocate.
    check_length(body.size_hint().lower())?;
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| revocation::body_error(&error))?;
        let Ok(data) = frame.into_data() else { continue };
        let length = bytes.len() + data.len();
        check_length(length as u64)?;

        // The vector grows by doubling.
        budget::reserve_request(2 * length)?;
        bytes.extend_from_slice(&data);
    }

    Ok(bytes)
}

/// Returns an upper bound on the memory of a body together with its JSON tree. Dense JSON such as `[[0],[0]]`
/// takes about a hundred times its length, while long strings are only copied.
pub fn decoded_bytes(body: &[u8]) -> usize {
    const VALUE_BYTES: usize = size_of::<serde_json::Value>();

    let mut bytes = 5 * body.len();
    let mut in_string = false;
    let mut is_escaped = false;
    for byte in body {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = in_string,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            // A container initially allocates four slots. While it doubles in size, its old and new
            // allocations together take three slots for each value.
            b'[' | b'{' => bytes += 4 * VALUE_BYTES,
            b',' => bytes += 3 * VALUE_BYTES,
            b':' => bytes += 2 * VALUE_BYTES,
            _ => {}
        }
    }

    bytes
}

/// Discards the rest of a rejected body. Many clients read the response only after sending the whole request,
/// and would otherwise see a broken connection.
async fn drain(mut body: Body) {
    let mut dropped = 0;
    while let Some(Ok(frame)) = body.frame().await {
        dropped += frame.data_ref().map_or(0, |data| data.len());
        if dropped > limits::HTTP_BODY_DROPPED_BYTES_MAX {
            break;
        }
    }
}
