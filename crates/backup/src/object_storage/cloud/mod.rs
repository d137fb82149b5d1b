//! Buckets implemented with the `object_store` crate.
//!
//! - `settings` configures a client for each provider. `aws_credentials` adds AWS profiles.
//! - `transport` sends the library's requests, and `failure` turns errors into messages without secrets.
//! - `upload` writes large objects in parts.

mod aws_credentials;
mod failure;
mod settings;
#[cfg(test)]
mod tests;
mod transport;
mod upload;

use super::{Bucket, NewFile, NotFound, Protected, Retries, Target};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use failure::Failure;
use object_store::{
    ObjectStore, ObjectStoreExt,
    list::{PaginatedListOptions, PaginatedListStore},
    path::Path,
};
use settings::Environment;
use std::time::Duration;
use tokio::{runtime::Handle, sync::oneshot};
use tollgate_config::{BucketLocation, S3Config};

/// Maximum number of pages in a listing, as a guard against endless pagination.
const PAGES_MAX: usize = 20_000;
const PARALLEL_REQUESTS: usize = 8;
/// Interval at which a request in flight checks the stop signal.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The library's client for any provider.
trait Store: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Store for T {}

struct CloudBucket {
    location: BucketLocation,
    store: Box<dyn Store>,
    retries: Retries,
    runtime: Handle,
    /// Ends the runtime's thread when dropped.
    _running: oneshot::Sender<()>,
}

pub(super) fn open(location: &BucketLocation, s3: &S3Config, retries: Retries) -> Result<Box<dyn Bucket>> {
    Ok(Box::new(CloudBucket::new(location, s3, retries, &Environment::from_process())?))
}

impl CloudBucket {
    fn new(
        location: &BucketLocation,
        s3: &S3Config,
        retries: Retries,
        environment: &Environment,
    ) -> Result<CloudBucket> {
        let store = settings::build(location, s3, &retries, environment)?;
        // The runtime has its own thread, so that it notices when the store closes an idle connection.
        let driver = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let runtime = driver.handle().clone();
        let (running, dropped) = oneshot::channel();
        std::thread::Builder::new()
            .name("object-store".to_string())
            .spawn(move || driver.block_on(dropped))?;

        Ok(CloudBucket { location: location.clone(), store, retries, runtime, _running: running })
    }

    /// Returns an object's key. Unlike `Path::from`, `Path::parse` does not percent-encode it.
    fn key(&self, name: &str) -> Result<Path> {
        Ok(Path::parse(format!("{}{name}", self.location.prefix))?)
    }

    /// Blocks until a request and its retries have finished, or until the stop signal is set.
    fn run<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> Result<T, Failure> {
        let mut request = std::pin::pin!(request);
        self.runtime.block_on(async {
            loop {
                if let Ok(outcome) = tokio::time::timeout(STOP_POLL_INTERVAL, &mut request).await {
                    return Ok(outcome?);
                }
                if matches!(&self.retries, Retries::Background(Some(stop)) if stop.is_stopped()) {
                    return Err(Failure::new("the request was canceled"));
                }
            }
        })
    }

    fn objects(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let key = self.key(directory)?;
        let prefix = format!("{key}/");
        let depth = key.parts().count();

        let mut found = Vec::new();
        let mut token = None;
        for _ in 0..PAGES_MAX {
            let options = PaginatedListOptions {
                delimiter: Some("/".into()),
                page_token: token.clone(),
                ..Default::default()
            };
            let page = self.run(self.store.list_paginated(Some(&prefix), options))?;

            // This skips the placeholder object that web consoles create for the directory itself.
            found.extend(page.result.objects.iter().filter_map(|object| {
                Some((format!("{directory}/{}", object.location.parts().nth(depth)?.as_ref()), object.size))
            }));

            let Some(next) = page.page_token.filter(|next| !next.is_empty()) else {
                found.sort_unstable();
                return Ok(found);
            };

            ensure!(token.as_ref() != Some(&next), "the store returned the same page twice");
            token = Some(next);
        }

        bail!("the listing exceeds the limit of {PAGES_MAX} pages")
    }
}

impl Target for CloudBucket {
    fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        match self.run(self.store.put(&self.key(name)?, content.to_vec().into())) {
            // A retention policy forbids overwriting an object even with identical content.
            Err(failure) if failure.is_retained() && self.get(name).is_ok_and(|stored| stored == content) => {
                Ok(())
            }
            outcome => outcome.map(drop).with_context(|| format!("cannot write {}/{name}", self.location)),
        }
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        let key = self.key(name)?;
        self.run(async { self.store.get(&key).await?.bytes().await })
            .map_err(
                |failure| if failure.is_missing() { anyhow::Error::new(NotFound) } else { failure.into() },
            )
            .with_context(|| format!("cannot read {}/{name}", self.location))
    }

    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        self.objects(directory).with_context(|| format!("cannot list {}/{directory}", self.location))
    }

    fn delete(&self, name: &str) -> Result<()> {
        let key = self.key(name)?;
        let request = async {
            match self.store.delete(&key).await {
                // Azure reports this inside a successful batch response.
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                outcome => outcome,
            }
        };

        match self.run(request) {
            Err(failure) if failure.is_missing() => Ok(()),
            Err(failure) if failure.is_refusal() => Err(Protected(failure.to_string()).into()),
            outcome => outcome.map_err(anyhow::Error::new),
        }
        .with_context(|| format!("cannot delete {}/{name}", self.location))
    }

    fn describe(&self) -> String {
        self.location.to_string()
    }

    fn parallel_requests(&self) -> usize {
        PARALLEL_REQUESTS
    }
}

impl Bucket for CloudBucket {
    fn create(&self, directory: &str, name: &str) -> Result<Box<dyn NewFile + '_>> {
        Ok(Box::new(upload::Upload::new(self, directory, name)?))
    }
}
