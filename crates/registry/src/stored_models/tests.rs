//! Tests of the upload protocol and the retention of model files.

use super::*;
use std::sync::Arc;
use tollgate_procedures::builtin;
use tollgate_schema::catalog::PackDef;

fn run<C, T>(store: &mut Store, now_us: i64, code: fn(&mut Tx<'_>, C) -> T, call: C) -> T {
    code(&mut SystemTables::new(store.catalog()).tx(store, now_us), call)
}

fn catalog_using(hash: &str) -> Catalog {
    let pack = PackDef { name: "shop".into(), files: vec![("m.json".into(), format!("sha256:{hash}"))] };
    Catalog { packs: vec![pack], ..builtin::catalog() }
}

#[test]
fn upload_is_ordered_idempotent_and_bounded() {
    let store = &mut Store::new(Arc::new(builtin::catalog()));
    let bytes = CHUNK_BYTES as u64 + 3;
    let start = |name: &str, bytes| ModelBegin { sha256: name.into(), bytes, total_bytes_max: 2 << 20 };
    let chunk = |chunk, size| ModelAppend { sha256: "a".into(), chunk, content: vec![7; size].into() };
    let verified = |used_us| ModelVerified { sha256: "a".into(), used_us };
    let removal = |used_us| ModelShrink { sha256: "a".into(), used_us };

    assert!(run(store, 1, append, chunk(0, CHUNK_BYTES)).is_err());
    run(store, 1, begin, start("a", bytes)).unwrap();
    for rejected in [0, bytes, u64::MAX] {
        assert!(run(store, 2, begin, start("b", rejected)).is_err());
    }
    assert!(run(store, 2, mark_verified, verified(1)).is_err());

    let steps = [(1, 3), (0, 3), (0, CHUNK_BYTES), (0, CHUNK_BYTES), (1, 4), (1, 3), (2, 0)];
    let stored =
        steps.map(|(index, size)| run(store, 3, append, chunk(index, size)).ok().map(|model| model.chunks));
    assert_eq!(stored, [None, None, Some(1), Some(1), None, Some(2), None]);

    // A chunk is replaced while the file is being verified and removed.
    assert!(run(store, 4, shrink, removal(3)).unwrap());
    run(store, 5, append, chunk(1, 3)).unwrap();
    assert!(run(store, 6, mark_verified, verified(3)).is_err());
    assert!(run(store, 6, shrink, removal(3)).is_err());

    assert!(run(store, 7, mark_verified, verified(5)).unwrap().is_verified);
    while run(store, 8, shrink, removal(7)).unwrap() {}
    assert_eq!((list(store), rows(store, "TOLLGATE_MODEL_CHUNKS").count()), (vec![], 0));
    run(store, 9, begin, start("b", bytes)).unwrap();
}

#[test]
fn catalog_cannot_reference_unverified_file() {
    let sha256 = model_store::hash(b"right");
    let store = &mut Store::new(Arc::new(catalog_using(&sha256)));
    run(store, 1, begin, ModelBegin { sha256: sha256.clone(), bytes: 5, total_bytes_max: 5 }).unwrap();
    run(store, 2, append, ModelAppend { sha256, chunk: 0, content: "wrong".into() }).unwrap();

    let error = record_change(store, &Catalog::default(), 3).unwrap_err();
    assert!(error.to_string().contains("is not stored"), "{error}");
    assert_eq!(load(store).unloaded().count(), 1);

    model_store::add_local("m.json", b"right".to_vec());
    record_change(store, &Catalog::default(), 4).unwrap();
    assert_eq!(load(store).unloaded().count(), 0);
}

#[test]
fn file_expires_after_its_packs_decisions_and_rollback_period() {
    let upload = StoredModel::new("a".repeat(64), 1);
    let deployed = StoredModel { was_deployed: true, ..upload.clone() };
    let unused = Catalog::default();
    let used = catalog_using(&upload.sha256);

    for (model, catalog, oldest_decision_us, day, is_expired) in [
        (&upload, &unused, None, 1, false),
        (&upload, &unused, Some(0), 2, true),
        (&deployed, &unused, None, 90, false),
        (&deployed, &unused, None, 91, true),
        (&deployed, &unused, Some(1), 400, false),
        (&deployed, &unused, Some(2 * DAY_US), 400, true),
        (&deployed, &used, None, 400, false),
    ] {
        assert_eq!(model.is_expired(catalog, oldest_decision_us, day * DAY_US), is_expired, "day {day}");
    }
}
