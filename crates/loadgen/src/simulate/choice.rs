//! Weighted random selection of stations.

use super::line::{STATIONS, Station};
use rand::{RngExt, rngs::SmallRng};

/// A sampler that picks stations in proportion to their ridership.
#[derive(Clone, Debug)]
pub(crate) struct StationChoice {
    /// The inclusive prefix sums of the station weights.
    cumulative: [u64; STATIONS.len()],
}

impl Default for StationChoice {
    fn default() -> StationChoice {
        let mut sum = 0;
        let cumulative = STATIONS.map(|station| {
            sum += station.weight.unsigned_abs() as u64;
            sum
        });
        StationChoice { cumulative }
    }
}

impl StationChoice {
    pub(crate) fn draw(&self, random: &mut SmallRng) -> &'static Station {
        let total = self.cumulative[STATIONS.len() - 1];
        let drawn = random.random_range(0..total);
        &STATIONS[self.cumulative.partition_point(|&sum| sum <= drawn)]
    }

    /// Picks a station other than `excluded`.
    pub(crate) fn draw_other(&self, excluded: i16, random: &mut SmallRng) -> &'static Station {
        loop {
            let station = self.draw(random);
            if station.id != excluded {
                return station;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn stations_are_drawn_by_weight() {
        let choice = StationChoice::default();
        let mut random = SmallRng::seed_from_u64(1);
        let mut drawn = [0u32; STATIONS.len()];
        const DRAWS: u32 = 200_000;

        for _ in 0..DRAWS {
            drawn[choice.draw(&mut random).id as usize - 1] += 1;
        }

        let total: i32 = STATIONS.iter().map(|station| station.weight).sum();
        for (station, count) in STATIONS.iter().zip(drawn) {
            let expected = f64::from(station.weight) / f64::from(total) * f64::from(DRAWS);
            let deviation = (f64::from(count) / expected - 1.0).abs();
            assert!(deviation < 0.1, "{} drawn {count} times, {expected:.0} expected", station.name);
        }

        assert!((0..1000).all(|_| choice.draw_other(4, &mut random).id != 4));
    }
}
