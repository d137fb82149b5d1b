//! Tests of heartbeats, offset commits, leaving and administrative requests.

use super::*;

#[test]
fn heartbeat_reports_rebalance_only_in_join_phase() {
    let mut groups = groups();
    let unknown = Err(GroupError::UnknownMemberId);
    assert_eq!(heartbeat(&mut groups, &identity(1, &id(1)), 0), unknown);

    let (generation, _) = stable(&mut groups, 2, 0);
    assert_eq!(heartbeat(&mut groups, &identity(generation, &id(2)), 0), Ok(()));
    assert_eq!(heartbeat(&mut groups, &identity(generation, "who"), 0), unknown);

    let earlier = identity(generation - 1, &id(2));
    assert_eq!(heartbeat(&mut groups, &earlier, 0), Err(GroupError::IllegalGeneration));

    groups.join(join_request(&id(1)), 0, 10, 0);
    let member = identity(generation, &id(2));
    assert_eq!(heartbeat(&mut groups, &member, 0), Err(GroupError::RebalanceInProgress));
    assert_eq!(groups.check_commit(&member, 0), Ok(()), "commits are allowed in the join phase");

    groups.join(join_request(&id(2)), 0, 11, 0);
    groups.drain();
    assert_eq!(state_of(&groups), "CompletingRebalance");

    let member = identity(generation + 1, &id(2));
    assert_eq!(heartbeat(&mut groups, &member, 0), Ok(()));
    assert_eq!(groups.check_commit(&member, 0), Err(GroupError::RebalanceInProgress));
}

#[test]
fn non_member_commit_requires_empty_group() {
    let mut groups = groups();
    let outside = identity(-1, "");
    assert_eq!(groups.check_commit(&outside, 0), Ok(()));
    assert_eq!(groups.check_commit(&identity(3, "m"), 0), Err(GroupError::IllegalGeneration));

    let nowhere = Identity { group: String::new(), ..outside.clone() };
    assert_eq!(groups.check_commit(&nowhere, 0), Err(GroupError::InvalidGroupId));

    let (generation, _) = stable(&mut groups, 1, 0);
    assert_eq!(groups.check_commit(&outside, 0), Err(GroupError::UnknownMemberId));
    assert_eq!(groups.check_commit(&identity(generation, &id(1)), 0), Ok(()));
    assert_eq!(groups.check_commit(&identity(-1, &id(1)), 0), Err(GroupError::IllegalGeneration));

    leave(&mut groups, &id(1), 0);
    assert_eq!(groups.check_commit(&outside, 0), Ok(()));
}

#[test]
fn commit_renews_session() {
    let mut groups = groups();
    let (generation, _) = stable(&mut groups, 1, 0);
    groups.check_commit(&identity(generation, &id(1)), 9_000).unwrap();
    groups.tick(18_999);
    assert_eq!(state_of(&groups), "Stable");

    groups.tick(19_000);
    assert_eq!(state_of(&groups), "Empty");
}

#[test]
fn empty_group_is_persisted_with_generation() {
    let mut groups = groups();
    let (generation, _) = stable(&mut groups, 1, 0);
    let (left, effects) = leave(&mut groups, &id(1), 0);
    assert_eq!(left[0].result, Ok(()));

    let (_, state) = persist(&effects).expect("the empty state is persisted");
    assert_eq!(state_of(&groups), "Empty");
    assert_eq!(groups.describe("g").unwrap().generation, generation + 1);

    let mut later = super::groups();
    later.restore("g", &state.unwrap(), 0).unwrap();
    assert_eq!(later.describe("g"), groups.describe("g"));
}

#[test]
fn group_without_generation_is_not_persisted() {
    let mut groups = Groups::new(config(3_000));
    groups.join(join_request(""), 1, 1, 0);
    let (_, effects) = leave(&mut groups, &id(1), 100);
    assert_eq!(join_error(&effects, 1), GroupError::UnknownMemberId);
    assert_eq!((persist(&effects), groups.list().len(), groups.next_deadline_ms()), (None, 0, None));
}

#[test]
fn leave_triggers_rebalance() {
    let mut groups = groups();
    stable(&mut groups, 3, 0);
    groups.join(join_request(&id(2)), 0, 10, 0);
    groups.drain();

    let leaving = |member_id: &str| LeavingMember { member_id: member_id.into(), instance_id: None };
    groups.leave("g", vec![leaving(&id(1)), leaving("who"), leaving("")], 11, 0);
    let effects = groups.drain();
    let Some(Effect::Left { members, .. }) = effects.last() else { panic!("{effects:?}") };
    let results: Vec<_> = members.iter().map(|left| left.result).collect();
    assert_eq!(results, [Ok(()), Err(GroupError::UnknownMemberId), Err(GroupError::UnknownMemberId)]);
    assert_eq!(state_of(&groups), "PreparingRebalance");

    groups.leave("nowhere", vec![leaving("x")], 12, 0);
    let rejected =
        LeaveResult { member_id: "x".into(), instance_id: None, result: Err(GroupError::UnknownMemberId) };
    assert_eq!(groups.drain(), [Effect::Left { waiter: 12, members: vec![rejected] }]);
}

