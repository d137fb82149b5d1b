//! Tests of persisted group state: its encoding, restoration and handling of corrupt data.

use super::*;
use rand::{RngExt, SeedableRng, rngs::SmallRng};

fn example() -> Vec<u8> {
    let mut groups = groups();
    let request = JoinGroup { client_host: "h".into(), ..static_join("i") };
    groups.join(request, 0xabc, 1, 0);

    let member_id = format!("i-{:032x}", 0xabc);
    groups.sync(sync_request(1, &member_id, &[(&member_id, "p0")]), 2, 0);
    persist(&groups.drain()).unwrap().1.unwrap()
}

#[test]
fn encoding_matches_golden_bytes() {
    let mut expected = vec![1];
    expected.extend([0, 0, 0, 1]); // generation
    expected.extend([0, 0, 4, 1]); // reserved up to 1025
    expected.extend(b"\x00\x08consumer");
    expected.extend(b"\x01\x00\x05range");
    expected.extend(b"\x01\x00\x22i-00000000000000000000000000000abc");

    expected.extend([0, 0, 0, 1]); // one member
    expected.extend(b"\x00\x22i-00000000000000000000000000000abc");
    expected.extend(b"\x01\x00\x01i");
    expected.extend(b"\x00\x01c");
    expected.extend(b"\x00\x01h");
    expected.extend([0, 0, 0x27, 0x10]); // 10 s
    expected.extend([0, 0, 0x4e, 0x20]); // 20 s
    expected.extend(b"\x00\x00\x00\x06topics");
    expected.extend(b"\x00\x00\x00\x02p0");
    assert_eq!(example(), expected);
}

#[test]
fn restored_group_does_not_rebalance() {
    let mut before = groups();
    let (generation, state) = stable(&mut before, 3, 0);
    let mut groups = groups();
    groups.restore("g", &state, 50_000).unwrap();
    assert_eq!(groups.describe("g"), before.describe("g"));

    for number in 1..=3u64 {
        let member_id = id(u128::from(number));
        heartbeat(&mut groups, &identity(generation, &member_id), 51_000).unwrap();
        groups.sync(sync_request(generation, &member_id, &[]), number, 52_000);
        assert_eq!(synced(&groups.drain(), number), Some(Ok(Bytes::from(number.to_string()))));
    }

    assert_eq!(state_of(&groups), "Stable");
    groups.tick(62_000);
    assert_ne!(state_of(&groups), "Stable", "restored sessions must expire");
}

#[test]
fn restored_group_reserves_generation_before_use() {
    let mut groups = groups();
    let (generation, state) = stable(&mut groups, 1, 0);
    let mut highest = generation;
    let mut durable = state;

    for _ in 0..3 {
        groups = Groups::new(config(0));
        groups.restore("g", &durable, 0).unwrap();
        let known = groups.describe("g").unwrap().members.first().map(|member| member.member_id.clone());
        groups.join(join_request(&known.unwrap_or_default()), 77, 5, 0);

        let effects = groups.drain();
        assert_eq!(joined(&effects, 5), None);

        let (change, state) = persist(&effects).expect("a reservation is persisted");
        // The join keeps waiting even if its deadline passes while the write is in flight.
        groups.tick(20_000);
        assert!(groups.drain().is_empty());

        durable = state.unwrap();
        groups.persisted("g", change, true, 20_000);
        let response = joined(&groups.drain(), 5).unwrap().unwrap();
        assert!(response.generation > highest);
        highest = response.generation;
        // The member never syncs, so the next iteration restores only the reservation.
    }
}

#[test]
fn failed_reservation_is_retried() {
    let mut groups = groups();
    let (_, state) = stable(&mut groups, 1, 0);
    groups = Groups::new(config(0));
    groups.restore("g", &state, 0).unwrap();
    groups.join(join_request(&id(1)), 0, 5, 0);

    let (change, _) = persist(&groups.drain()).unwrap();
    groups.persisted("g", change, false, 0);
    assert_eq!(join_error(&groups.drain(), 5), GroupError::CoordinatorNotAvailable);

    groups.join(join_request(&id(1)), 0, 6, 100);
    let (change, _) = persist(&groups.drain()).unwrap();
    groups.persisted("g", change, true, 100);
    assert!(joined(&groups.drain(), 6).unwrap().is_ok());
}

