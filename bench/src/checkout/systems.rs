//! The checkout policy on Tollgate, Redis and PostgreSQL. All three sync their log before they respond.

use super::{Kind, workload::Checkout};
use crate::{
    contenders::{
        Contender, Options,
        postgres::Postgres,
        redis::{Persistence, Redis},
        tollgate::{Purpose, Tollgate},
    },
    load::connection::Connection,
    wire::{
        PreEncoded,
        http::{HttpCodec, post},
        postgres::{self, PostgresCodec},
        resp::{Form, RespCodec, encode_command},
    },
};
use anyhow::Result;
use serde_json::json;
use std::{net::TcpStream, path::Path};

/// A running server with the rules installed.
pub(super) enum System {
    Tollgate(Tollgate),
    Redis(Redis),
    Postgres(Postgres),
}

impl System {
    pub(super) fn start(kind: Kind, options: &Options) -> Result<System> {
        Ok(match kind {
            Kind::Tollgate => {
                let node = Tollgate::start(options, "sync", Purpose::Speed)?;
                node.deploy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/checkout/checkouts"))?;
                System::Tollgate(node)
            }
            Kind::Redis => {
                let redis = Redis::start(Persistence::Always, Form::Packed)?;
                redis.command(&[b"FUNCTION", b"LOAD", include_bytes!("checkout.lua")])?;
                System::Redis(redis)
            }
            Kind::Postgres => {
                let postgres = Postgres::start()?;
                postgres.execute(include_str!("checkout.sql"))?;
                System::Postgres(postgres)
            }
        })
    }

    pub(super) fn version(&self) -> String {
        match self {
            System::Tollgate(node) => node.version(),
            System::Redis(redis) => format!("Redis {}, Lua function, AOF, appendfsync always", redis.version),
            System::Postgres(postgres) => postgres.version(),
        }
    }

    pub(super) fn process_id(&self) -> u32 {
        match self {
            System::Tollgate(node) => node.process_id(),
            System::Redis(redis) => redis.process_id(),
            System::Postgres(postgres) => postgres.process_id(),
        }
    }

    /// Returns the default number of connections. Each PostgreSQL connection is a process.
    pub(super) fn connections(&self) -> u16 {
        if matches!(self, System::Postgres(_)) { 16 } else { 128 }
    }

    pub(super) fn connect(&self) -> Result<Connection<Vec<u8>>> {
        match self {
            System::Tollgate(node) => Connection::new(TcpStream::connect(node.http())?, Box::new(HttpCodec)),
            System::Redis(redis) => {
                Connection::new(redis.connect()?, Box::new(PreEncoded(RespCodec(Form::Packed))))
            }
            System::Postgres(postgres) => {
                let session = postgres.prepared_session("SELECT * FROM checkout($1, $2, $3, $4, $5, $6)")?;
                Connection::new(session, Box::new(PreEncoded(PostgresCodec::new())))
            }
        }
    }

    pub(super) fn encode(&self, checkout: &Checkout) -> Vec<u8> {
        let Checkout { id, card, device, merchant, cents, at_ms, .. } = checkout;
        match self {
            System::Tollgate(_) => {
                let body = json!({
                    "id": id, "card": card, "device": device, "merchant": merchant, "cents": cents,
                    "at": at_ms * 1000,
                });
                post("/checkout", &body.to_string())
            }
            System::Redis(_) => {
                let cents = cents.to_string();
                let at_ms = at_ms.to_string();
                let mut request = Vec::new();
                let arguments = ["FCALL", "Checkout", "4", id, card, device, merchant, id, &cents, &at_ms];
                encode_command(&arguments.map(str::as_bytes), &mut request);
                request
            }
            System::Postgres(_) => {
                let [id, card, device, merchant] = [id, card, device, merchant].map(String::as_bytes);
                postgres::execute(&[id, card, device, merchant, &cents.to_be_bytes(), &at_ms.to_be_bytes()])
            }
        }
    }

    /// Writes the changed rows to the data files. Redis has only its log, which it rewrites as it grows.
    pub(super) fn checkpoint(&self) -> Result<()> {
        match self {
            System::Tollgate(node) => node.post("/api/v1/admin/snapshot", "{}"),
            System::Redis(_) => Ok(()),
            System::Postgres(postgres) => postgres.execute("CHECKPOINT"),
        }
    }
}
