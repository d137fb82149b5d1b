//! Encoding and decoding of procedure responses: a status, an optional error message and result tables.

use super::{
    CodecError, Cursor, TableReader,
    frame::{self, FRAME_BYTES_MAX, Frame},
    status::Status,
    value,
};

/// The application status used when the procedure does not set one.
pub const APP_STATUS_NOT_SET: i8 = i8::MIN;

/// Returns a line for the application status text that gives a result column a type that VoltDB's tables
/// cannot express. The positions are zero-based.
pub fn typed_column(type_name: &str, table: u16, column: usize) -> String {
    format!("{type_name} columns: {table}.{column}")
}

/// Returns the type name, table and column of each [`typed_column`] line in an application status text.
pub fn typed_columns(text: &str) -> impl Iterator<Item = (&str, usize, usize)> {
    text.lines().filter(|line| !line.starts_with('{')).filter_map(|line| {
        let (type_name, position) = line.split_once(" columns: ")?;
        let (table, column) = position.split_once('.')?;
        Some((type_name, table.parse().ok()?, column.parse().ok()?))
    })
}

/// Returns the notices in an application status text. Each is a JSON object on its own line.
pub fn notices(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| line.starts_with('{'))
}

mod present {
    pub(super) const STATUS_TEXT: u8 = 0x20;
    pub(super) const EXCEPTION: u8 = 0x40;
    pub(super) const APP_STATUS_TEXT: u8 = 0x80;
    pub(super) const HASHES: u8 = 0x10;
}

/// A procedure response that borrows its strings and tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Response<'a> {
    /// The client-assigned ID of the call.
    pub handle: i64,
    pub status: Status,
    pub status_text: Option<&'a str>,
    pub app_status: i8,
    pub app_status_text: Option<&'a str>,
    pub round_trip_ms: i32,
    pub tables: Tables<'a>,
}

/// A sequence of encoded, length-prefixed result tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tables<'a> {
    pub count: u16,
    pub bytes: &'a [u8],
}

/// An error in decoding a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResponseError {
    #[error("malformed response: {0}")]
    Codec(#[from] CodecError),
    #[error("malformed response: unknown status code {0}")]
    Status(i8),
    #[error("malformed response: incomplete frame")]
    Frame,
}

