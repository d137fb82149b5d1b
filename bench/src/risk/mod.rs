//! `bench risk`: compares Tollgate with other systems for payment risk assessment.
//!
//! - `service` measures HTTP services that implement `POST /api/v1/risk/assess`.
//! - `engines` measures rule engines in process, on one thread.

pub(crate) mod engines;
pub(crate) mod service;

use crate::contenders::Options;
use engines::{drools::Drools, esper::Esper};
use service::fastapi::FastApi;

/// A value of `--contenders`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Tollgate over HTTP and in process, plus a baseline service that only syncs to disk.
    Tollgate,
    /// The reference service: FastAPI with Redis and PostgreSQL.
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

/// The results of all contenders.
#[derive(Default)]
pub(crate) struct Results {
    pub(crate) services: Vec<service::Measurement>,
    pub(crate) engines: Vec<engines::Measurement>,
    /// Contenders that could not be measured. Their errors are printed to stderr.
    pub(crate) failed: Vec<&'static str>,
}

impl Kind {
    /// Returns the name used in reports and JSON output.
    fn name(self) -> &'static str {
        match self {
            Kind::Tollgate => "tollgate",
            Kind::Fastapi => "fastapi",
            Kind::Drools => "drools",
            Kind::Esper => "esper",
        }
    }

    fn measure(self, plan: &Plan, results: &mut Results) -> anyhow::Result<()> {
        let name = self.name();
        match self {
            Kind::Tollgate => {
                let node = service::tollgate::Tollgate::start(&plan.options)?;
                let measurement = service::run(name, &node, &plan.service)?;
                drop(node);
                results.services.push(measurement.clone());
                results.services.push(service::null::run(
                    &measurement,
                    &plan.service,
                    &plan.options.directory,
                )?);

                let engine = engines::tollgate::Tollgate::start()?;
                engines::run(name, &engine, &plan.engines, &mut results.engines)?;
            }
            Kind::Fastapi => results.services.push(service::run(name, &FastApi::start()?, &plan.service)?),
            Kind::Drools => engines::run(name, &Drools::start()?, &plan.engines, &mut results.engines)?,
            Kind::Esper => engines::run(name, &Esper::start()?, &plan.engines, &mut results.engines)?,
        }

        Ok(())
    }
}

/// Measures each system in turn. A failure is recorded and does not stop the others.
pub(crate) fn run(plan: &Plan) -> Results {
    let mut results = Results::default();
    for kind in &plan.contenders {
        if let Err(error) = kind.measure(plan, &mut results) {
            eprintln!("{}: {error:#}", kind.name());
            results.failed.push(kind.name());
        }
    }

    results
}
