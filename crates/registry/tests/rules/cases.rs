//! Compares cases with the reviews that they summarize, under random decisions, verdicts and erasures.

use super::operations::{Harness, spends, wallet_with};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::json;
use std::collections::BTreeMap;
use tollgate_casework::{
    cases::*,
    comments::{CommentAdd, CommentDelete, CommentsList, Subject},
    reviews::ReviewWork,
};
use tollgate_procedures::Abort;
use tollgate_rules::model::ReviewState;

/// Returns a database that holds every spend on device `d` for review.
fn harness() -> Harness {
    let mut harness = Harness::new(&wallet_with(&[]));
    harness.0.add_to_list("crowded_devices", &["d".to_string()]).unwrap();
    harness
}

fn list(harness: &mut Harness, filter: &CaseFilter, sort: CaseSort) -> Vec<CaseSummary> {
    let mut cases = Vec::new();
    let mut cursor = None;
    loop {
        let page =
            harness.0.call_system(&CasesList { filter: filter.clone(), sort, cursor, limit: 2 }).unwrap();
        cases.extend(page.cases);

        let Some(next) = page.next_cursor else {
            assert_eq!(page.total, cases.len() as u64);
            return cases;
        };

        cursor = Some(CaseCursor::parse(&next, sort).unwrap());
    }
}

fn open_cases(harness: &mut Harness) -> Vec<CaseSummary> {
    list(harness, &CaseFilter::default(), CaseSort::Amount)
}

fn close(
    harness: &mut Harness,
    case: &CaseSummary,
    author: &str,
    verdict: &str,
) -> Result<[usize; 2], Abort> {
    let id = case.id.clone();
    let revision = case.revision;
    let author = author.into();
    let verdict = verdict.into();
    let effect =
        harness.0.call_system(&CaseClose { id, revision, review: None, verdict, note: None, author })?;
    Ok(effect.map(|effect| [effect.closed, effect.pending]).unwrap())
}

/// Checks totals, assignees, orders and counts, and that each review is in exactly one case.
fn check(harness: &mut Harness) {
    let amount = |case: &CaseSummary| json!(case.amount).as_i64().unwrap();
    let mut ids = BTreeMap::new();
    for status in [CaseStatus::Open, CaseStatus::Closed] {
        let filter = CaseFilter { status, ..CaseFilter::default() };
        let cases = list(harness, &filter, CaseSort::Amount);
        assert!(cases.is_sorted_by_key(|case| (-amount(case), &case.opened_at)));

        for sort in [CaseSort::Age, CaseSort::Due] {
            assert!(list(harness, &filter, sort).is_sorted_by_key(|case| &case.due_at));
        }

        assert!(
            list(harness, &filter, CaseSort::Recent).iter().rev().is_sorted_by_key(|case| &case.closed_at)
        );

        let anns = list(harness, &CaseFilter { assignee: Some("ann".into()), ..filter }, CaseSort::Amount);
        assert_eq!(
            json!(anns),
            json!(Vec::from_iter(cases.iter().filter(|case| case.assignee.as_deref() == Some("ann"))))
        );

        for case in cases {
            let mut reviews =
                harness.0.call_system(&CaseGet { id: case.id.clone() }).unwrap().unwrap().reviews;
            assert_eq!(reviews.len(), case.review_count);

            for review in &reviews {
                assert_eq!(json!(review)["decision"]["about"]["wallet"], case.customer);
                assert_eq!(ids.insert(review.id.clone(), case.id.clone()), None);
                assert!(
                    review.verdict.is_some()
                        || status == CaseStatus::Open && review.reviewer == case.assignee
                );
            }

            reviews.retain(|review| review.verdict.is_none() || status == CaseStatus::Closed);
            assert_eq!(
                amount(&case),
                reviews.iter().map(|review| json!(review.money).as_i64().unwrap()).sum::<i64>()
            );
            assert_eq!(case.opened_at, reviews[0].at);
        }
    }

    for table in ["tollgate_reviews", "tollgate_case_reviews"] {
        assert_eq!(harness.0.table(table).rows.len(), ids.len());
    }
}

