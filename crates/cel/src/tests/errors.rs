//! Tests for compile errors: their messages and source offsets.

use super::support::Policy;

const DDL: &str =
    "CREATE TABLE accounts (account_id BIGINT NOT NULL, opened_at TIMESTAMP, PRIMARY KEY (account_id));
    CREATE TABLE payments (account_id BIGINT NOT NULL, at TIMESTAMP NOT NULL, amount DECIMAL NOT NULL,
      country VARCHAR(2), emulator TINYINT NOT NULL);";

fn policy() -> Policy {
    let policy = Policy::new(DDL, "payments", &["blocked"]);
    policy.entity("account", Some("accounts"), &[("payments", "payments", "at")])
}

/// Asserts that compilation fails at the `^` in `marked` with a message that contains `part`.
fn check(marked: &str, part: &str) {
    let policy = policy();
    let offset = marked.find('^').expect("the input contains ^");
    let text = marked.replacen('^', "", 1);
    let error = policy.compiler().condition(&text).expect_err(&text);
    assert_eq!(error.at, offset, "{text}: {error}");
    assert!(error.message.contains(part), "{text}: {error}");
}

#[test]
fn unqualified_history_column_suggests_row_variable() {
    let policy = Policy::new(DDL, "accounts", &[]).entity("account", None, &[("payments", "payments", "at")]);
    let error = policy.compiler().condition("account.payments.exists(p, amount > 5)").expect_err("unknown");
    assert_eq!(error.message, "unknown name `amount`; did you mean p.amount?");
}

#[test]
fn unknown_names() {
    check("^amonut > 5", "did you mean amount?");
    check("account.^paymens.size() > 5", "did you mean payments?");
    check("account.^opened > now", "`account` has no history or column");
    check("account.payments.exists(p, p.^contry == \"AT\")", "did you mean country?");
    check("country in lists.^bloked", "did you mean blocked?");
    check("account.payments.^witin(\"1h\").size() > 5", "did you mean within?");
    check("^givn(country)", "did you mean given?");
    check("now.getHours(^\"+99999999:00\") > 1", "zone");
}

#[test]
fn type_mismatches() {
    check("^amount > \"5\"", "`amount` is a number, but `\"5\"` is a string");
    check("^country == 5", "use the string \"5\"");
    check("^emulator == true", "compare it with 1");
    check("^emulator", "as in emulator == 1");
    check("amount > 5 && ^country", "given(country)");
    check("^country == null", "!given(country)");
    check("^account.opened_at > \"2024-01-01\"", "timestamp(\"2024-01-01\")");
    check("^\"2024-01-01\" < account.opened_at", "timestamp(\"2024-01-01\")");
    check("^now - account.opened_at > 90", "as in duration(\"90s\")");
    check("^duration(\"1h\") * 0.8 > 1", "convert the duration with (duration(\"1h\")).getSeconds()");
    check("^country + 5 == country", "operator + is not defined");
    check("^-country == country", "not a number");
}

#[test]
fn invalid_history_expressions() {
    check("^account.payments.within(\"1h\") > 5", "reduce it with a method such as .size()");
    check("^account > 5", "account.payments");
    check("account.payments.within(^\"1hour\").size() > 5", "did you mean \"1h\"?");
    check("account.payments.this(^\"dya\").size() > 5", "did you mean day?");
    check("account.payments.^sum() > 5", ".map(e, e.amount).sum()");
    check("account.payments.^last() > 5", ".last().amount");
    check("account.payments.exists(^amount, amount.at > now)", "choose another name");
}

#[test]
fn syntax_errors() {
    check("amount ^= 5", "use ==");
    check("amount > 5 ^and emulator == 1", "use &&");
    check("amount >^", "unexpected end of input");
    check("(amount > 5^", "unexpected end of input");
    check("amount > 5 ^5", "expected the end of the expression");
}

#[test]
fn oversized_and_deeply_nested_input_is_rejected() {
    let policy = policy();
    for text in [
        "(".repeat(10_000),
        "!".repeat(10_000),
        "-".repeat(10_000),
        "[".repeat(10_000),
        format!("{}amount{} > 5", "(".repeat(2000), ")".repeat(2000)),
        format!("amount{} > 5", " + 1".repeat(3000)),
        format!("emulator == 1{}", " ? true : false".repeat(900)),
        "a".repeat(1 << 20),
        format!("account{}", ".payments".repeat(1000)),
    ] {
        assert!(policy.compiler().condition(&text).is_err(), "{:.60}", text);
    }

    // A long, flat chain of conditions must still compile.
    let many = vec!["amount > 5"; 1000].join(" || ");
    policy.compiler().condition(&many).unwrap();
}

#[test]
fn exponential_definitions_are_rejected() {
    let policy = policy();
    let mut compiler = policy.compiler();
    compiler.define("a0", "amount + 1").unwrap();

    let error = (1..100).find_map(|level| {
        let text = format!("a{0} * a{0}", level - 1);
        compiler.define(&format!("a{level}"), &text).err()
    });
    assert!(error.expect("doubling must eventually exceed the limit").message.contains("too large"));
}
