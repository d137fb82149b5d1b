//! `RechargeCard(card_id, amount, station_id)`: credits a card.

use crate::metro::{CardAlertExport, CardsRef, Tables};
use tollgate_procedures::{abort::Abort, transaction::Tx};
use tollgate_storage::typed::Access;

const PAY_PER_RIDE: i8 = 0;

/// Adds `amount` cents to a pay-per-ride card and returns 0. The outcome is always written to
/// `card_alert_export`. A rejected recharge has no other effect.
pub(crate) fn recharge_card(
    tx: &mut Tx<'_>,
    card_id: i32,
    amount: i32,
    station_id: i32,
) -> Result<i64, Abort> {
    let station = i16::try_from(station_id).ok().and_then(|id| tx.stations().get(id));
    let station_name = station.map(|station| station.name().unwrap_or_default().to_string());
    let card = tx.cards().get(card_id).map(|card| (card.card_type(), card.balance()));

    let message = match (card, &station_name) {
        (None, _) => "Card not recharged: unknown card".to_string(),
        (_, None) => format!("Card not recharged: unknown station {station_id}"),
        (Some((card_type, _)), _) if card_type != PAY_PER_RIDE => {
            "Card not recharged: unlimited card".to_string()
        }
        _ if amount <= 0 => format!("Card not recharged: amount {amount}"),
        (Some((_, balance)), _) => match balance.checked_add(amount) {
            None => "Card not recharged: balance would be too large".to_string(),
            Some(balance) => {
                tx.cards().update(card_id, |card| card.set_balance(balance))?;
                "Card recharged successfully".to_string()
            }
        },
    };

    let read = tx.read();
    let alert = alert(tx.now_us(), card_id, read.cards().get(card_id), &message);
    let image = CardAlertExport { station_name: station_name.as_deref(), ..alert }.image(tx.tables())?;
    tx.card_alert_export().append_image(&image)?;
    Ok(0)
}

/// Builds an alert without a station name. It includes the cardholder's contact details if the card exists.
pub(crate) fn alert<'a>(
    now_us: i64,
    card_id: i32,
    card: Option<CardsRef<'a>>,
    message: &'a str,
) -> CardAlertExport<'a> {
    CardAlertExport {
        card_id,
        export_time: now_us,
        station_name: None,
        name: card.and_then(|card| card.name()),
        phone: card.and_then(|card| card.phone()),
        email: card.and_then(|card| card.email()),
        notify: card.map_or(0, |card| card.notify()),
        alert_message: message,
    }
}
