//! Typed calls to system procedures. [`system_call!`] declares each procedure once, with its name, a
//! parameter struct and a result type. The caller fills in the struct, and the procedure receives it and
//! returns the result. This module encodes and decodes both; the encoding is never persisted.
//!
//! [`system_call!`]: crate::system_call::system_call

use crate::{
    abort::Abort,
    procedure::{Code, Kind, Procedure},
    transaction::{MultiTx, Tx},
};
use bytes::{Buf, Bytes, BytesMut};
use tollgate_schema::codec::{
    response::{Response, ResponseError},
    status::Status,
};

/// A value that can be passed to or returned from a system procedure.
pub trait Message: Sized {
    /// Appends the encoded value to `out`.
    fn write(&self, out: &mut Vec<u8>);
    /// Decodes a value from the front of `from`. Returns `None` if the input is truncated or invalid.
    fn read(from: &mut BytesMut) -> Option<Self>;
}

/// The parameters of a system procedure call.
pub trait SystemCall: Message + 'static {
    const NAME: &'static str;
    /// The result type of the procedure.
    type Answer: Message;

    /// Returns the partitioning key, or `None` if the caller specifies the partition or the call is
    /// multi-partition.
    fn key(&self) -> Option<&str> {
        None
    }
}

/// Declares a type that implements `Message`: a struct with public fields or a fieldless enum.
#[macro_export]
macro_rules! message {
    ($(#[$about:meta])* struct $name:ident {
        $($(#[$about_field:meta])* $field:ident: $type:ty,)*
    }) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name {
            $($(#[$about_field])* pub $field: $type,)*
        }

        impl $crate::system_call::Message for $name {
            #[allow(unused_variables, reason = "the struct may have no fields")]
            fn write(&self, out: &mut Vec<u8>) {
                $($crate::system_call::Message::write(&self.$field, out);)*
            }

            #[allow(unused_variables, reason = "the struct may have no fields")]
            fn read(from: &mut bytes::BytesMut) -> Option<$name> {
                Some($name { $($field: $crate::system_call::Message::read(from)?,)* })
            }
        }
    };
    ($(#[$about:meta])* enum $name:ident {
        $($(#[$about_variant:meta])* $variant:ident,)*
    }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$about_variant])* $variant,)*
        }

        impl $crate::system_call::Message for $name {
            fn write(&self, out: &mut Vec<u8>) {
                out.push(*self as u8);
            }

            fn read(from: &mut bytes::BytesMut) -> Option<$name> {
                let [number] = $crate::system_call::take(from)?;
                [$($name::$variant,)*].get(usize::from(number)).copied()
            }
        }
    };
}

/// Declares a system procedure call: `Name("@Procedure") -> Output { parameter: type, … }`.
///
/// Write `Name("@Procedure" by parameter)` to partition the call by a string parameter.
#[macro_export]
macro_rules! system_call {
    ($(#[$about:meta])* $name:ident($procedure:literal $(by $key:ident)?) -> $answer:ty {
        $($(#[$about_field:meta])* $field:ident: $type:ty,)*
    }) => {
        $crate::system_call::message! {
            $(#[$about])*
            struct $name { $($(#[$about_field])* $field: $type,)* }
        }

        impl $crate::system_call::SystemCall for $name {
            const NAME: &'static str = $procedure;
            type Answer = $answer;

            $(fn key(&self) -> Option<&str> {
                Some(&self.$key)
            })?
        }
    };
}

pub use message;
pub use system_call;

impl Procedure {
    /// Creates a single-partition system procedure.
    pub fn system<C: SystemCall>(
        code: impl Fn(&mut Tx<'_>, C) -> Result<C::Answer, Abort> + Send + Sync + 'static,
    ) -> Procedure {
        let code = Code::Single(Box::new(move |tx, parameters, results| {
            results.message(&code(tx, read_call(parameters)?)?);
            Ok(())
        }));
        Procedure::new(C::NAME, Vec::new(), Kind::Directed, code).internal()
    }

    /// Creates a multi-partition system procedure.
    pub fn system_multi<C: SystemCall>(
        code: impl Fn(&mut MultiTx<'_>, C) -> Result<C::Answer, Abort> + Send + Sync + 'static,
    ) -> Procedure {
        let code = Code::Multi(Box::new(move |tx, parameters, results| {
            results.message(&code(tx, read_call(parameters)?)?);
            Ok(())
        }));
        Procedure::new(C::NAME, Vec::new(), Kind::Multi, code).internal()
    }
}

/// Decodes a message that fills all of `from`.
fn read_whole<M: Message>(mut from: BytesMut) -> Option<M> {
    let message = M::read(&mut from)?;
    from.is_empty().then_some(message)
}

fn read_call<C: SystemCall>(parameters: &[u8]) -> Result<C, Abort> {
    read_whole(BytesMut::from(parameters))
        .ok_or_else(|| Abort::Internal(format!("cannot decode the parameters of {}", C::NAME)))
}

/// The status text of a response that has no result.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct FailedResponse(pub String);

/// Decodes the result of a completed call from its response frame, without copying byte fields.
///
/// # Errors
///
/// Returns the status text if the result was too large for a response.
pub fn decode_response<A: Message>(frame: Vec<u8>) -> Result<A, FailedResponse> {
    const WELL_FORMED: &str = "server-generated frames are well formed";

    let response: Result<_, ResponseError> = Response::from_frame(&frame);
    let response = response.expect(WELL_FORMED);
    if response.status != Status::Success {
        return Err(FailedResponse(response.status_text.unwrap_or_default().to_string()));
    }

    let length = size_of::<i32>();
    let start = response.tables.bytes.as_ptr() as usize - frame.as_ptr() as usize + length;
    let mut from = BytesMut::from(Bytes::from(frame));
    from.advance(start);
    Ok(read_whole(from).expect(WELL_FORMED))
}

/// Consumes the first `N` bytes, or returns `None` if there are fewer.
pub fn take<const N: usize>(from: &mut BytesMut) -> Option<[u8; N]> {
    let bytes = *from.first_chunk()?;
    from.advance(N);
    Some(bytes)
}

macro_rules! numbers {
    ($($type:ty, $is_number:expr;)*) => {$(
        impl Message for $type {
            fn write(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_be_bytes());
            }

            fn read(from: &mut BytesMut) -> Option<$type> {
                take(from).map(<$type>::from_be_bytes).filter($is_number)
            }
        }
    )*};
}

// The minimum signed value represents NULL in tables, so it is rejected.
numbers! {
    i16, |&number| number != i16::MIN;
    i32, |&number| number != i32::MIN;
    i64, |&number| number != i64::MIN;
    u16, |_| true;
    u32, |_| true;
    u64, |_| true;
}

impl Message for () {
    fn write(&self, _out: &mut Vec<u8>) {}

    fn read(_from: &mut BytesMut) -> Option<()> {
        Some(())
    }
}

impl Message for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn read(from: &mut BytesMut) -> Option<bool> {
        take(from).map(|[byte]| byte != 0)
    }
}

fn write_length(length: usize, out: &mut Vec<u8>) {
    u32::try_from(length).expect("a message is shorter than 4 GiB").write(out);
}

/// Decodes to bytes that can be modified in place.
impl Message for BytesMut {
    fn write(&self, out: &mut Vec<u8>) {
        write_length(self.len(), out);
        out.extend_from_slice(self);
    }

    fn read(from: &mut BytesMut) -> Option<BytesMut> {
        let length = u32::read(from)? as usize;
        (length <= from.len()).then(|| from.split_to(length))
    }
}

impl Message for Bytes {
    fn write(&self, out: &mut Vec<u8>) {
        write_length(self.len(), out);
        out.extend_from_slice(self);
    }

    fn read(from: &mut BytesMut) -> Option<Bytes> {
        BytesMut::read(from).map(BytesMut::freeze)
    }
}

impl<const N: usize> Message for [u8; N] {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn read(from: &mut BytesMut) -> Option<[u8; N]> {
        take(from)
    }
}

impl Message for String {
    fn write(&self, out: &mut Vec<u8>) {
        write_length(self.len(), out);
        out.extend_from_slice(self.as_bytes());
    }

    fn read(from: &mut BytesMut) -> Option<String> {
        let length = u32::read(from)? as usize;
        let text = std::str::from_utf8(from.get(..length)?).ok()?.to_string();
        from.advance(length);
        Some(text)
    }
}

/// Lets display-only results use JSON instead of a dedicated type.
impl Message for serde_json::Value {
    fn write(&self, out: &mut Vec<u8>) {
        self.to_string().write(out);
    }

    fn read(from: &mut BytesMut) -> Option<serde_json::Value> {
        serde_json::from_str(&String::read(from)?).ok()
    }
}

impl<M: Message> Message for Option<M> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        if let Some(message) = self {
            message.write(out);
        }
    }

    fn read(from: &mut BytesMut) -> Option<Option<M>> {
        if bool::read(from)? { M::read(from).map(Some) } else { Some(None) }
    }
}

impl<M: Message> Message for Vec<M> {
    fn write(&self, out: &mut Vec<u8>) {
        write_length(self.len(), out);
        for message in self {
            message.write(out);
        }
    }

    fn read(from: &mut BytesMut) -> Option<Vec<M>> {
        (0..u32::read(from)?).map(|_| M::read(from)).collect()
    }
}

#[cfg(test)]
#[allow(unreachable_pub, reason = "the macros always declare public types")]
mod tests {
    use super::*;
    use crate::results::Results;
    use proptest::prelude::*;
    use tollgate_schema::codec::response::{self, Tables};

    message! {
        enum Verdict {
            Good,
            Bad,
        }
    }

    message! {
        struct Part {
            index: i32,
            bytes: Bytes,
        }
    }

    message! {
        struct Whole {
            verdict: Verdict,
            name: String,
            number: i64,
            maybe: Option<String>,
            id: [u8; 3],
            parts: Vec<Part>,
        }
    }

    system_call! {
        Echo("@Echo" by name) -> Whole {
            name: String,
            whole: Whole,
        }
    }

    fn whole() -> impl Strategy<Value = Whole> {
        let part = (0..i32::MAX, any::<Vec<u8>>());
        let part = part.prop_map(|(index, bytes)| Part { index, bytes: bytes.into() });
        let parts = proptest::collection::vec(part, 0..5);
        let fields = (
            any::<bool>(),
            any::<String>(),
            1 - i64::MAX..,
            any::<Option<String>>(),
            any::<[u8; 3]>(),
            parts,
        );

        fields.prop_map(|(is_good, name, number, maybe, id, parts)| {
            let verdict = if is_good { Verdict::Good } else { Verdict::Bad };
            Whole { verdict, name, number, maybe, id, parts }
        })
    }

    proptest! {
        #[test]
        fn messages_round_trip(whole in whole()) {
            let call = Echo { name: "n".to_string(), whole };
            let mut set = Vec::new();
            call.write(&mut set);

            let read = Echo::read(&mut BytesMut::from(&set[..]));
            prop_assert_eq!(read.as_ref(), Some(&call));
            prop_assert_eq!(call.key(), Some("n"));

            let mut tables = Vec::new();
            let mut frame = Vec::new();
            let mut results = Results::new(&mut tables);
            results.message(&call.whole);
            let count = results.tables();
            response::write_success(&mut frame, 7, Tables { count, bytes: &tables });
            prop_assert_eq!(decode_response(frame), Ok(call.whole));
        }
    }
}
