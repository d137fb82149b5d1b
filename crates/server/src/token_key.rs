//! Decrypts the database's data key at startup and before a leader serves. These are the only two places in
//! which a node obtains that key.

use super::components::Core;
use anyhow::{Context, Result};
use tollgate_cluster::consensus::Consensus;
use tollgate_node::{calls::system::SystemCalls, security::token_key};
use tollgate_procedures::builtin::data_key::{self, DataKeyInit};
use tollgate_rules::formats::tokens::{TokenError, TokenKey};
use tollgate_storage::Store;

/// Decrypts the data key in partition 0 after recovery, if there is one.
///
/// # Errors
///
/// Fails if the node's token key is wrong or missing.
pub(super) fn check(core: &Core, store: &Store) -> Result<()> {
    if let Some(key) = &core.token_key {
        tracing::info!(fingerprint = key.fingerprint(), "loaded the token key");
    }

    if let Some(stored) = data_key::read(store) {
        install(core, token_key::unwrap(&stored, core.token_key.as_ref())?)?;
    }
    Ok(())
}

/// Decrypts the data key on a new leader that did not find it at startup. The first leader that has a token
/// key generates it.
///
/// A cluster member that needs the data key but cannot decrypt it never returns. It hands the leadership over
/// instead of exiting, because the quorum may need its vote.
///
/// # Errors
///
/// Fails if the key cannot be stored, or if a standalone node needs a token key and has none.
pub(super) async fn activate(core: &Core) -> Result<()> {
    if core.router.token_key().is_some() {
        return Ok(());
    }

    let mut problem = None;
    if let Some(key) = &core.token_key {
        // A node must be able to become leader even while it rejects writes.
        let calls = SystemCalls::essential(&core.router);
        let stored = calls.run_with(Some(0), DataKeyInit { candidate: key.initial() }).await?;
        match token_key::unwrap(&stored, Some(key)) {
            Ok(data_key) => return install(core, data_key),
            Err(error) => problem = Some(anyhow::Error::new(error)),
        }
    }

    // The database may contain deployed packs that are not in this node's configuration.
    let Err(needed @ TokenError::MissingKey(_)) = core.router.registry().check_token_key(false) else {
        if let Some((cluster, problem)) = core.cluster.as_ref().zip(problem) {
            cluster.warn("token key", Some(&problem.to_string()));
        }
        return Ok(());
    };

    let problem = problem.unwrap_or_else(|| needed.into());
    let Some(cluster) = &core.cluster else { return Err(problem) };
    cluster.warn("token key", Some(&format!("this node cannot be the leader: {problem}")));
    core.replication.change(Consensus::set_lacks_key);
    std::future::pending().await
}

fn install(core: &Core, key: TokenKey) -> Result<()> {
    core.router.registry().check_declared_tokens(&key).context("a schema or pack file is invalid")?;
    core.router.set_token_key(key);
    Ok(())
}
