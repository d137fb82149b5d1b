//! Tests for converting recorded taps to calls and for reporting skipped lines.

use super::*;
use parking_lot::Mutex;
use std::{path::Path, sync::Arc};
use tollgate_client::testing;
use tollgate_schema::{
    codec::{
        ParamReader, TableHeader,
        response::{self, Tables},
    },
    types::{Type, VARCHAR_DEFAULT},
};

type Calls = Arc<Mutex<Vec<(String, i64)>>>;

/// Starts a mock server that accepts every tap and records each call's name and first parameter.
fn server() -> (tollgate_client::ServerAddress, Calls) {
    let calls = Calls::default();
    let recorded = calls.clone();
    let header = TableHeader::new([("card_accepted", Type::TinyInt), ("message", VARCHAR_DEFAULT)]);
    let address = testing::serve_many(3, move |call, out| {
        let first = ParamReader::new(call.params).unwrap().next_param().unwrap().unwrap();
        recorded.lock().push((call.name.to_string(), first.as_integer().unwrap()));
        let mut table = Vec::new();
        header.one_row(&mut table, |row| {
            row.put_i8(1).put_str("");
        });
        response::write_success(out, call.handle, Tables { count: 1, bytes: &table });

        true
    });

    (address, calls)
}

fn replay(
    server: tollgate_client::ServerAddress,
    file: PathBuf,
    stations: Option<PathBuf>,
) -> Result<ExitCode> {
    let tfl = Tfl {
        file,
        stations,
        speed: Rate::Max,
        date: "2009-11-01".to_string(),
        window: 64,
        server: VoltPort::at(server),
        json: true,
    };

    tfl.run(&StopSignal::default())
}

#[test]
fn taps_are_sent_in_file_order() {
    let temporary = tempfile::tempdir().unwrap();
    let file = temporary.path().join("taps.csv");
    let text = "Sun,04:31,BUSTRIP,9,LTB,TKT,N,0,0,N15,X\nSun,05:23,BEGINTRIP,5,HEX,Osterley\n\
                Sun,05:24,BEGINTRIP,6,HEX,Moon\nSun,05:54,ENDTRIP,5,HEX,Bank,-,PPY,N,110,110,PAYG\nSun,05:5";
    std::fs::write(&file, text).unwrap();

    let stations = temporary.path().join("stations.csv");
    std::fs::write(&stations, "Station\nBank\nOsterley\n").unwrap();
    let (address, calls) = server();
    assert_eq!(replay(address, file, Some(stations)).unwrap(), ExitCode::SUCCESS);

    let calls = calls.lock();
    let actual: Vec<(&str, i64)> = calls.iter().map(|(name, first)| (name.as_str(), *first)).collect();
    assert_eq!(
        actual,
        [
            ("STATIONS.upsert", 1001),
            ("STATIONS.upsert", 1002),
            ("STATIONS.upsert", 10_001),
            ("CARDS.insert", 5),
            ("CARDS.insert", 6),
            ("CARDS.insert", 9),
            ("ValidateEntry", 9),
            ("ValidateEntry", 5),
            ("ProcessExit", 5),
        ]
    );
}

#[test]
fn rejects_invalid_date() {
    let tfl = Tfl {
        file: "x".into(),
        stations: None,
        speed: Rate::Max,
        date: "Sunday".to_string(),
        window: 1,
        server: VoltPort::at("localhost".parse().unwrap()),
        json: false,
    };
    assert!(tfl.run(&StopSignal::default()).unwrap_err().to_string().contains("--date"));
}

#[test]
fn unknown_stations_are_sorted_by_frequency() {
    let by_name = [("Moon".to_string(), 2), ("Mars".to_string(), 1_500)].into();
    assert_eq!(unknown_text(&by_name), "skipped: 1,502 taps at 2 unknown stations: Mars 1,500, Moon 2\n");
    assert_eq!(unknown_text(&BTreeMap::new()), "");
}

#[test]
#[ignore = "requires tfl-2009 in $TOLLGATE_DATASETS"]
fn tfl_dataset_is_parsed() {
    let data = Path::new(&std::env::var("TOLLGATE_DATASETS").expect("TOLLGATE_DATASETS must be set"))
        .join("tfl-2009");
    let (survey, truncation) = file::survey(&data.join("events-1.csv.gz")).unwrap();
    assert_eq!((survey.lines, truncation), (400_000, None));
    assert_eq!((survey.stations.len(), survey.bus_routes.len()), (428, 715));
    assert_eq!(survey.cards().len(), 312_908);

    let defects: u64 = survey.invalid_lines.values().map(|(count, _)| count).sum();
    assert!(defects <= 1, "{:?}", survey.invalid_lines);

    let known = file::station_names(&data.join("stations.csv")).unwrap();
    let locations = Locations::new(&survey.stations, &survey.bus_routes, Some(&known));
    let unknown = survey
        .stations
        .iter()
        .filter(|name| locations.id(tollgate_loadgen::replay::tap::Location::Station(name)).is_none());
    let unknown: Vec<_> = unknown.collect();
    assert!(unknown.len() < 40, "too many unknown stations: {unknown:?}");
}
