//! Tests of session, join and sync timeouts.

use super::*;

#[test]
fn initial_delay_extends_up_to_rebalance_timeout() {
    let mut groups = Groups::new(config(3_000));
    groups.join(join_request(""), 1, 1, 0);
    assert_eq!(groups.next_deadline_ms(), Some(3_000));

    let mut now_ms = 0;
    for number in 2..30u64 {
        now_ms = number * 1_000;
        groups.tick(now_ms);
        if !groups.drain().is_empty() {
            break;
        }

        groups.join(join_request(""), u128::from(number), number, now_ms);
    }

    assert_eq!(now_ms, 20_000, "the rebalance timeout limits the delay");

    let mut groups = Groups::new(config(3_000));
    groups.join(join_request(""), 1, 1, 0);
    groups.join(join_request(""), 2, 2, 1_000);
    groups.tick(3_000);
    assert!(groups.drain().is_empty(), "a new member must extend the delay");

    groups.tick(6_000);
    assert_eq!(groups.drain().len(), 2, "the delay must end when no new member joins");
}

#[test]
fn member_is_removed_after_session_timeout() {
    let mut groups = groups();
    let (generation, _) = stable(&mut groups, 2, 0);
    for now_ms in [3_000, 6_000, 9_000] {
        heartbeat(&mut groups, &identity(generation, &id(1)), now_ms).unwrap();
    }

    groups.tick(9_999);
    assert_eq!(state_of(&groups), "Stable");

    groups.tick(10_000);
    assert_eq!(state_of(&groups), "PreparingRebalance");

    let gone = heartbeat(&mut groups, &identity(generation, &id(2)), 10_000);
    assert_eq!(gone, Err(GroupError::UnknownMemberId));
}

#[test]
fn slow_member_causes_one_extra_rebalance() {
    let mut groups = groups();
    let (generation, _) = stable(&mut groups, 2, 0);
    groups.join(join_request(&id(1)), 0, 10, 0);

    // Member 2 keeps sending heartbeats but does not rejoin.
    for now_ms in (0..20_000).step_by(3_000) {
        groups.tick(now_ms);
        let response = heartbeat(&mut groups, &identity(generation, &id(2)), now_ms);
        assert_eq!(response, Err(GroupError::RebalanceInProgress));
    }

    groups.tick(20_000);
    let response = joined(&groups.drain(), 10).unwrap().unwrap();
    assert_eq!((response.generation, response.members.len()), (generation + 1, 1));

    groups.sync(sync_request(generation + 1, &id(1), &[(&id(1), "all")]), 11, 20_000);
    let (change, _) = persist(&groups.drain()).unwrap();
    groups.persisted("g", change, true, 20_000);

    // Member 2 rejoins too late and is rejected. It then joins as a new member, causing one more rebalance.
    groups.join(join_request(&id(2)), 0, 12, 21_000);
    assert_eq!(join_error(&groups.drain(), 12), GroupError::UnknownMemberId);
    assert_eq!(state_of(&groups), "Stable");

    groups.join(join_request(""), 3, 13, 21_000);
    groups.join(join_request(&id(1)), 0, 14, 21_500);
    let effects = groups.drain();
    assert_eq!(joined(&effects, 13).unwrap().unwrap().generation, generation + 2);
    assert_eq!(joined(&effects, 14).unwrap().unwrap().generation, generation + 2);
}

#[test]
fn leader_is_removed_after_sync_timeout() {
    let mut groups = groups();
    let (generation, _) = stable(&mut groups, 2, 0);
    groups.join(join_request(&id(1)), 0, 10, 0);
    groups.join(join_request(&id(2)), 0, 11, 0);
    groups.sync(sync_request(generation + 1, &id(2), &[]), 12, 0);
    groups.drain();

    for now_ms in (0..20_000).step_by(3_000) {
        groups.tick(now_ms);
        heartbeat(&mut groups, &identity(generation + 1, &id(1)), now_ms).unwrap();
    }

    groups.tick(20_000);
    assert_eq!(synced(&groups.drain(), 12), Some(Err(GroupError::RebalanceInProgress)));

    groups.join(join_request(&id(2)), 0, 13, 20_500);
    assert_eq!(joined(&groups.drain(), 13).unwrap().unwrap().leader, id(2));
}

#[test]
fn new_member_join_times_out() {
    let mut groups = groups();
    let long = JoinGroup { rebalance_timeout_ms: i32::MAX, ..join_request("") };
    groups.join(long, 1, 1, 0);
    groups.drain();
    groups.join(join_request(""), 2, 2, 0);

    let mut now_ms = 0;
    while now_ms < 299_000 {
        now_ms += 1_000;
        groups.tick(now_ms);
        let _ = heartbeat(&mut groups, &identity(1, &id(1)), now_ms);
    }

    assert_eq!(state_of(&groups), "PreparingRebalance");
    groups.tick(300_000);
    assert_eq!(join_error(&groups.drain(), 2), GroupError::UnknownMemberId);
}

#[test]
fn deadlines_do_not_overflow() {
    let mut groups = groups();
    let (generation, _) = stable(&mut groups, 2, u64::MAX - 1);
    heartbeat(&mut groups, &identity(generation, &id(1)), u64::MAX).unwrap();
    groups.tick(u64::MAX);
    assert_eq!(state_of(&groups), "Empty");
}