#[test]
fn later_change_preserves_reservation() {
    let reserved = |state: &[u8]| i32::from_be_bytes(state[5..9].try_into().unwrap());
    let mut groups = groups();
    let (_, state) = stable(&mut groups, 1, 0);
    groups = Groups::new(config(0));
    groups.restore("g", &state, 0).unwrap();
    groups.join(join_request(&id(1)), 0, 5, 0);

    let (change, reservation) = persist(&groups.drain()).unwrap();
    // The group becomes empty while the reservation is in flight.
    let (_, effects) = leave(&mut groups, &id(1), 100);
    assert_eq!(join_error(&effects, 5), GroupError::UnknownMemberId);

    let (_, empty) = persist(&effects).unwrap();
    assert!(reserved(&empty.unwrap()) >= reserved(&reservation.unwrap()));

    groups.persisted("g", change, true, 100);
    assert!(groups.drain().is_empty());
}

#[test]
fn restore_rejects_invalid_duplicate_and_excess_groups() {
    let mut groups = Groups::new(Config { groups_max: 1, ..config(0) });
    assert_eq!(groups.restore("", &example(), 0), Err(StateError::GroupId));
    groups.restore("g", &example(), 0).unwrap();
    assert_eq!(groups.restore("g", &example(), 0), Err(StateError::AlreadyExists("g".into())));
    assert_eq!(groups.restore("h", &example(), 0), Err(StateError::TooManyGroups));
}

#[test]
fn corrupt_state_error_names_field() {
    let restore = |state: &[u8]| groups().restore("g", state, 0);
    let good = example();
    for length in 0..good.len() {
        assert!(restore(&good[..length]).is_err(), "truncated to {length} bytes");
    }

    let mut longer = good.clone();
    longer.push(0);
    assert_eq!(restore(&longer), Err(StateError::Trailing { left: 1 }));

    let with = |position: usize, byte: u8| {
        let mut state = good.clone();
        state[position] = byte;
        restore(&state)
    };
    assert_eq!(with(0, 2), Err(StateError::Version(2)));
    assert!(matches!(with(1, 0xff), Err(StateError::Value { field: "generation", .. })));
    assert!(matches!(with(1, 0x7f), Err(StateError::Inconsistent { field: "generation_reserved" })));
    assert!(matches!(with(9, 0xff), Err(StateError::TooLarge { field: "protocol_type", .. })));
    assert!(matches!(with(11, 0xff), Err(StateError::NotUtf8 { field: "protocol_type" })));
    assert!(matches!(with(19, 2), Err(StateError::Value { field: "protocol_name", .. })));
    assert!(matches!(with(30, b'j'), Err(StateError::Inconsistent { field: "leader" })));
    assert!(matches!(with(64, 0xff), Err(StateError::TooLarge { field: "members", .. })));

    let member_offset = 68;
    let count_offset = 67;
    let mut twice = good.clone();
    twice.extend_from_slice(&good[member_offset..]);
    twice[count_offset] = 2;
    assert!(matches!(restore(&twice), Err(StateError::Duplicate { .. })));
}

#[test]
fn mutated_state_does_not_panic() {
    let mut rng = SmallRng::seed_from_u64(5);
    let (_, good) = stable(&mut groups(), 3, 0);
    let mut accepted = 0;
    for _ in 0..30_000 {
        let mut state = good.clone();
        for _ in 0..rng.random_range(1..4) {
            let position = rng.random_range(0..state.len());
            state[position] = rng.random();
        }

        let mut groups = groups();
        if groups.restore("g", &state, 0).is_ok() {
            accepted += 1;
            groups.join(join_request(""), 9, 1, 0);
            groups.tick(u64::MAX);
            groups.describe("g");
            groups.drain();
        }
    }

    assert!(accepted > 1_000, "too few mutated states were accepted: {accepted}");
}
