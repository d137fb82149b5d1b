//! Tests the public API for custom stored procedures, using a café's vouchers as the example.
//! `docs/guides/stored-procedures.md` quotes this file verbatim.

use tollgate::{prelude::*, testing::Database};

schema! {
    pub mod cafe {
        "CREATE TABLE prices (product VARCHAR(40) NOT NULL PRIMARY KEY, price DECIMAL NOT NULL);

         CREATE TABLE vouchers (
           code    VARCHAR(20) NOT NULL PRIMARY KEY,
           balance DECIMAL     NOT NULL,
           owner   VARCHAR(60)
         );
         PARTITION TABLE vouchers ON COLUMN code;

         -- A history table: each voucher's sales are stored together, in time order.
         CREATE TABLE sales (
           code    VARCHAR(20) NOT NULL,
           at      TIMESTAMP   DEFAULT NOW NOT NULL,
           product VARCHAR(40) NOT NULL,
           paid    DECIMAL     NOT NULL
         );
         PARTITION TABLE sales ON COLUMN code;
         CREATE INDEX sales_by_time ON sales (code, at);
         CREATE INDEX sales_by_product ON sales (product, at);

         CREATE STREAM winners PARTITION ON COLUMN code (code VARCHAR(20) NOT NULL, at TIMESTAMP NOT NULL);"
    }
}

use cafe::{Sales, Tables, Winners};

const HOUR_US: i64 = 3_600_000_000;

/// The result of a purchase.
#[derive(ToRow)]
struct Receipt {
    paid: Decimal,
    remaining: Decimal,
    won: bool,
}

/// Charges a purchase to a voucher, up to five times per hour. One purchase in a hundred is free.
fn buy(tx: &mut Tx<'_>, code: String, product: String) -> Result<Receipt, Abort> {
    let Some(price) = tx.prices().get(&product).map(|product| product.price()) else {
        return Err(Abort::user(format!("{product} is not on the menu")));
    };
    let Some(balance) = tx.vouchers().get(&code).map(|voucher| voucher.balance()) else {
        return Err(Abort::user(format!("unknown voucher {code}")));
    };

    let hour_ago = tx.now_us() - HOUR_US;
    if tx.sales().history(&code).take_while(|sale| sale.at() > hour_ago).count() >= 5 {
        return Err(Abort::user("the limit is five purchases per hour"));
    }

    let won = tx.random().is_multiple_of(100);
    let paid = if won { Decimal::ZERO } else { price };
    let remaining = balance - paid;
    if remaining < 0 {
        return Err(Abort::user(format!("{product} costs {price:.2}, but {code} has {balance:.2}")));
    }

    tx.vouchers().update(&code, |voucher| voucher.set_balance(remaining))?;
    tx.sales().insert(Sales { code: &code, product: &product, paid, ..Sales::default() })?;
    if won {
        let at = tx.now_us();
        tx.winners().append(Winners { code: &code, at })?;
    }

    Ok(Receipt { paid, remaining, won })
}

/// Returns up to 20 of a voucher's sales, newest first.
fn statement(tx: &mut Tx<'_>, code: String, since: Option<Timestamp>) -> Result<Rows, Abort> {
    let since_us = since.map_or(i64::MIN, |since| since.0);
    Ok(tx.sales().history_since(&code, since_us).take(20).collect())
}

/// Returns the total balance and the number of vouchers.
fn outstanding(tx: &mut MultiTx<'_>) -> Result<(Decimal, i64), Abort> {
    let mut owed = Decimal::ZERO;
    let mut vouchers = 0;
    for partition in 0..tx.partitions() {
        for voucher in tx.partition(partition).vouchers().scan() {
            owed += voucher.balance();
            vouchers += 1;
        }
    }

    Ok((owed, vouchers))
}

/// Returns a product's revenue in the last hour.
fn revenue(tx: &mut MultiTx<'_>, product: String) -> Result<Decimal, Abort> {
    let hour_ago = tx.now_us() - HOUR_US;
    let mut total = Decimal::ZERO;
    for partition in 0..tx.partitions() {
        for sale in tx.partition(partition).sales().by_product_and_at().equal(&product).range(hour_ago..) {
            total += sale.paid();
        }
    }

    Ok(total)
}

/// Transfers money between two vouchers and returns their new balances.
fn transfer(tx: &mut MultiTx<'_>, from: String, to: String, amount: Decimal) -> Result<Vec<Decimal>, Abort> {
    let mut balances = Vec::new();
    for (code, change) in [(&from, -amount), (&to, amount)] {
        let mut tx = tx.partition_of(code.as_str());
        let Some(balance) = tx.vouchers().get(code).map(|voucher| voucher.balance() + change) else {
            return Err(Abort::user(format!("unknown voucher {code}")));
        };

        tx.vouchers().update(code, |voucher| voucher.set_balance(balance))?;
        balances.push(balance);
    }

    if amount <= 0 || balances[0] < 0 {
        return Err(Abort::user(format!("cannot transfer {amount:.2} from {from}")));
    }

    Ok(balances)
}

/// Raises every price by `percent` percent, rounded to cents.
fn raise_prices(tx: &mut MultiTx<'_>, percent: i32) -> Result<i64, Abort> {
    let factor = Decimal::ONE + Decimal::from(percent) / 100;
    let old: Vec<(String, Decimal)> =
        tx.partition(0).prices().scan().map(|row| (row.product().to_owned(), row.price())).collect();
    for (product, price) in &old {
        let price = (*price * factor).round(2);
        tx.everywhere(|tx| tx.prices().update(product, |row| row.set_price(price)))?;
    }

    Ok(old.len() as i64)
}

