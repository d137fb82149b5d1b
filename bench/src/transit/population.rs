//! The stations and cards that are loaded into every contender.

/// The fare at every station.
pub(crate) const FARE_CENTS: i32 = 250;

/// Initial balances, assigned round-robin by card ID.
pub(crate) const BALANCE_CYCLE_CENTS: [i32; 6] = [100_000, 50_000, 5_000, 2_000, 1_000, 500];

/// Event time of the first tap in Unix milliseconds (2026-01-05 05:00:00 UTC), fixed for reproducibility.
pub(crate) const FIRST_TAP_MS: i64 = 1_767_589_200_000;

/// Number of cards reserved for verification. Their IDs follow those of the regular cards.
pub(crate) const VERIFICATION_CARDS: i32 = 20_000;

pub(crate) struct Station {
    pub(crate) id: i32,
    pub(crate) name: &'static str,
    /// Weekday ridership, used as the weight when choosing a tap's station.
    pub(crate) weight: i32,
}

pub(crate) const STATIONS: [Station; 17] = [
    Station { id: 1, name: "Alewife", weight: 242_200 },
    Station { id: 2, name: "Davis Square", weight: 325_479 },
    Station { id: 3, name: "Porter Square", weight: 221_055 },
    Station { id: 4, name: "Harvard", weight: 581_530 },
    Station { id: 5, name: "Central Square", weight: 406_389 },
    Station { id: 6, name: "Kendall Square", weight: 375_640 },
    Station { id: 7, name: "Charles MGH", weight: 259_210 },
    Station { id: 8, name: "Park Street", weight: 412_809 },
    Station { id: 9, name: "Downtown Crossing", weight: 496_942 },
    Station { id: 10, name: "South Station", weight: 559_110 },
    Station { id: 11, name: "Broadway", weight: 131_022 },
    Station { id: 12, name: "Andrew Square", weight: 145_955 },
    Station { id: 13, name: "JFK/U Mass", weight: 207_333 },
    Station { id: 14, name: "Savin Hill", weight: 56_457 },
    Station { id: 15, name: "Fields Corner", weight: 122_236 },
    Station { id: 16, name: "Shawmut", weight: 51_981 },
    Station { id: 17, name: "Ashmont", weight: 203_866 },
];

#[derive(Clone, Debug)]
pub(crate) struct Card {
    pub(crate) id: i32,
    pub(crate) enabled: bool,
    /// Whether the card is valid until `expires_ms` instead of paying from `balance_cents`.
    pub(crate) unlimited: bool,
    pub(crate) balance_cents: i32,
    /// Expiry time in Unix milliseconds, or `None` for pay-per-ride cards.
    pub(crate) expires_ms: Option<i64>,
    /// Notification channel: 0 for none, 1 for email, 2 for text message.
    pub(crate) notify: i32,
}

impl Card {
    pub(crate) fn name(&self) -> String {
        format!("Rider {}", self.id)
    }

    pub(crate) fn phone(&self) -> String {
        format!("617{:07}", self.id % 10_000_000)
    }

    pub(crate) fn email(&self) -> String {
        format!("rider{}@metro.example", self.id)
    }
}

/// The set of cards: regular cards with IDs `1..=cards`, followed by the verification cards.
#[derive(Clone, Copy)]
pub(crate) struct Population {
    pub(crate) cards: i32,
}

impl Population {
    /// Returns all cards in ID order. Regular cards are enabled and pay per ride. Verification cards also
    /// include disabled, unlimited and expiring ones.
    pub(crate) fn all_cards(self) -> impl Iterator<Item = Card> {
        (1..=self.cards + VERIFICATION_CARDS).map(move |id| self.card(id))
    }

    pub(crate) fn len(self) -> usize {
        (self.cards + VERIFICATION_CARDS) as usize
    }

    /// Returns the initial state of a card.
    ///
    /// # Panics
    ///
    /// Panics if `id` is out of range.
    pub(crate) fn card(self, id: i32) -> Card {
        assert!(id >= 1 && id <= self.cards + VERIFICATION_CARDS, "card ID out of range");

        let mut card = Card {
            id,
            enabled: true,
            unlimited: false,
            balance_cents: BALANCE_CYCLE_CENTS[(id as usize - 1) % BALANCE_CYCLE_CENTS.len()],
            expires_ms: None,
            notify: id % 3,
        };

        if id > self.cards {
            match id % 16 {
                0 => card.enabled = false,
                1 => make_unlimited(&mut card, FIRST_TAP_MS + 365 * 24 * 3_600_000),
                // This card expires partway through the verification stream.
                2 => make_unlimited(&mut card, FIRST_TAP_MS + 3_600_000),
                _ => {}
            }
        }

        card
    }
}

fn make_unlimited(card: &mut Card, expires_ms: i64) {
    card.unlimited = true;
    card.balance_cents = 0;
    card.expires_ms = Some(expires_ms);
}
