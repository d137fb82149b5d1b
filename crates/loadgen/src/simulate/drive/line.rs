//! Loads the line's stations and trains.

use crate::simulate::line::{FARE_CENTS, STATIONS, TRAINS};
use anyhow::{Result, ensure};
use tollgate_client::{Connection, ServerAddress};
use tollgate_schema::value::Value;

/// Inserts the stations and trains unless they already exist.
pub fn create(server: &ServerAddress) -> Result<()> {
    let mut connection = Connection::open(server)?;
    // The last train is inserted last, so it marks the load as complete.
    let last = Value::SmallInt(TRAINS.len() as i16);
    let response = connection.call("TRAINS.select", &[last])?;
    ensure!(
        response.is_success(),
        "the simulators need a server with the metro's schema: TRAINS.select: {}",
        response.status_text
    );

    if !response.into_first_table().rows.is_empty() {
        return Ok(());
    }

    for station in &STATIONS {
        let row = [
            Value::SmallInt(station.id),
            Value::Varchar(station.name.to_string()),
            Value::SmallInt(FARE_CENTS),
            Value::Integer(station.weight),
        ];
        upsert(&mut connection, "STATIONS.upsert", &row)?;
    }

    for (id, name) in (1..).zip(TRAINS) {
        upsert(&mut connection, "TRAINS.upsert", &[Value::SmallInt(id), Value::Varchar(name.to_string())])?;
    }

    Ok(())
}

fn upsert(connection: &mut Connection, procedure: &str, row: &[Value]) -> Result<()> {
    let response = connection.call(procedure, row)?;
    ensure!(response.is_success(), "{procedure}: {}", response.status_text);
    Ok(())
}
