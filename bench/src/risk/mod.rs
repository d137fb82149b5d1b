//! `bench risk`: how payments are judged by the systems that Tollgate's rules replace, in one run: a service
//! over HTTP, and rule engines in process.
//!
//! - [`service`]: `POST /api/v1/risk/assess`, compared with the published logic and timed;
//! - [`engines`]: the same rules and windows on one thread each.

pub(crate) mod engines;
pub(crate) mod service;

use crate::contenders::Options;
use engines::{drools::Drools, esper::Esper};
use serde::Serialize;
use service::fastapi::FastApi;
use std::collections::BTreeSet;

/// What `--contenders` accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Tollgate's service over HTTP, one that only syncs at the same rate, and its rules in process.
    Tollgate,
    /// The published service: FastAPI over Redis and PostgreSQL.
    Fastapi,
    /// Drools in process.
    Drools,
    /// Esper in process.
    Esper,
}

pub(crate) struct Plan {
    pub(crate) contenders: Vec<Kind>,
    pub(crate) runs: u8,
    pub(crate) options: Options,
    pub(crate) service: service::Plan,
    pub(crate) engines: engines::Plan,
}

#[derive(Default, Serialize)]
pub(crate) struct Figures {
    pub(crate) services: Vec<service::Figures>,
    pub(crate) engines: Vec<engines::Figures>,
    /// The contenders that could not be measured; why, stderr says.
    pub(crate) failed: BTreeSet<&'static str>,
}

impl Kind {
    /// The name in reports and in `--json`.
    fn name(self) -> &'static str {
        match self {
            Kind::Tollgate => "tollgate",
            Kind::Fastapi => "fastapi",
            Kind::Drools => "drools",
            Kind::Esper => "esper",
        }
    }

    fn measure(self, plan: &Plan, figures: &mut Figures) -> anyhow::Result<()> {
        let name = self.name();
        match self {
            Kind::Tollgate => {
                let node = service::tollgate::Tollgate::start(&plan.options)?;
                let own = service::run(name, &node, &plan.service)?;
                drop(node);
                figures.services.push(own.clone());
                figures.services.push(service::null::run(&own, &plan.service, &plan.options.directory)?);
                let engine = engines::tollgate::Tollgate::start()?;
                engines::run(name, &engine, &plan.engines, &mut figures.engines)?;
            }
            Kind::Fastapi => figures.services.push(service::run(name, &FastApi::start()?, &plan.service)?),
            Kind::Drools => engines::run(name, &Drools::start()?, &plan.engines, &mut figures.engines)?,
            Kind::Esper => engines::run(name, &Esper::start()?, &plan.engines, &mut figures.engines)?,
        }
        Ok(())
    }
}

/// Measures the contenders in turn, `runs` times, and takes the medians. A contender that cannot be measured
/// does not cost the others their figures.
pub(crate) fn run(plan: &Plan) -> Figures {
    let mut all = Figures::default();
    for run in 0..plan.runs {
        eprintln!("risk: run {} of {}", run + 1, plan.runs);
        for kind in &plan.contenders {
            if let Err(error) = kind.measure(plan, &mut all) {
                eprintln!("{}: {error:#}", kind.name());
                all.failed.insert(kind.name());
            }
        }
    }
    let services = alike(&all.services, |one| one.name);
    let engines = alike(&all.engines, |one| (one.name, one.work.clone()));
    Figures {
        services: services.iter().map(|runs| service::median_of(runs)).collect(),
        engines: engines.iter().map(|runs| engines::median_of(runs)).collect(),
        failed: all.failed,
    }
}

/// Puts together what has the same key, in the order of the first of each.
fn alike<T: Clone, K: PartialEq>(all: &[T], key: impl Fn(&T) -> K) -> Vec<Vec<T>> {
    let mut groups: Vec<Vec<T>> = Vec::new();
    for one in all {
        match groups.iter_mut().find(|group| key(&group[0]) == key(one)) {
            Some(group) => group.push(one.clone()),
            None => groups.push(vec![one.clone()]),
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::alike;

    #[test]
    fn runs_of_the_same_are_put_together() {
        assert_eq!(alike(&[3, 10, 5, 7, 12], |one| one % 2), [vec![3, 5, 7], vec![10, 12]]);
    }
}
