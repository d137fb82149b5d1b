//! A custom server with a schema and a stored procedure for café vouchers.

use tollgate::prelude::*;

/// mimalloc, with the heap accounting that `limits.memory_bytes` relies on.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator::new();

// Generates a row type and a transaction handle for each table. Using an unknown column is a compile error.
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

/// Deducts `amount` from a voucher and returns the remaining balance. The update and the stream row commit
/// atomically before the client gets a response. An abort rolls both back.
fn redeem(tx: &mut Tx<'_>, code: String, amount: Decimal) -> Result<Decimal, Abort> {
    if amount <= 0 {
        return Err(Abort::user(format!("the amount must be positive, not {amount:.2}")));
    }

    let Some(balance) = tx.vouchers().get(&code).map(|voucher| voucher.balance()) else {
        return Err(Abort::user(format!("unknown voucher {code}")));
    };

    let left = balance - amount;
    if left < 0 {
        return Err(Abort::user(format!("voucher {code} has {balance:.2}")));
    }

    tx.vouchers().update(&code, |voucher| voucher.set_balance(left))?;
    // Use the transaction's timestamp instead of the system clock to keep the procedure deterministic.
    let at = tx.now_us();
    tx.redemptions().append(Redemptions { code: &code, amount, at })?;
    Ok(left)
}

fn registry() -> Registry {
    let procedures = vec![Procedure::single("Redeem", ["code", "amount"], redeem)];
    Registry::new().schema("cafe", cafe::DDL, procedures).expect("valid schema")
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
