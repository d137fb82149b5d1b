//! Encodes and decodes the persisted state of a group. The decoder checks every length against its limit and
//! the remaining input before allocating.
//!
//! Integers are big-endian. `text` is UTF-8 with a `u16` length prefix, and `blob` is bytes with a `u32`
//! length prefix. `text?` is a `u8` flag, followed by a `text` if the flag is 1.
//!
//! | Type | Field |
//! |---|---|
//! | `u8` | format version, always 1 |
//! | `i32` | generation, at least 0 |
//! | `i32` | highest reserved generation, at least the generation |
//! | `text` | protocol type |
//! | `text?` | protocol name, absent if and only if there are no members |
//! | `text?` | leader's member ID, absent if and only if there are no members |
//! | `u32` | member count; the remaining fields repeat for each member, in ID order |
//! | `text` | member ID |
//! | `text?` | instance ID |
//! | `text` | client ID |
//! | `text` | client host |
//! | `u32` | session timeout in milliseconds |
//! | `u32` | rebalance timeout in milliseconds |
//! | `blob` | metadata for the selected protocol |
//! | `blob` | assignment |
//!
//! Trailing bytes are an error.

use super::{
    error::StateError,
    group::{Group, Phase},
    limits,
    limits::GENERATIONS_RESERVED,
    member::Member,
};
use bytes::{Buf, BufMut, Bytes};

const VERSION: u8 = 1;

pub(super) fn write(group: &Group) -> Vec<u8> {
    // Never shrink an earlier reservation, including one that is still in flight.
    let reserving = group.pending_reservation.map_or(0, |(_, reserved)| reserved);
    let reserved = group.generation.saturating_add(GENERATIONS_RESERVED);
    let reserved = reserved.max(group.generation_reserved).max(reserving);

    let mut out = header(group, reserved);
    let protocol = group.protocol_name.as_deref();
    put_optional(&mut out, protocol);
    put_optional(&mut out, group.leader.as_deref());

    out.put_u32(group.members.len() as u32);
    for member in group.members.values() {
        put_text(&mut out, &member.id);
        put_optional(&mut out, member.instance_id.as_deref());
        put_text(&mut out, &member.client_id);
        put_text(&mut out, &member.client_host);
        out.put_u32(member.session_timeout_ms);
        out.put_u32(member.rebalance_timeout_ms);
        put_blob(&mut out, &member.metadata(protocol.unwrap_or_default()));
        put_blob(&mut out, &member.assignment);
    }

    out
}

/// Encodes a state that has no members and only reserves generations up to `reserved`.
pub(super) fn write_reservation(group: &Group, reserved: i32) -> Vec<u8> {
    let mut out = header(group, reserved);
    put_optional(&mut out, None);
    put_optional(&mut out, None);
    out.put_u32(0);
    out
}

fn header(group: &Group, reserved: i32) -> Vec<u8> {
    let mut out = vec![VERSION];
    out.put_i32(group.generation);
    out.put_i32(reserved);
    put_text(&mut out, &group.protocol_type);
    out
}

/// Appends a length-prefixed string. Request validation keeps all strings well below 64 KiB.
fn put_text(out: &mut Vec<u8>, text: &str) {
    debug_assert!(text.len() <= usize::from(u16::MAX));
    out.put_u16(text.len() as u16);
    out.put_slice(text.as_bytes());
}

fn put_optional(out: &mut Vec<u8>, text: Option<&str>) {
    out.put_u8(u8::from(text.is_some()));
    if let Some(text) = text {
        put_text(out, text);
    }
}

