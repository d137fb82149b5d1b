//! JSON encoding for the results of system procedures that the HTTP API returns unchanged.

/// Implements `Message` for serde types by encoding them as JSON text.
#[macro_export]
macro_rules! json_message {
    ($($type:ty),+) => {$(
        impl tollgate_procedures::system_call::Message for $type {
            fn write(&self, out: &mut Vec<u8>) {
                serde_json::to_string(self).expect("all map keys are strings").write(out);
            }

            fn read(from: &mut bytes::BytesMut) -> Option<$type> {
                serde_json::from_str(&String::read(from)?).ok()
            }
        }
    )+};
}

pub use json_message;
