//! `bench risk`: how payments are judged by the systems that Tollgate's rules replace, in one run: a service
//! over HTTP, and rule engines in process.
//!
//! - [`service`]: `POST /api/v1/risk/assess`, compared with the published logic and timed;
//! - [`engines`]: the same rules and windows on one thread each.

pub(crate) mod engines;
pub(crate) mod service;

use crate::contenders::Options;
use engines::{drools::Drools, esper::Esper};
use service::fastapi::FastApi;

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
    pub(crate) options: Options,
    pub(crate) service: service::Plan,
    pub(crate) engines: engines::Plan,
}

#[derive(Default)]
pub(crate) struct Figures {
    pub(crate) services: Vec<service::Figures>,
    pub(crate) engines: Vec<engines::Figures>,
    /// The contenders that could not be measured; why, stderr says.
    pub(crate) failed: Vec<&'static str>,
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

/// Measures each system in turn. A failure is recorded and does not stop the others.
pub(crate) fn run(plan: &Plan) -> Figures {
    let mut results = Figures::default();
    for kind in &plan.contenders {
        if let Err(error) = kind.measure(plan, &mut results) {
            eprintln!("{}: {error:#}", kind.name());
            results.failed.push(kind.name());
        }
    }
    results
}