#[test]
fn cases_agree_with_their_reviews() {
    let mut harness = harness();
    let mut random = StdRng::seed_from_u64(1);
    for step in 0..400 {
        let wallet = format!("w{}", random.random_range(0..12));
        let author = ["ann", "bob"][random.random_range(0..2)];
        match random.random_range(0..20) {
            0 => {
                harness.erase(&wallet_with(&[]), ("wallet", &wallet));
            }
            1..4 => {
                let next = CaseTakeNext { queue: None, sort: CaseSort::Amount, author: author.into() };
                if let Some(case) = harness.0.call_system(&next).unwrap() {
                    assert_eq!(close(&mut harness, &case, author, "genuine"), Ok([case.pending_count, 0]));
                }
            }
            4..10 => {
                let state = tollgate_casework::reviews::STATES[random.random_range(0..3)];
                let id = Some((step - random.random_range(0..10)).to_string());
                let verdict = (state == ReviewState::Closed).then(|| "unclear".into());
                let work =
                    ReviewWork { policy: spends(), id, state, reviewer: author.into(), verdict, note: None };
                assert!(matches!(harness.0.call_system(&work), Ok(_) | Err(Abort::User(_))));
            }
            _ => assert_eq!(
                harness.spend(&wallet, &step.to_string(), random.random_range(1..4), "d"),
                "REVIEW"
            ),
        }

        if step % 10 == 9 {
            check(&mut harness);
        }
    }
}

#[test]
fn a_verdict_covers_only_the_reviews_that_were_read() {
    let mut harness = harness();
    harness.spend("w", "1", 1, "d");
    let seen = open_cases(&mut harness).remove(0);
    harness.spend("w", "2", 1, "d");
    assert!(close(&mut harness, &seen, "ann", "frad").unwrap_err().to_string().contains("did you mean"));
    assert_eq!(close(&mut harness, &seen, "ann", "genuine"), Ok([1, 1]));
    assert_eq!(close(&mut harness, &seen, "ann", "genuine"), Ok([0, 1]));

    let conflict = Err(Abort::user("already closed by ann with verdict genuine"));
    assert_eq!(close(&mut harness, &seen, "ann", "fraud"), conflict);
    assert_eq!(close(&mut harness, &seen, "bob", "genuine"), conflict);

    let mut take = |author: &str, previous: Option<&str>| {
        let assignee = Some(author.into());
        let previous = previous.map(String::from);
        harness
            .0
            .call_system(&CaseAssign { id: seen.id.clone(), assignee, previous, author: author.into() })
            .is_ok()
    };

    let taken = [take("ann", None), take("bob", None), take("bob", Some("ann")), take("eve", Some("ann"))];
    assert_eq!(taken, [true, false, true, false]);

    let case = open_cases(&mut harness).remove(0);
    assert!(close(&mut harness, &case, "ann", "genuine").is_err());
    assert_eq!(close(&mut harness, &case, "bob", "fraud"), Ok([1, 0]));
    assert_eq!(harness.0.table("spends").column::<String>("label"), ["genuine", "fraud"]);
}

#[test]
fn full_case_continues_in_a_new_one() {
    let mut harness = harness();
    for number in 0..233 {
        harness.spend(["x", "y", "z"].get(number).unwrap_or(&"w"), &number.to_string(), 1, "d");
    }

    let sizes: Vec<_> = open_cases(&mut harness).iter().map(|case| case.pending_count).collect();
    assert_eq!(sizes, [100, 100, 30, 1, 1, 1]);
    check(&mut harness);
    let filter = CaseFilter { customer: Some("w".into()), ..CaseFilter::default() };
    assert_eq!(list(&mut harness, &filter, CaseSort::Amount).len(), 3);
}

#[test]
fn comments_are_deduplicated_and_erased() {
    let mut harness = harness();
    harness.spend("janet", "1", 1, "d");
    let case = Subject::case(&open_cases(&mut harness)[0].id);
    let other = Subject::entity("wallet", "w");
    let erased = Subject::entity("wallet", "janet");

    for (subject, text) in
        [(&case, "a"), (&erased, "b"), (&other, "knows janet"), (&other, "c"), (&other, "c")]
    {
        let add = CommentAdd {
            subject: subject.clone(),
            author: "ann".into(),
            text: text.into(),
            is_masked: false,
        };
        harness.0.call_system(&add).unwrap().unwrap();
    }

    harness.erase(&wallet_with(&[]), ("wallet", "janet"));
    assert_eq!(harness.0.table("tollgate_comments").column::<String>("body"), ["c"]);
    assert!(harness.0.table("tollgate_cases").rows.is_empty());

    let id = harness.0.call_system(&CommentsList { subject: other.clone() }).unwrap().unwrap().comments[0].id;
    let delete = |author: &str| CommentDelete { subject: other.clone(), id, author: Some(author.into()) };
    assert!(harness.0.call_system(&delete("bob")).is_err());
    assert!(harness.0.call_system(&delete("ann")).unwrap().unwrap().comments.is_empty());
}
