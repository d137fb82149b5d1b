//! Parses a line of the Oyster sample.
//!
//! The first columns are day, HH:MM, event and card. The remaining columns depend on the event:
//! - `BEGINTRIP`: mode, station.
//! - `ENDTRIP`: mode, station, zones, ticket, capped, fare, charged, product.
//! - `BUSTRIP`: mode, ticket, capped, fare, charged, route, product.

use csv::StringRecord;

/// The ticket type of a journey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ticket {
    PayPerRide,
    Season,
}

/// The location of a tap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location<'a> {
    Station(&'a str),
    BusRoute(&'a str),
}

/// The direction of a tap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Entry,
    Exit,
}

/// One tap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TflTap<'a> {
    /// Minutes since the start of Sunday. A service day extends past midnight.
    pub minute: u32,
    pub card_id: i32,
    pub direction: Direction,
    pub location: Location<'a>,
    /// The ticket type, which `BEGINTRIP` lines do not include.
    pub ticket: Option<Ticket>,
}

/// The reason why a line is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum LineError {
    #[error("too few fields")]
    Truncated,
    #[error("too many fields")]
    TooLong,
    #[error("unknown day")]
    Day,
    #[error("malformed time")]
    Time,
    #[error("unknown event")]
    Event,
    #[error("malformed card")]
    Card,
    #[error("unknown ticket")]
    Ticket,
    #[error("no station or route")]
    Location,
}

const DAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
/// The length of a service day, which runs into the next morning.
const HOURS_OF_SERVICE: u32 = 30;

/// Parses the fields of one line.
pub fn read(fields: &StringRecord) -> Result<TflTap<'_>, LineError> {
    let [Some(day), Some(time), Some(event), Some(card)] = [0, 1, 2, 3].map(|index| fields.get(index)) else {
        return Err(LineError::Truncated);
    };

    let (expected, direction, location_index, ticket_index) = match event {
        "BEGINTRIP" => (6, Direction::Entry, 5, None),
        "ENDTRIP" => (12, Direction::Exit, 5, Some(7)),
        "BUSTRIP" => (11, Direction::Entry, 9, Some(5)),
        _ if fields.len() == 4 => return Err(LineError::Truncated),
        _ => return Err(LineError::Event),
    };
    if fields.len() < expected {
        return Err(LineError::Truncated);
    }
    if fields.len() > expected {
        return Err(LineError::TooLong);
    }

    let day = DAYS.iter().zip(0u32..).find(|(name, _)| **name == day).ok_or(LineError::Day)?.1;
    let name = fields[location_index].trim();
    if name.is_empty() {
        return Err(LineError::Location);
    }

    let ticket = match ticket_index.map(|index| &fields[index]) {
        None => None,
        // `MIX` means that a season ticket covers only part of the journey.
        Some("PPY" | "MIX") => Some(Ticket::PayPerRide),
        Some("TKT") => Some(Ticket::Season),
        Some(_) => return Err(LineError::Ticket),
    };

    Ok(TflTap {
        minute: day * 24 * 60 + minute_of_day(time).ok_or(LineError::Time)?,
        card_id: card.parse().ok().filter(|id| *id > 0).ok_or(LineError::Card)?,
        direction,
        location: if event == "BUSTRIP" { Location::BusRoute(name) } else { Location::Station(name) },
        ticket,
    })
}

fn minute_of_day(time: &str) -> Option<u32> {
    let (hours, minutes) = time.split_once(':')?;
    let number =
        |text: &str| if text.len() == 2 && !text.starts_with('+') { text.parse::<u32>().ok() } else { None };
    let hours = number(hours)?;
    let minutes = number(minutes)?;
    (hours < HOURS_OF_SERVICE && minutes < 60).then_some(hours * 60 + minutes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, expected: Result<TflTap<'_>, LineError>) {
        let fields = StringRecord::from(line.split(',').collect::<Vec<_>>());
        assert_eq!(read(&fields), expected, "{line}");
    }

    #[test]
    fn parses_each_event_type() {
        check(
            "Sun,04:31,BUSTRIP,893069,LTB,TKT,N,0,0,N15,Travelcard-7 Day",
            Ok(TflTap {
                minute: 4 * 60 + 31,
                card_id: 893_069,
                direction: Direction::Entry,
                location: Location::BusRoute("N15"),
                ticket: Some(Ticket::Season),
            }),
        );
        check(
            "Mon,25:05,BEGINTRIP,7,LUL,WIMBLEDON TRAM ",
            Ok(TflTap {
                minute: 24 * 60 + 25 * 60 + 5,
                card_id: 7,
                direction: Direction::Entry,
                location: Location::Station("WIMBLEDON TRAM"),
                ticket: None,
            }),
        );

        check(
            "Sat,00:00,ENDTRIP,8,HEX,Osterley,-------,PPY,N,110,110,PAYG",
            Ok(TflTap {
                minute: 6 * 24 * 60,
                card_id: 8,
                direction: Direction::Exit,
                location: Location::Station("Osterley"),
                ticket: Some(Ticket::PayPerRide),
            }),
        );
    }

    #[test]
    fn rejects_invalid_lines() {
        for (line, error) in [
            ("", LineError::Truncated),
            ("Mon,11:20,BEGIN", LineError::Truncated),
            ("Mon,11:20,BEGINTRIP,1", LineError::Truncated),
            ("Mon,11:20,BEGINTRIP,1,LUL", LineError::Truncated),
            ("Mon,11:20,BEGINTRIP,1,LUL,Bank,more", LineError::TooLong),
            ("Mon,11:20,BEGINTRIP,1,LUL,", LineError::Location),
            ("Mon,11:20,FLIGHT,1,LUL,Bank", LineError::Event),
            ("Moon,11:20,BEGINTRIP,1,LUL,Bank", LineError::Day),
            ("Mon,11:60,BEGINTRIP,1,LUL,Bank", LineError::Time),
            ("Mon,30:00,BEGINTRIP,1,LUL,Bank", LineError::Time),
            ("Mon,1120,BEGINTRIP,1,LUL,Bank", LineError::Time),
            ("Mon,+1:20,BEGINTRIP,1,LUL,Bank", LineError::Time),
            ("Mon,11:20,BEGINTRIP,-1,LUL,Bank", LineError::Card),
            ("Mon,11:20,BEGINTRIP,9999999999,LUL,Bank", LineError::Card),
            ("Mon,11:20,ENDTRIP,1,LUL,Bank,-,FREE,N,0,0,X", LineError::Ticket),
        ] {
            check(line, Err(error));
        }
    }
}
