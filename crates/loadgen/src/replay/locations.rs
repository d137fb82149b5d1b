//! Maps station names and bus routes to station IDs.

use super::tap::Location;
use std::collections::{BTreeMap, BTreeSet};

/// The base for imported station IDs. The simulated line uses lower IDs, and bus routes use higher ones.
const STATION_IDS_AFTER: i16 = 1_000;
const BUS_ROUTE_IDS_AFTER: i16 = 10_000;

/// The maximum number of distinct stations or bus routes. A file with more is assumed not to contain taps.
pub const NAMES_MAX: usize = (BUS_ROUTE_IDS_AFTER - STATION_IDS_AFTER) as usize;

/// A station to be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewStation {
    pub id: i16,
    pub name: String,
    pub fare_cents: i16,
}

const STATION_FARE_CENTS: i16 = 250;
const BUS_FARE_CENTS: i16 = 100;
/// The length to which names are truncated.
const NAME_BYTES_MAX: usize = 25;

/// The station ID of each location.
#[derive(Clone, Debug, Default)]
pub struct Locations {
    /// Keyed by the name used in the taps.
    stations: BTreeMap<String, i16>,
    bus_routes: BTreeMap<String, i16>,
    /// The names of the stations to create, by ID. They may differ from the names used in the taps.
    names: BTreeMap<i16, String>,
}

impl Locations {
    /// Assigns IDs to the `stations` and `bus_routes` that occur in the taps. If a list of `known` stations
    /// is given, names are matched against it and unmatched names get no ID.
    pub fn new(
        stations: &BTreeSet<String>,
        bus_routes: &BTreeSet<String>,
        known: Option<&BTreeSet<String>>,
    ) -> Locations {
        let mut locations = Locations {
            bus_routes: bus_routes.iter().cloned().zip(BUS_ROUTE_IDS_AFTER + 1..).collect(),
            names: (STATION_IDS_AFTER + 1..).zip(known.unwrap_or(stations).iter().cloned()).collect(),
            ..Locations::default()
        };

        let words: Vec<(String, i16)> =
            locations.names.iter().map(|(id, name)| (normalize(name), *id)).collect();
        for name in stations {
            let Some(id) = find(&normalize(name), &words) else { continue };
            locations.stations.insert(name.clone(), id);
        }

        locations
    }

    /// Returns the station ID of a location, if it has one.
    pub fn id(&self, location: Location<'_>) -> Option<i16> {
        match location {
            Location::Station(name) => self.stations.get(name),
            Location::BusRoute(route) => self.bus_routes.get(route),
        }
        .copied()
    }

    /// Returns the station rows to create, including one per bus route.
    pub fn new_stations(&self) -> impl Iterator<Item = NewStation> {
        let station = |(id, name): (&i16, &String)| NewStation {
            id: *id,
            name: truncate_name(name.clone()),
            fare_cents: STATION_FARE_CENTS,
        };

        let bus = |(route, id): (&String, &i16)| NewStation {
            id: *id,
            name: truncate_name(format!("Bus {route}")),
            fare_cents: BUS_FARE_CENTS,
        };
        self.names.iter().map(station).chain(self.bus_routes.iter().map(bus))
    }
}

fn truncate_name(mut name: String) -> String {
    while name.len() > NAME_BYTES_MAX {
        name.pop();
    }
    name
}

/// Normalizes a name to lowercase words separated by single spaces, dropping punctuation and expanding `&`
/// and `rd`.
fn normalize(name: &str) -> String {
    let cleaned = name.to_lowercase().replace('&', " and ").replace(['\'', '.', '’'], "");
    let words = cleaned.split(|character: char| !character.is_alphanumeric()).filter(|word| !word.is_empty());
    let words: Vec<&str> = words.map(|word| if word == "rd" { "road" } else { word }).collect();
    words.join(" ")
}