fn put_blob(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

/// Decodes a group. Members keep their assignments, and their sessions restart at `now_ms`.
pub(super) fn read(id: &str, state: &[u8], now_ms: u64) -> Result<Group, StateError> {
    let mut reader = Reader(state);
    let version = reader.u8("version")?;
    if version != VERSION {
        return Err(StateError::Version(version));
    }

    let mut group = Group::new(id);
    group.generation = reader.not_negative("generation")?;
    group.generation_reserved = reader.not_negative("generation_reserved")?;
    if group.generation_reserved < group.generation {
        return Err(StateError::Inconsistent { field: "generation_reserved" });
    }

    group.generation_floor = group.generation_reserved.saturating_add(1);
    group.protocol_type = reader.text("protocol_type", limits::PROTOCOL_NAME_BYTES_MAX)?;
    group.protocol_name = reader.optional("protocol_name", limits::PROTOCOL_NAME_BYTES_MAX)?;
    group.leader = reader.optional("leader", limits::MEMBER_ID_BYTES_MAX)?;

    let count = reader.u32("members")?;
    reader.check_limit("members", count, limits::MEMBERS_MAX)?;
    let protocol = group.protocol_name.clone().unwrap_or_default();
    for _ in 0..count {
        let mut member = reader.member(&protocol)?;
        member.reset_deadline(now_ms);
        if let Some(instance_id) = &member.instance_id
            && group.instances.insert(instance_id.clone(), member.id.clone()).is_some()
        {
            return Err(StateError::Duplicate { field: "instance_id" });
        }

        if group.members.insert(member.id.clone(), member).is_some() {
            return Err(StateError::Duplicate { field: "member_id" });
        }
    }

    if !reader.0.is_empty() {
        return Err(StateError::Trailing { left: reader.0.len() });
    }

    check(&group)?;
    group.phase = if group.members.is_empty() { Phase::Empty } else { Phase::Stable };
    Ok(group)
}

fn check(group: &Group) -> Result<(), StateError> {
    let empty = group.members.is_empty();
    if group.protocol_name.is_none() != empty || (!empty && group.protocol_type.is_empty()) {
        return Err(StateError::Inconsistent { field: "protocol_name" });
    }

    let leader_fits = match &group.leader {
        Some(leader) => group.members.contains_key(leader),
        None => empty,
    };
    if leader_fits { Ok(()) } else { Err(StateError::Inconsistent { field: "leader" }) }
}

/// A cursor over the unread input.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize, field: &'static str) -> Result<&'a [u8], StateError> {
        let left = self.0.len();
        let (taken, rest) =
            self.0.split_at_checked(count).ok_or(StateError::Truncated { field, needed: count, left })?;
        self.0 = rest;
        Ok(taken)
    }

    fn check_limit(&self, field: &'static str, value: u32, max: usize) -> Result<usize, StateError> {
        let value = usize::try_from(value).unwrap_or(usize::MAX);
        if value > max { Err(StateError::TooLarge { field, value, most: max }) } else { Ok(value) }
    }

    fn u8(&mut self, field: &'static str) -> Result<u8, StateError> {
        Ok(self.take(1, field)?.get_u8())
    }

    fn u32(&mut self, field: &'static str) -> Result<u32, StateError> {
        Ok(self.take(4, field)?.get_u32())
    }

    fn not_negative(&mut self, field: &'static str) -> Result<i32, StateError> {
        let value = self.take(4, field)?.get_i32();
        if value < 0 { Err(StateError::Value { field, value: i64::from(value) }) } else { Ok(value) }
    }

    fn text(&mut self, field: &'static str, max: usize) -> Result<String, StateError> {
        let length = self.take(2, field)?.get_u16();
        let length = self.check_limit(field, u32::from(length), max)?;
        let text = std::str::from_utf8(self.take(length, field)?);
        text.map(str::to_owned).map_err(|_| StateError::NotUtf8 { field })
    }

    fn optional(&mut self, field: &'static str, max: usize) -> Result<Option<String>, StateError> {
        match self.u8(field)? {
            0 => Ok(None),
            1 => self.text(field, max).map(Some),
            other => Err(StateError::Value { field, value: i64::from(other) }),
        }
    }

    fn blob(&mut self, field: &'static str, max: usize) -> Result<Bytes, StateError> {
        let length = self.u32(field)?;
        let length = self.check_limit(field, length, max)?;
        Ok(Bytes::copy_from_slice(self.take(length, field)?))
    }

    fn member(&mut self, protocol: &str) -> Result<Member, StateError> {
        let id = self.text("member_id", limits::MEMBER_ID_BYTES_MAX)?;
        if id.is_empty() {
            return Err(StateError::Inconsistent { field: "member_id" });
        }

        Ok(Member {
            id,
            instance_id: self.optional("instance_id", limits::INSTANCE_ID_BYTES_MAX)?,
            client_id: self.text("client_id", limits::CLIENT_ID_BYTES_MAX)?,
            client_host: self.text("client_host", limits::CLIENT_HOST_BYTES_MAX)?,
            session_timeout_ms: self.u32("session_timeout_ms")?,
            rebalance_timeout_ms: self.u32("rebalance_timeout_ms")?,
            protocols: vec![(protocol.to_owned(), self.blob("metadata", limits::METADATA_BYTES_MAX)?)],
            assignment: self.blob("assignment", limits::ASSIGNMENT_BYTES_MAX)?,
            join_waiter: None,
            sync_waiter: None,
            is_new: false,
            deadline_ms: 0,
        })
    }
}