#[test]
fn only_groups_without_members_are_deleted() {
    let mut groups = groups();
    assert_eq!(groups.delete(""), Err(GroupError::InvalidGroupId));
    assert_eq!(groups.delete("g"), Err(GroupError::GroupIdNotFound));

    stable(&mut groups, 1, 0);
    assert_eq!(groups.delete("g"), Err(GroupError::NonEmptyGroup));

    leave(&mut groups, &id(1), 0);
    assert_eq!(groups.delete("g"), Ok(()));
    assert!(matches!(&groups.drain()[..], [Effect::Persist { state: None, .. }]));
    assert_eq!((state_of(&groups), groups.next_deadline_ms()), ("Dead", None));
}

#[test]
fn describe_includes_metadata_only_when_stable() {
    let mut groups = groups();
    stable(&mut groups, 2, 0);
    let seen = groups.describe("g").unwrap();
    assert_eq!((seen.state.name(), seen.protocol_name.as_str()), ("Stable", "range"));
    assert_eq!(seen.members[1].assignment, "2");
    assert_eq!(seen.members[1].metadata, "topics");

    groups.join(join_request(&id(1)), 0, 10, 0);
    let seen = groups.describe("g").unwrap();
    assert_eq!((seen.state.name(), seen.protocol_name.as_str()), ("PreparingRebalance", ""));
    assert!(seen.members.iter().all(|member| member.assignment.is_empty() && member.metadata.is_empty()));

    groups.join(JoinGroup { group: "a".into(), ..join_request("") }, 9, 11, 0);
    let names: Vec<String> = groups.list().into_iter().map(|listed| listed.group).collect();
    assert_eq!(names, ["a", "g"]);
}

#[test]
fn errors_map_to_kafka_codes() {
    let codes = [
        (GroupError::CoordinatorNotAvailable, 15),
        (GroupError::NotCoordinator, 16),
        (GroupError::IllegalGeneration, 22),
        (GroupError::InconsistentGroupProtocol, 23),
        (GroupError::InvalidGroupId, 24),
        (GroupError::UnknownMemberId, 25),
        (GroupError::InvalidSessionTimeout, 26),
        (GroupError::RebalanceInProgress, 27),
        (GroupError::InvalidRequest, 42),
        (GroupError::NonEmptyGroup, 68),
        (GroupError::GroupIdNotFound, 69),
        (GroupError::MemberIdRequired, 79),
        (GroupError::GroupMaxSizeReached, 81),
        (GroupError::FencedInstanceId, 82),
    ];

    for (error, code) in codes {
        assert_eq!(error.code(), code, "{error}");
    }
}

#[test]
fn offset_delete_is_rejected_for_subscribed_topic() {
    let metadata = Bytes::from_static(b"\0\0\0\0\0\x01\0\x06wanted\xff\xff\xff\xff");
    let mut groups = groups();
    assert_eq!(groups.check_offset_delete("g", "wanted"), Ok(()), "the group has no members");

    let join = JoinGroup { protocols: vec![("range".into(), metadata)], ..join_request("") };
    groups.join(join, 1, 1, 0);
    assert_eq!(groups.check_offset_delete("g", "wanted"), Err(GroupError::SubscribedToTopic));
    assert_eq!(groups.check_offset_delete("g", "other"), Ok(()));

    leave(&mut groups, &id(1), 0);
    assert_eq!(groups.check_offset_delete("g", "wanted"), Ok(()));

    let join = JoinGroup { protocol_type: "connect".into(), ..join_request("") };
    groups.join(join, 2, 2, 0);
    assert_eq!(groups.check_offset_delete("g", "other"), Err(GroupError::NonEmptyGroup));
}

#[test]
fn expiry_removes_only_empty_group() {
    let mut groups = groups();
    stable(&mut groups, 1, 0);
    groups.on_expired("g");
    assert_eq!(state_of(&groups), "Stable");

    let (_, effects) = leave(&mut groups, &id(1), 0);
    let is_marked_empty = |effect: &Effect| matches!(effect, Effect::Persist { has_members: false, .. });
    assert!(effects.iter().any(is_marked_empty), "the empty state must be persisted");

    groups.on_expired("g");
    assert_eq!(state_of(&groups), "Dead");
}