/// Matches a normalized name to a station. Tries, in order:
///
/// 1. An exact match.
/// 2. The longest station name that is a whole-word prefix of `name` (`Canary Wharf DLR`).
/// 3. The only station name that starts with `name` (`High Street Kens`).
/// 4. The only station name that `name` abbreviates word by word (`Heathrow Term 5`).
fn find(name: &str, known: &[(String, i16)]) -> Option<i16> {
    if let Some((_, id)) = known.iter().find(|(words, _)| words == name) {
        return Some(*id);
    }

    let is_prefix = |words: &str| name.strip_prefix(words).is_some_and(|rest| rest.starts_with(' '));
    let longest = known.iter().filter(|(words, _)| is_prefix(words)).max_by_key(|(words, _)| words.len());
    if let Some((_, id)) = longest {
        return Some(*id);
    }

    unique_match(known, |words| words.starts_with(name))
        .or_else(|| unique_match(known, |words| abbreviates(name, words)))
}

fn unique_match(known: &[(String, i16)], fits: impl Fn(&str) -> bool) -> Option<i16> {
    let mut fitting = known.iter().filter(|(words, _)| fits(words));
    let first = fitting.next()?;
    fitting.next().is_none().then_some(first.1)
}

fn abbreviates(short: &str, long: &str) -> bool {
    let mut short = short.split(' ');
    let mut long = long.split(' ');
    loop {
        match (short.next(), long.next()) {
            (None, None) => return true,
            (Some(short), Some(long)) if long.starts_with(short) => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| name.to_string()).collect()
    }

    #[test]
    fn without_a_list_every_name_is_a_station() {
        let locations = Locations::new(&names(&["Bank", "Angel"]), &names(&["N15", "25"]), None);
        let ids = [
            Location::Station("Angel"),
            Location::Station("Bank"),
            Location::BusRoute("25"),
            Location::BusRoute("N15"),
        ]
        .map(|location| locations.id(location));
        assert_eq!(ids, [Some(1001), Some(1002), Some(10_001), Some(10_002)]);
        assert_eq!(locations.id(Location::Station("25")), None);

        let stations: Vec<_> =
            locations.new_stations().map(|station| (station.id, station.name, station.fare_cents)).collect();
        assert_eq!(stations[0], (1001, "Angel".to_string(), 250));
        assert_eq!(stations[3], (10_002, "Bus N15".to_string(), 100));
    }

    #[test]
    fn names_are_matched_with_a_list() {
        let known = names(&[
            "Canary Wharf",
            "High Street Kensington",
            "Hayes and Harlington",
            "King's Cross St. Pancras",
            "Clapham North",
            "Clapham South",
            "Kings Langley",
            "Tottenham Court Road",
            "Heathrow Terminal 4",
            "Heathrow Terminal 5",
        ]);

        let tapped = names(&[
            "Canary Wharf DLR",
            "High Street Kens",
            "Hayes & Harlington",
            "Kings Cross",
            "Clapham",
            "Canary",
            "Tottenham Court Rd",
            "Heathrow Term 5",
            "Moon",
        ]);

        let locations = Locations::new(&tapped, &names(&[]), Some(&known));
        let station = |name| locations.id(Location::Station(name)).map(|id| locations.names[&id].as_str());
        assert_eq!(station("Canary Wharf DLR"), Some("Canary Wharf"));
        assert_eq!(station("High Street Kens"), Some("High Street Kensington"));
        assert_eq!(station("Hayes & Harlington"), Some("Hayes and Harlington"));
        assert_eq!(station("Kings Cross"), Some("King's Cross St. Pancras"));
        assert_eq!(station("Tottenham Court Rd"), Some("Tottenham Court Road"));
        assert_eq!(station("Heathrow Term 5"), Some("Heathrow Terminal 5"));
        assert_eq!(station("Clapham"), None, "the name is ambiguous");
        assert_eq!(station("Moon"), None);
        assert_eq!(locations.new_stations().count(), known.len());
    }

    #[test]
    fn long_names_are_truncated() {
        let long = "Liverpool St WAGN TOC Gaté";
        let locations = Locations::new(&names(&[long]), &names(&[]), None);
        let station = locations.new_stations().next().expect("one station");
        assert_eq!(station.name, "Liverpool St WAGN TOC Gat");
        assert_eq!(locations.id(Location::Station(long)), Some(1001));
    }
}
