//! The metro server with an extra procedure that reads and updates one row. `bench sql` compares it with the
//! equivalent SQL procedure.

use tollgate::prelude::*;
use tollgate_metro::metro::Tables;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator::new();

/// Adds `amount` cents to a card and returns the new balance.
fn top_up(tx: &mut Tx<'_>, card_id: i32, amount: i32) -> Result<i32, Abort> {
    let card = tx.read().cards().find(card_id).ok_or_else(|| Abort::user("unknown card"))?;
    let balance = tx.read().cards().at(card).balance().checked_add(amount);
    let balance = balance.ok_or_else(|| Abort::user("the balance would be too large"))?;
    tx.cards().update_at(card, |card| card.set_balance(balance))?;
    Ok(balance)
}

fn main() -> std::process::ExitCode {
    let procedure = Procedure::single("TopUp", ["card_id", "amount"], top_up).bounded().touching(["cards"]);
    tollgate::main(tollgate_metro::registry_with([procedure]))
}