impl<'a> Response<'a> {
    /// Decodes a response from a complete frame, including its length prefix.
    pub fn from_frame(frame: &'a [u8]) -> Result<Response<'a>, ResponseError> {
        let Ok(Frame::Whole { body, .. }) = frame::split(frame) else { return Err(ResponseError::Frame) };
        Response::read(body)
    }

    pub fn success(handle: i64, tables: Tables<'a>) -> Response<'a> {
        Response {
            handle,
            status: Status::Success,
            status_text: None,
            app_status: APP_STATUS_NOT_SET,
            app_status_text: None,
            round_trip_ms: 0,
            tables,
        }
    }

    /// Creates an error response with the message `text`.
    pub fn failure(handle: i64, status: Status, text: &'a str) -> Response<'a> {
        Response { status, status_text: Some(text), ..Response::success(handle, Tables::default()) }
    }

    /// Appends the response as a frame. An oversized response is replaced by `OperationalFailure`, which
    /// indicates that the transaction committed but its result could not be returned.
    pub fn write(&self, out: &mut Vec<u8>) {
        let text_bytes = |text: Option<&str>| text.map_or(0, |text| 4 + text.len());
        let length = HEAD_BYTES
            + text_bytes(self.status_text)
            + text_bytes(self.app_status_text)
            + self.tables.bytes.len();
        if length > FRAME_BYTES_MAX - TEXT_SLACK_BYTES {
            write_failure(out, self.handle, Status::OperationalFailure, TOO_LONG);
            return;
        }

        let start = frame::begin(out);
        out.push(0);
        out.extend_from_slice(&self.handle.to_be_bytes());

        // The Node.js client misreads the flags if only the application text is present, so add an empty
        // status text in that case.
        let status_text = self.status_text.or(self.app_status_text.map(|_| ""));
        let fields = if status_text.is_some() { present::STATUS_TEXT } else { 0 }
            | if self.app_status_text.is_some() { present::APP_STATUS_TEXT } else { 0 };
        out.extend_from_slice(&[fields, self.status.code() as u8]);
        if let Some(text) = status_text {
            value::put_bytes(out, &crate::redact::bytes(text.as_bytes()));
        }

        out.push(self.app_status as u8);
        if let Some(text) = self.app_status_text {
            // After a success, the text is a result, such as an order ID.
            let text = if self.status == Status::Success { text.into() } else { crate::redact::text(text) };
            value::put_bytes(out, text.as_bytes());
        }

        out.extend_from_slice(&self.round_trip_ms.to_be_bytes());
        out.extend_from_slice(&self.tables.count.to_be_bytes());
        out.extend_from_slice(self.tables.bytes);
        frame::end(out, start);
    }

    /// Decodes a frame body. Validates the lengths of the result tables, but not their contents.
    pub fn read(body: &'a [u8]) -> Result<Response<'a>, ResponseError> {
        let mut cursor = Cursor::new(body);
        match cursor.u8("version")? {
            0 => {}
            version => return Err(CodecError::Version { field: "response", version }.into()),
        }

        let handle = cursor.i64("handle")?;
        let fields = cursor.u8("present fields")?;
        if fields & (present::EXCEPTION | present::HASHES) != 0 {
            return Err(CodecError::Version { field: "present fields", version: fields }.into());
        }

        let code = cursor.i8("status")?;
        let status = Status::from_code(code).ok_or(ResponseError::Status(code))?;
        let text = |present: u8, cursor: &mut Cursor<'a>, field| {
            if fields & present == 0 { Ok(None) } else { cursor.nullable_str(field) }
        };
        let status_text = text(present::STATUS_TEXT, &mut cursor, "status text")?;
        let app_status = cursor.i8("application status")?;
        let app_status_text = text(present::APP_STATUS_TEXT, &mut cursor, "application status text")?;
        let round_trip_ms = cursor.i32("round trip")?;

        let count = cursor.count16("number of tables")? as u16;
        let bytes = cursor.rest();
        for _ in 0..count {
            let length = cursor.count32("table length")?;
            cursor.take(length, "table")?;
        }

        cursor.finish("response")?;
        let tables = Tables { count, bytes };
        Ok(Response { handle, status, status_text, app_status, app_status_text, round_trip_ms, tables })
    }
}

/// The size of the fixed fields: version, handle, flags, status, application status, round-trip time and
/// table count.
const HEAD_BYTES: usize = 1 + 8 + 1 + 1 + 1 + 4 + 2;
/// Space reserved for the empty status text that the Node.js client needs.
const TEXT_SLACK_BYTES: usize = 4;
const TOO_LONG: &str = "the call completed, but its result exceeds the 50 MiB limit";

/// The header template of a successful response. The length, handle and table count are filled in later.
const SUCCESS_HEAD: [u8; 4 + HEAD_BYTES] =
    [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0x80, 0, 0, 0, 0, 0, 0];

/// Appends a successful response as a frame. This is a fast path of [`Response::write`] for responses without
/// status strings.
#[inline]
pub fn write_success(out: &mut Vec<u8>, handle: i64, tables: Tables<'_>) {
    out.reserve(SUCCESS_HEAD.len() + tables.bytes.len());
    let start = begin_success(out);
    out.extend_from_slice(tables.bytes);
    end_success(out, start, handle, tables.count);
}

/// Starts a successful response and returns its offset. Append the tables, then call [`end_success`].
#[inline]
pub fn begin_success(out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.extend_from_slice(&SUCCESS_HEAD);
    start
}

/// Completes a frame started by [`begin_success`]. `tables` is the number of tables appended. An oversized
/// response becomes a failure, as in [`Response::write`].
#[inline]
pub fn end_success(out: &mut Vec<u8>, start: usize, handle: i64, tables: u16) {
    let length = out.len() - start - 4;
    if length > FRAME_BYTES_MAX - TEXT_SLACK_BYTES {
        out.truncate(start);
        out.shrink_to_fit();
        write_failure(out, handle, Status::OperationalFailure, TOO_LONG);
        return;
    }

    let head = &mut out[start..][..SUCCESS_HEAD.len()];
    head[..4].copy_from_slice(&(length as i32).to_be_bytes());
    head[5..13].copy_from_slice(&handle.to_be_bytes());
    head[20..].copy_from_slice(&tables.to_be_bytes());
}

/// Completes a frame like [`end_success`], and adds an application status text.
pub fn end_success_with_text(out: &mut Vec<u8>, start: usize, handle: i64, tables: u16, text: &str) {
    let frame = out.split_off(start);
    let tables = Tables { count: tables, bytes: &frame[SUCCESS_HEAD.len()..] };
    Response { app_status_text: Some(text), ..Response::success(handle, tables) }.write(out);
}

/// Appends a failure as a frame.
pub fn write_failure(out: &mut Vec<u8>, handle: i64, status: Status, text: &str) {
    Response::failure(handle, status, text).write(out);
}

impl<'a> Tables<'a> {
    /// Returns a reader for each table. Expects table lengths validated by [`Response::read`].
    pub fn iter(&self) -> impl Iterator<Item = Result<TableReader<'a>, CodecError>> + use<'a> {
        let mut cursor = Cursor::new(self.bytes);
        (0..self.count).map(move |_| {
            let length = cursor.count32("table length")?;
            TableReader::new(cursor.take(length, "table")?)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::table::tests::hex;
    use crate::{
        codec::{TableHeader, TableWriter},
        types::Type,
        value::Value,
    };
    use proptest::{collection, prelude::*, sample};

    /// This constant and `VIOLATION` are the published example responses 9 and 10.
    const ONE_TABLE: &str = "00 0000000000000007 00 01 80 00000002 0001 0000003e 00000013 80 0002 06 09 \
         00000002 4944 00000004 4e414d45 00000002 0000000f 0000000000000001 00000003 616263 \
         0000000c 8000000000000000 ffffffff";
    const VIOLATION: &str = "00 0000000000000007 20 fe 00000022 \
         564f4c544442204552524f523a20434f4e53545241494e542056494f4c4154494f4e 80 00000000 0000";

    fn encode_body(response: &Response<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        response.write(&mut out);
        assert_eq!(out[..4], (out.len() as i32 - 4).to_be_bytes());
        out.split_off(4)
    }

    #[test]
    fn success_matches_published_example() {
        let header = TableHeader::new([("ID", Type::BigInt), ("NAME", crate::types::VARCHAR_DEFAULT)]);
        let mut bytes = Vec::new();
        let mut table = TableWriter::new(&mut bytes, &header);
        table.row(|row| {
            row.put_i64(1).put_str("abc");
        });
        table.row(|row| {
            row.put_null().put_null();
        });
        table.finish();

        let tables = Tables { count: 1, bytes: &bytes };
        let response = Response { round_trip_ms: 2, ..Response::success(7, tables) };
        assert_eq!(encode_body(&response), hex(ONE_TABLE));

        let body = hex(ONE_TABLE);
        let read = Response::read(&body).unwrap();
        assert_eq!(read, response);
        let table = read.tables.iter().next().unwrap().unwrap();
        assert_eq!(table.to_values().unwrap()[0], [Value::BigInt(1), Value::Varchar("abc".into())]);
    }

    #[test]
    fn failure_matches_published_example() {
        let response = Response::failure(7, Status::GracefulFailure, "VOLTDB ERROR: CONSTRAINT VIOLATION");
        assert_eq!(encode_body(&response), hex(VIOLATION));
        assert_eq!(Response::read(&hex(VIOLATION)), Ok(response));
    }

    #[test]
    fn fast_path_matches_general_encoding() {
        let bytes = hex(ONE_TABLE);
        let tables = Tables { count: 1, bytes: &bytes[18..] };
        let mut fast = Vec::new();
        write_success(&mut fast, i64::MIN + 1, tables);
        assert_eq!(fast[4..], encode_body(&Response::success(i64::MIN + 1, tables)));
        assert_eq!(Response::read(&fast[4..]).unwrap().tables, tables);
    }

    #[test]
    fn app_status_text_is_redacted_only_after_a_failure() {
        let id = "4111111111111111";
        for (status, expected) in [(Status::Success, id), (Status::UserAbort, "************1111")] {
            let response =
                Response { status, app_status_text: Some(id), ..Response::success(1, Tables::default()) };
            assert_eq!(Response::read(&encode_body(&response)).unwrap().app_status_text, Some(expected));
        }
    }

    #[test]
    fn app_status_text_adds_empty_status_text() {
        let response = Response {
            app_status: 5,
            app_status_text: Some("late"),
            ..Response::success(1, Tables::default())
        };

        let body = encode_body(&response);
        assert_eq!(body[9], 0xa0);

        let read = Response::read(&body).unwrap();
        assert_eq!((read.status_text, read.app_status, read.app_status_text), (Some(""), 5, Some("late")));
    }

    #[test]
    fn oversized_result_becomes_operational_failure() {
        let bytes = vec![0; FRAME_BYTES_MAX];
        let mut out = b"earlier".to_vec();
        write_success(&mut out, 3, Tables { count: 1, bytes: &bytes });

        let read = Response::read(&out.strip_prefix(b"earlier").unwrap()[4..]).unwrap();
        assert_eq!(
            (read.handle, read.status, read.status_text),
            (3, Status::OperationalFailure, Some(TOO_LONG))
        );
    }

    #[test]
    fn decode_errors_name_the_field() {
        let check = |bytes: &str, message: &str| {
            let body = hex(bytes);
            assert_eq!(Response::read(&body).unwrap_err().to_string(), message);
        };
        check("01", "malformed response: response: unknown version 1");
        check("00 0000000000000007 00 63", "malformed response: unknown status code 99");
        check("00 0000000000000007 40 01", "malformed response: present fields: unknown version 64");
        check(
            "00 0000000000000007 00 01 80 00000000 0001 0000003e",
            "malformed response: table: expected 62 bytes, found 0",
        );
        check(
            "00 0000000000000007 00 01 80 00000000 0000 00",
            "malformed response: response: 1 trailing bytes",
        );
    }

    proptest! {
        #[test]
        fn corrupt_input_does_not_panic(
            example in sample::select(vec![ONE_TABLE, VIOLATION]),
            changes in collection::vec((any::<sample::Index>(), any::<u8>()), 0..4),
            end in any::<sample::Index>(),
        ) {
            let mut bytes = hex(example);
            for (index, byte) in changes {
                *index.get_mut(&mut bytes) = byte;
            }
            let truncated = &bytes[..end.index(bytes.len() + 1)];
            for bytes in [&bytes, truncated] {
                if let Ok(response) = Response::read(bytes) {
                    for table in response.tables.iter().flatten() {
                        let _ = table.to_values();
                    }
                }
            }
        }
    }
}
