//! Runs the reference risk service, which `assess.py` reimplements from its published specification. It uses
//! FastAPI with one uvicorn worker, and dedicated Redis and PostgreSQL servers.

use std::{
    net::{Ipv4Addr, SocketAddr},
    process::Command,
    time::Duration,
};

use tempfile::TempDir;

use super::Service;
use crate::{
    contenders::{
        Contender as _,
        postgres::Postgres,
        process::{Server, free_port, run},
        redis::{Persistence, Redis},
    },
    installation,
    wire::resp::Form,
};
use tollgate_testkit::published_assessment::{BLOCKED_MERCHANT, BLOCKED_USER};

const PROGRAM: &str = include_str!("assess.py");
const REQUIREMENTS: &str = include_str!("requirements.txt");
const START_LIMIT: Duration = Duration::from_secs(60);

pub(in crate::risk) struct FastApi {
    // Fields drop in order, so the service stops before its databases.
    server: Server,
    redis: Redis,
    postgres: Postgres,
    _directory: TempDir,
    address: SocketAddr,
    version: String,
}

impl FastApi {
    pub(in crate::risk) fn start() -> anyhow::Result<FastApi> {
        let environment = installation::python("fastapi", REQUIREMENTS)?;
        let python = environment.join("bin/python");
        let redis = Redis::start(Persistence::Off, Form::Plain)?;
        let blocked = [format!("user:{BLOCKED_USER}"), format!("merchant:{BLOCKED_MERCHANT}")];
        redis.command(&[b"SADD", b"blacklist", blocked[0].as_bytes(), blocked[1].as_bytes()])?;

        let postgres = Postgres::start()?;
        let directory = tempfile::Builder::new().prefix("bench-fastapi-").tempdir()?;
        std::fs::write(directory.path().join("assess.py"), PROGRAM)?;

        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        let mut command = Command::new(&python);
        command.args(["-m", "uvicorn", "assess:app", "--workers", "1", "--loop", "uvloop"]);
        command.args([
            "--http",
            "httptools",
            "--timeout-keep-alive",
            "60",
            "--no-access-log",
            "--log-level",
            "warning",
        ]);
        command.args(["--host", "127.0.0.1", "--port"]).arg(address.port().to_string());
        command.current_dir(directory.path());
        command.env("REDIS_URL", format!("redis://{}", redis.address)).env("POSTGRES_URL", postgres.url());

        let mut server = Server::start(&mut command, &directory.path().join("log"))?;
        server.wait_for_port(address, START_LIMIT)?;

        let versions = "import platform, fastapi, uvicorn; \
                        print('FastAPI', fastapi.__version__, 'uvicorn', uvicorn.__version__, \
                        'Python', platform.python_version())";
        let versions = run(Command::new(&python).args(["-c", versions]))?;
        let version = format!(
            "{}, one worker; Redis {}, nothing on disk; {}",
            versions.trim(),
            redis.version,
            postgres.version
        );

        Ok(FastApi { server, redis, postgres, _directory: directory, address, version })
    }
}

impl Service for FastApi {
    fn version(&self) -> String {
        self.version.clone()
    }

    fn address(&self) -> SocketAddr {
        self.address
    }

    fn process_ids(&self) -> Vec<u32> {
        vec![self.server.id(), self.redis.process_id(), self.postgres.process_id()]
    }

    fn log_tail(&self) -> String {
        self.server.log_tail()
    }

    fn callers(&self) -> usize {
        32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        load::callers::{self, Calls},
        risk::service::{PATH, connect, verification},
        wire::http::post,
    };

    #[test]
    #[ignore = "requires Python, Redis and PostgreSQL; run by `cargo xtask nightly`"]
    fn service_matches_reference() {
        let service = FastApi::start().unwrap();
        let mut connections = connect(service.address(), 4).unwrap();
        verification::run(&mut connections, 1, 2_400).unwrap();

        let calls = Calls { per_second: None, seconds: 60.0, max_calls: 1 };
        let zero_amount =
            r#"{"user_id":"u1","transaction_amount":0,"merchant_id":"m1","payment_method":"card"}"#;
        let rejection =
            callers::run(&calls, &mut || post(PATH, zero_amount), &mut connections, &mut |_, _| {});
        let rejection = rejection.unwrap().tally.first_failure.unwrap();
        assert!(rejection.contains("transaction_amount"), "{rejection}");
    }
}
