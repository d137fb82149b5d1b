//! Lets partitions that read the same catalog from the log or from their snapshots share one copy of it.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use tollgate_schema::{
    catalog::Catalog,
    ddl::{self, DdlError},
};

/// The catalogs that are in use, each with its DDL. This affects only memory use, never a result.
static IN_USE: Mutex<Vec<(Box<str>, Weak<Catalog>)>> = Mutex::new(Vec::new());

/// Parses a stored catalog, or returns the copy that is already in use.
pub fn parse_shared_catalog(text: &str) -> Result<Arc<Catalog>, DdlError> {
    let lock = || IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
    let find = |in_use: &[(Box<str>, Weak<Catalog>)]| {
        in_use.iter().filter(|(known, _)| **known == *text).find_map(|(_, catalog)| catalog.upgrade())
    };

    if let Some(catalog) = find(&lock()) {
        return Ok(catalog);
    }

    // Parsing is slow, so it runs without the lock. Another thread may finish first.
    let parsed = Arc::new(ddl::parse(text)?);
    let mut in_use = lock();
    if let Some(catalog) = find(&in_use) {
        return Ok(catalog);
    }

    in_use.retain(|(_, catalog)| catalog.strong_count() > 0);
    in_use.push((text.into(), Arc::downgrade(&parsed)));
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Store;

    #[test]
    fn stores_that_replay_a_schema_change_share_its_catalog() {
        let catalog = Arc::new(ddl::parse("CREATE TABLE replayed (id INTEGER)").unwrap());
        let mut leader = Store::new(Arc::default());
        leader.change_catalog(&catalog, 0).unwrap();
        let effects = leader.take_effects();

        let replicas = [(); 2].map(|()| {
            let mut replica = Store::new(Arc::default());
            replica.apply(&effects).unwrap();
            replica
        });
        assert!(Arc::ptr_eq(replicas[0].catalog(), replicas[1].catalog()));
        assert_eq!(replicas[0].catalog(), &catalog);

        let shared = Arc::downgrade(replicas[0].catalog());
        drop(replicas);
        assert_eq!(shared.strong_count(), 0);
    }
}
