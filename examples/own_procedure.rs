//! A café's vouchers: a schema, a procedure, and a server that has both.

use tollgate::prelude::*;

/// mimalloc, with the heap accounting that `limits.memory_bytes` relies on.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator::new();

// The DDL becomes Rust: a row type for each table, and a handle for each on the transaction. A column that
// isn't there is an error of the compiler.
schema! {
    pub mod cafe {
        "CREATE TABLE vouchers (
           code    VARCHAR(20) NOT NULL,
           balance DECIMAL     NOT NULL,
           PRIMARY KEY (code)
         );
         PARTITION TABLE vouchers ON COLUMN code;

         CREATE STREAM redemptions PARTITION ON COLUMN code (
           code   VARCHAR(20) NOT NULL,
           amount DECIMAL     NOT NULL,
           at     TIMESTAMP   NOT NULL
         );"
    }
}

use cafe::{Redemptions, Tables};

/// Takes money from a voucher, and answers with what is left on it. The balance, the stream and the answer
/// are one transaction: it is durable before anyone hears of it, and an abort leaves nothing behind.
fn redeem(tx: &mut Tx<'_>, code: String, amount: Decimal) -> Result<Decimal, Abort> {
    if amount <= 0 {
        return Err(Abort::user(format!("the amount must be positive, not {amount:.2}")));
    }
    let Some(balance) = tx.vouchers().get(&code).map(|voucher| voucher.balance()) else {
        return Err(Abort::user(format!("there is no voucher {code}")));
    };
    let left = balance - amount;
    if left < 0 {
        return Err(Abort::user(format!("voucher {code} has {balance:.2}")));
    }
    tx.vouchers().update(&code, |voucher| voucher.set_balance(left))?;
    // A procedure has no clock of its own: its time is the transaction's, so that it can be run again.
    let at = tx.now_us();
    tx.redemptions().append(Redemptions { code: &code, amount, at })?;
    Ok(left)
}

fn registry() -> Registry {
    let procedures = vec![Procedure::single("Redeem", ["code", "amount"], redeem)];
    Registry::new().schema("cafe", cafe::DDL, procedures).expect("the schema is right")
}

fn main() -> std::process::ExitCode {
    tollgate::main(registry())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate::testing::Database;

    #[test]
    fn a_voucher_is_spent_once() {
        let mut cafe = Database::new(registry());
        cafe.call("VOUCHERS.insert", ("LATTE-7", 5)).unwrap();
        let left: Decimal = cafe.call("Redeem", ("LATTE-7", "3.50")).unwrap().scalar();
        assert_eq!(left, Decimal::new(150, 2));

        let refused = cafe.call("Redeem", ("LATTE-7", "3.50")).unwrap_err();
        assert_eq!(refused.to_string(), "voucher LATTE-7 has 1.50");
        assert_eq!(cafe.table("VOUCHERS").column::<Decimal>("balance"), [left]);
        assert_eq!(cafe.table("REDEMPTIONS").rows.len(), 1);
    }
}
