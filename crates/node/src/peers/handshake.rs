//! Negotiates checksums on a connection without TLS. Each side appends a checksum to its first JSON message,
//! encoded as whitespace so that earlier versions ignore it. If both did, all later bytes are checksummed.

use super::link::invalid;
use std::io;

/// The progress of the negotiation.
#[derive(Default)]
pub(super) struct Handshake {
    has_sent: bool,
    peer_has_checksums: bool,
}

/// Returns the CRC-32C of `json`, least significant bit first, with a space for 0 and a tab for 1.
fn trailer(json: &[u8]) -> [u8; 32] {
    let crc = crc32c::crc32c(json);
    std::array::from_fn(|bit| if (crc >> bit) & 1 == 0 { b' ' } else { b'\t' })
}

impl Handshake {
    pub(super) fn add_checksum(&mut self, json: &mut Vec<u8>) {
        json.extend(trailer(json));
        self.has_sent = true;
    }

    pub(super) fn verify(&mut self, message: &[u8]) -> io::Result<()> {
        let (json, found) = message.split_at(message.trim_ascii_end().len());
        self.peer_has_checksums = !found.is_empty();
        if self.peer_has_checksums && found != trailer(json) {
            return Err(invalid("checksum mismatch in the peer's first message"));
        }
        Ok(())
    }

    pub(super) fn is_agreed(&self) -> bool {
        self.has_sent && self.peer_has_checksums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_corrupt_greeting_and_accepts_older_version() {
        let (mut handshake, mut message) = (Handshake::default(), br#"{"epoch":12}"#.to_vec());
        handshake.add_checksum(&mut message);
        let mut agrees = |message: &[u8]| {
            handshake.verify(message).ok()?;
            serde_json::from_slice::<serde_json::Value>(message).ok().map(|_| handshake.is_agreed())
        };
        assert_eq!((agrees(&message), agrees(b"{}")), (Some(true), Some(false)));
        for bit in 0..8 * message.len() {
            let mut corrupt = message.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(agrees(&corrupt), None, "bit {bit}");
        }
    }
}
