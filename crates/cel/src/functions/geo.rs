//! Geographic functions over coordinates (latitude and longitude in degrees) and over stations in a
//! timetable.

use super::{Arguments, Function};
use crate::{code::Resource, evaluate::Outcome, scalar::Scalar};

/// The mean radius of the Earth.
const EARTH_KM: f64 = 6371.0088;
const MICROS_PER_HOUR: f64 = 3.6e9;
/// The minimum interval for speed calculations. It absorbs clock skew and prevents division by zero.
const MICROS_MIN: u64 = 1_000_000;

pub(super) fn call<'a>(function: Function, arguments: &Arguments<'_, 'a>) -> Outcome<Option<Scalar<'a>>> {
    if let Some(Resource::Timetable(timetable)) = arguments.resource(2) {
        let station = |position| match function {
            Function::TravelByNames => arguments.text(position).map(|name| timetable.named(&name)),
            _ => arguments.integer(position).map(|number| timetable.numbered(number)),
        };
        let ends = station(0)?.zip(station(1)?);
        return Ok(ends.and_then(|(from, to)| timetable.shortest_us(from, to)).map(Scalar::Duration));
    }

    if function == Function::Distance {
        // Evaluate all four coordinates before reporting a missing one.
        let coordinates = [0, 1, 2, 3].map(|position| arguments.float(position));
        let from = [coordinates[0]?, coordinates[1]?];
        let to = [coordinates[2]?, coordinates[3]?];
        return Ok(distance_km(from, to).and_then(Scalar::float));
    }

    let from = [arguments.float(0)?, arguments.float(1)?];
    let to = [arguments.float(3)?, arguments.float(4)?];
    let micros = arguments.integer(2)?.abs_diff(arguments.integer(5)?).max(MICROS_MIN);
    let speed = distance_km(from, to).map(|distance| distance / (micros as f64 / MICROS_PER_HOUR));
    Ok(speed.and_then(Scalar::float))
}

/// Returns the great-circle distance, or `None` if a coordinate is out of range.
fn distance_km(from: [f64; 2], to: [f64; 2]) -> Option<f64> {
    if [from, to].iter().any(|[latitude, longitude]| latitude.abs() > 90.0 || longitude.abs() > 180.0) {
        return None;
    }

    let from_latitude = from[0].to_radians();
    let to_latitude = to[0].to_radians();
    let haversine = |degrees: f64| (degrees.to_radians() / 2.0).sin().powi(2);
    let chord =
        haversine(to[0] - from[0]) + from_latitude.cos() * to_latitude.cos() * haversine(to[1] - from[1]);
    Some(2.0 * EARTH_KM * chord.sqrt().min(1.0).asin())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances() {
        let vienna = [48.2082, 16.3738];
        let sydney = [-33.8688, 151.2093];
        let distance = distance_km(vienna, sydney).unwrap();
        assert!((15_950.0..16_050.0).contains(&distance), "{distance}");
        assert_eq!(distance_km(vienna, vienna), Some(0.0));

        let half_around = distance_km([0.0, 0.0], [0.0, 180.0]).unwrap();
        assert!((20_015.0..20_016.0).contains(&half_around), "{half_around}");
        assert_eq!(distance_km([91.0, 0.0], vienna), None);
    }
}