fn registry() -> Registry {
    let procedures = vec![
        Procedure::single("Buy", ["code", "product"], buy),
        Procedure::single("Statement", ["code", "since"], statement).read_only(),
        Procedure::multi("Outstanding", [], outstanding).read_only(),
        Procedure::multi("Revenue", ["product"], revenue).read_only(),
        Procedure::multi("Transfer", ["from", "to", "amount"], transfer).with_keys(["from", "to"]),
        Procedure::multi("RaisePrices", ["percent"], raise_prices),
    ];

    Registry::new().schema("cafe", cafe::DDL, procedures).expect("valid schema")
}

/// Returns a database with a latte priced at 4.50 and a voucher worth 20.
fn cafe() -> Database {
    let mut database = Database::new(registry());
    database.call("PRICES.insert", ("latte", "4.50")).unwrap();
    database.call("VOUCHERS.insert", ("V-7", 20, None::<&str>)).unwrap();
    database
}

#[test]
fn purchase_debits_voucher() {
    let mut cafe = cafe();
    let receipt = cafe.call("Buy", ("V-7", "latte")).unwrap();
    assert_eq!(receipt.get::<Decimal>("remaining"), Decimal::new(1550, 2));
    assert_eq!(cafe.partition_of("V-7").vouchers().get("V-7").unwrap().balance(), Decimal::new(1550, 2));
    assert_eq!(cafe.table("SALES").column::<String>("product"), ["latte"]);
}

#[test]
fn aborted_call_changes_nothing() {
    let mut cafe = cafe();
    let before = cafe.table("VOUCHERS");
    cafe.call("PRICES.insert", ("cake", 30)).unwrap();

    let error = cafe.call("Buy", ("V-7", "cake")).unwrap_err();
    assert_eq!(error, Abort::user("cake costs 30.00, but V-7 has 20.00"));
    assert_eq!(cafe.table("VOUCHERS"), before);
    assert_eq!(cafe.table("SALES").rows.len(), 0);
}

#[test]
fn hourly_purchase_limit_expires() {
    let mut cafe = cafe();
    cafe.call("PRICES.update", ("latte", 1, "latte")).unwrap();
    for _ in 0..5 {
        cafe.call("Buy", ("V-7", "latte")).unwrap();
    }

    assert!(cafe.call("Buy", ("V-7", "latte")).is_err());
    cafe.now_us += 2 * HOUR_US;
    cafe.call("Buy", ("V-7", "latte")).unwrap();

    let latest = cafe.call("Statement", ("V-7", Timestamp(cafe.now_us))).unwrap();
    assert_eq!(latest.tables[0].columns, ["CODE", "AT", "PRODUCT", "PAID"]);
    assert_eq!(latest.tables[0].column::<Decimal>("paid"), [Decimal::ONE]);
}

#[test]
fn multi_partition_procedures_commit_atomically() {
    let mut cafe = cafe();
    for code in ["V-1", "V-2", "V-3", "V-4", "V-5"] {
        cafe.call("VOUCHERS.insert", (code, "0.10", "Ada")).unwrap();
    }

    let owed = cafe.call("Outstanding", ()).unwrap();
    assert_eq!((owed.get("C1"), owed.get("C2")), (Decimal::new(2050, 2), 6_i64));

    let moved = cafe.call("Transfer", ("V-7", "V-1", 5)).unwrap();
    assert_eq!(moved.tables[0].column::<Decimal>(""), [Decimal::from(15), Decimal::new(510, 2)]);

    let before = cafe.table("VOUCHERS");
    assert!(
        cafe.call("Transfer", ("V-7", "V-1", 16)).is_err()
            && cafe.call("Transfer", ("V-7", "V-0", 1)).is_err()
    );
    assert_eq!(cafe.table("VOUCHERS"), before, "a failed transfer must roll back in both partitions");
    assert_eq!(cafe.call("RaisePrices", (3,)).unwrap().scalar::<i64>(), 1);
    assert_eq!(cafe.table("PRICES").column::<Decimal>("price"), [Decimal::new(464, 2)]);

    let price = cafe.partition_of("V-3").prices().get("latte").unwrap().price();
    assert_eq!(price, Decimal::new(464, 2), "the price must change in every partition");
}

#[test]
fn index_range_selects_recent_sales_of_one_product() {
    let mut cafe = cafe();
    cafe.call("PRICES.insert", ("tea", 2)).unwrap();
    cafe.call("Buy", ("V-7", "latte")).unwrap();

    cafe.now_us += 2 * HOUR_US;
    let paid = ["latte", "tea", "latte"].map(|product| cafe.call("Buy", ("V-7", product)).unwrap());
    let expected = paid[0].get::<Decimal>("paid") + paid[2].get::<Decimal>("paid");
    assert_eq!(cafe.call("Revenue", ("latte",)).unwrap().scalar::<Decimal>(), expected);
}

#[test]
fn transfer_locks_only_the_partitions_of_its_keys() {
    let mut cafe = cafe();
    let mut locked = std::collections::BTreeSet::new();
    for code in (10..30).map(|number| format!("V-{number}")) {
        cafe.call("VOUCHERS.insert", (code.as_str(), 0, "Ada")).unwrap();
        cafe.call("Transfer", ("V-7", code.as_str(), 1)).unwrap();
        locked.insert(cafe.last_held().len());
    }

    assert_eq!(locked, [1, 2].into());
    assert_eq!(cafe.call("Outstanding", ()).unwrap().get::<Decimal>("C1"), Decimal::from(20));
}
