//! Tests of static members, which keep their membership across restarts.

use super::*;

/// Creates a stable group with one static and one dynamic member, and returns its generation.
fn with_static(groups: &mut Groups, leads: bool) -> i32 {
    let (first, second) =
        if leads { (static_join("i"), join_request("")) } else { (join_request(""), static_join("i")) };
    let (first_id, second_id) = if leads { (instance(1), id(2)) } else { (id(1), instance(2)) };
    groups.join(first.clone(), 1, 1, 0);
    groups.join(second, 2, 2, 0);
    groups.join(JoinGroup { member_id: first_id.clone(), ..first }, 0, 3, 0);

    let generation = joined(&groups.drain(), 2).unwrap().unwrap().generation;
    groups.sync(sync_request(generation, &second_id, &[]), 4, 0);
    groups.sync(sync_request(generation, &first_id, &[(&first_id, "one"), (&second_id, "two")]), 5, 0);

    let (change, _) = persist(&groups.drain()).unwrap();
    groups.persisted("g", change, true, 0);
    groups.drain();
    assert_eq!(state_of(groups), "Stable");
    generation
}

fn instance(suffix: u128) -> String {
    format!("i-{suffix:032x}")
}

#[test]
fn static_member_restarts_without_rebalance() {
    let mut groups = groups();
    let generation = with_static(&mut groups, false);
    groups.join(static_join("i"), 9, 10, 1_000);

    let (change, state) = persist(&groups.drain()).expect("the new member ID is persisted first");
    groups.persisted("g", change, true, 1_100);
    let response = joined(&groups.drain(), 10).unwrap().unwrap();
    assert_eq!(
        (response.generation, &response.member_id, &response.leader),
        (generation, &instance(9), &id(1))
    );
    assert_eq!(state_of(&groups), "Stable");

    let mut sync = sync_request(generation, &instance(9), &[]);
    sync.instance_id = Some("i".into());
    groups.sync(sync, 11, 1_200);
    assert_eq!(synced(&groups.drain(), 11), Some(Ok(Bytes::from_static(b"two"))));

    // The previous instance is rejected whether or not it sends its instance ID.
    let mut earlier = identity(generation, &instance(2));
    assert_eq!(heartbeat(&mut groups, &earlier, 1_300), Err(GroupError::UnknownMemberId));

    earlier.instance_id = Some("i".into());
    assert_eq!(heartbeat(&mut groups, &earlier, 1_300), Err(GroupError::FencedInstanceId));
    assert_eq!(groups.check_commit(&earlier, 1_300), Err(GroupError::FencedInstanceId));

    let mut later = super::groups();
    later.restore("g", &state.unwrap(), 0).unwrap();
    assert_eq!(later.describe("g"), groups.describe("g"));
}

#[test]
fn restarted_static_leader_skips_assignment() {
    for supports_skip_assignment in [false, true] {
        let mut groups = groups();
        with_static(&mut groups, true);
        groups.join(JoinGroup { supports_skip_assignment, ..static_join("i") }, 9, 10, 1_000);

        let (change, _) = persist(&groups.drain()).unwrap();
        groups.persisted("g", change, true, 1_000);
        let response = joined(&groups.drain(), 10).unwrap().unwrap();
        assert_eq!(response.skip_assignment, supports_skip_assignment);

        // A client that cannot skip assignment must not be named as the leader.
        let leader = if supports_skip_assignment { instance(9) } else { instance(1) };
        assert_eq!(response.leader, leader);
        assert_eq!(response.members.len(), if supports_skip_assignment { 2 } else { 0 });
    }
}

#[test]
fn takeover_fails_if_not_persisted() {
    let mut groups = groups();
    with_static(&mut groups, false);
    groups.join(static_join("i"), 9, 10, 1_000);

    let (change, _) = persist(&groups.drain()).unwrap();
    groups.persisted("g", change, false, 1_000);
    assert_eq!(join_error(&groups.drain(), 10), GroupError::CoordinatorNotAvailable);
    assert_eq!(state_of(&groups), "PreparingRebalance");
}

#[test]
fn rebalance_completes_pending_takeover() {
    let mut groups = groups();
    let generation = with_static(&mut groups, false);
    groups.join(static_join("i"), 9, 10, 1_000);

    let (change, _) = persist(&groups.drain()).unwrap();
    groups.join(join_request(&id(1)), 0, 11, 1_000);
    let response = joined(&groups.drain(), 10).unwrap().unwrap();
    assert_eq!((response.generation, response.member_id), (generation + 1, instance(9)));

    groups.persisted("g", change, true, 1_000);
    assert!(groups.drain().is_empty());
}

#[test]
fn takeover_persisted_during_rebalance_waits_for_next_generation() {
    let mut groups = groups();
    let generation = with_static(&mut groups, false);
    groups.join(static_join("i"), 9, 10, 1_000);

    let (change, _) = persist(&groups.drain()).unwrap();
    groups.join(join_request(""), 3, 11, 1_000);
    groups.persisted("g", change, true, 1_000);
    assert!(groups.drain().is_empty(), "the join must not complete with the old generation");

    groups.join(join_request(&id(1)), 0, 12, 1_500);
    assert_eq!(joined(&groups.drain(), 10).unwrap().unwrap().generation, generation + 1);
}

#[test]
fn duplicate_instance_id_fences_previous_member() {
    let mut groups = Groups::new(config(3_000));
    groups.join(static_join("i"), 1, 1, 0);
    groups.join(static_join("i"), 2, 2, 100);
    assert_eq!(join_error(&groups.drain(), 1), GroupError::FencedInstanceId);

    groups.tick(3_000);
    assert_eq!(joined(&groups.drain(), 2).unwrap().unwrap().member_id, instance(2));

    groups.join(JoinGroup { member_id: instance(1), ..static_join("i") }, 0, 3, 3_100);
    assert_eq!(join_error(&groups.drain(), 3), GroupError::FencedInstanceId);
}

#[test]
fn absent_static_member_survives_rebalance() {
    let mut groups = groups();
    let long = JoinGroup { session_timeout_ms: 60_000, ..static_join("i") };
    groups.join(join_request(""), 1, 1, 0);
    groups.join(long, 2, 2, 0);
    groups.join(join_request(&id(1)), 0, 3, 0);
    groups.drain();
    groups.join(join_request(&id(1)), 0, 4, 1_000);
    groups.drain();

    let leader_changed =
        JoinGroup { protocols: vec![("range".into(), Bytes::from_static(b"more"))], ..join_request(&id(1)) };
    groups.join(leader_changed, 0, 5, 1_000);
    groups.tick(21_000);

    let response = joined(&groups.drain(), 5).unwrap().unwrap();
    assert_eq!(response.members.len(), 2);
    assert_eq!(response.members[1].instance_id.as_deref(), Some("i"));
}

#[test]
fn static_member_can_be_removed_by_instance_id() {
    let mut groups = groups();
    with_static(&mut groups, false);
    let leaving = |member_id: &str, instance_id: &str| LeavingMember {
        member_id: member_id.into(),
        instance_id: Some(instance_id.into()),
    };

    groups.leave("g", vec![leaving("", "other"), leaving("x", "i"), leaving("", "i")], 20, 0);
    let effects = groups.drain();
    let Some(Effect::Left { members, .. }) = effects.last() else { panic!("{effects:?}") };
    let results: Vec<_> = members.iter().map(|left| left.result).collect();
    assert_eq!(results, [Err(GroupError::UnknownMemberId), Err(GroupError::FencedInstanceId), Ok(())]);
    assert_eq!(groups.describe("g").unwrap().members.len(), 1);
}
