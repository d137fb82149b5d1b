//! A custom server whose procedure checks a risk policy and moves money in one transaction.

use tollgate::prelude::*;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator::new();

schema! {
    pub mod bank = "examples/transfer/schema.sql";
}

use bank::{Tables, Transfers};

#[derive(ToRow)]
struct Receipt {
    action: String,
    reasons: String,
    /// The payer's balance, in cents.
    balance: i64,
}

/// Moves money if the policy approves. A repeated `transfer_id` aborts the call, so a retry never pays twice.
fn transfer(
    tx: &mut MultiTx<'_>,
    transfer_id: String,
    payer: i64,
    payee: i64,
    cents: i64,
) -> Result<Receipt, Abort> {
    if cents <= 0 || payer == payee {
        return Err(Abort::user("a transfer needs a positive amount and two different accounts"));
    }

    let available = balance(tx, payer)?;
    let received = balance(tx, payee)?;
    let event = Transfers { transfer_id: &transfer_id, payer, payee, cents, ..Transfers::default() };

    // A declined transfer returns normally, because an error would also roll back its decision.
    if available < cents {
        let reason = "Insufficient funds";
        tx.refuse("risk.limits", event, reason)?;
        return Ok(Receipt { action: "REFUSE".into(), reasons: reason.into(), balance: available });
    }

    let decision = tx.decide("risk.limits", event)?;
    let mut balance = available;
    if decision.outcome == Outcome::Accept {
        balance -= cents;
        tx.partition_of(payer).accounts().update(payer, |account| account.set_balance(balance))?;
        tx.partition_of(payee).accounts().update(payee, |account| account.set_balance(received + cents))?;
    }

    Ok(Receipt { action: decision.action.into(), reasons: decision.reasons.join("; "), balance })
}

fn balance(tx: &mut MultiTx<'_>, account_id: i64) -> Result<i64, Abort> {
    let balance = tx.partition_of(account_id).accounts().get(account_id).map(|account| account.balance());
    balance.ok_or_else(|| Abort::user(format!("account {account_id} does not exist")))
}

fn registry() -> Registry {
    let procedure = Procedure::multi("Transfer", ["transfer_id", "payer", "payee", "cents"], transfer)
        .with_keys(["payer", "payee"])
        .calling(["risk.limits"])
        .bounded();

    // These are the initial rules. `tollgate rules deploy` replaces them without a restart.
    let files = vec![("limits.toml".into(), include_str!("limits.toml").into())];
    let pack = PackDef { name: "risk".into(), files };

    let registry = Registry::new().schema("bank", bank::DDL, [procedure]).expect("valid schema");
    registry.pack(&pack).expect("valid rules")
}

fn main() -> std::process::ExitCode {
    tollgate::main(registry())
}
