//! Tests for the built-in scalar functions.

use super::{
    semantics::{policy, truth},
    support::SECOND,
};
use crate::{Truth, signatures::SIGNATURES};
use tollgate_schema::value::{Decimal, Value};

const TRUE_EXPRESSIONS: &str = r#"
size(country) == 2 && "né".size() == 2 && size(b"\xff\x00") == 2
merchant.contains("hop") && merchant.startsWith("Sh") && merchant.endsWith("op") && !merchant.startsWith("op")
merchant.matches("^S.*p$") && !matches(merchant, "^op")
merchant.lowerAscii() == "shop" && merchant.upperAscii() == "SHOP" && " x ".trim() == "x"
merchant.reverse() == "pohS" && merchant.replace("ho", "i") == "Sip"
merchant.charAt(1) == "h" && merchant.substring(2) == "op" && merchant.substring(1, 3) == "ho"
merchant.indexOf("o") == 2 && merchant.lastIndexOf("x") == -1 && "né!".indexOf("!") == 2
int(amount) == 2 && int(-amount) == -2 && int(rate) == 0 && int("5") == 5 && int(cents) == 5 && int(true) == 1
int(timestamp("1970-01-01T00:01:00Z")) == 60
double("0.5") == 0.5 && double(cents) == 5 && decimal("2.5") == amount && decimal(rate) == 0.1
decimal(cents) == 5 && decimal(amount) == amount && bool("true") && !bool("0") && bool(true)
string(cents) == "5" && string(amount) == "2.5" && string(rate) == "0.1" && string(true) == "true"
string("a") == "a" && string(b"a") == "a" && bytes("a") == b"a" && bytes(b"a") == b"a"
string(now) == "2026-03-02T10:00:00Z" && string(duration("1h")) == "3600s"
timestamp("2026-03-02T11:00:00+01:00") == now && timestamp(1772445600) == now && timestamp(now) == now
now - timestamp("2026-03-02") == duration("10h") && duration(duration("1h")) == duration("60m")
now - duration("10h") == timestamp("2026-03-02 00:00:00") && duration("10h") + timestamp("2026-03-02") == now
now.getFullYear() == 2026 && now.getMonth() == 2 && now.getDate() == 2 && now.getDayOfMonth() == 1
now.getDayOfYear() == 60 && now.getDayOfWeek() == 1 && now.getHours() == 10 && now.getMinutes() == 0
now.getSeconds() == 0 && now.getMilliseconds() == 0 && timestamp("1969-12-31T23:59:59.25Z").getMilliseconds() == 250
now.getHours("Europe/Berlin") == 11 && now.getHours("Asia/Kolkata") == 15 && now.getMinutes("Asia/Kolkata") == 30
now.getFullYear("UTC") == 2026 && now.getMonth("UTC") == 2 && now.getDate("+14:00") == 3
now.getDayOfMonth("+14:00") == 2 && now.getDayOfYear("+14:00") == 61 && now.getDayOfWeek("+14:00") == 2
now.getSeconds("UTC") == 0 && now.getMilliseconds("UTC") == 0
duration("90m").getHours() == 1 && duration("90m").getMinutes() == 90 && duration("1.5s").getSeconds() == 1
duration("1.5s").getMilliseconds() == 500
math.least(5, amount) == 2.5 && math.greatest(cents, 7, amount) == 7 && math.least([3, 2]) == 2
math.abs(-amount) == 2.5 && math.abs(-cents) == 5 && math.sign(-amount) == -1 && math.sign(rate) == 1
math.floor(amount) == 2 && math.floor(-amount) == -3 && math.ceil(amount) == 3 && math.ceil(-amount) == -2
math.round(amount) == 3 && math.round(-amount) == -3 && math.trunc(-amount) == -2 && math.floor(rate) == 0
email_normal("J.Doe+x@GMail.com") == "jdoe@gmail.com" && email_domain("a@B.example") == "b.example"
bin("4111 1111 1111 1111") == "411111" && bin("4111111111111111", 8) == "41111111" && bin(4111111111111111) == "411111"
in_network("10.1.2.3", "10.0.0.0/8") && !in_network("11.1.2.3", "10.0.0.0/8")
in_network("10.1.2.3:80", "10.0.0.0/8") && in_network("[2001:db8::1]:443", "2001:db8::/32")
distance_km(48.2, 16.4, 48.2, 16.4) == 0 && distance_km(48, 16, -34, 151) > 15000
speed_kmh(48, 16, now, 49, 16, now - duration("1h")) > 100 && speed_kmh(48, 16, now, 49, 16, now) > 100000
travel_time(1, cents - 2, "hops.csv") == duration("150s")
travel_time("DE", country, "hops.csv") == duration("1h")
math.sqrt(cents + 4) == 3 && math.pow(amount, 2) == 6.25 && math.log10(1000) == 3 && math.log2(8) == 3
math.log(cents) == 1.6094379124341003 && math.log1p(1e-20) == 1e-20 && math.exp(2) == 7.38905609893065
"ÄB".lower() == "äb" && "äß".upper() == "ÄSS" && merchant.extract("h(.)") == "o" && merchant.extract("h.") == "ho"
text_normal(" Ｓtra\u200bße\u00a0\t E\u00ad\u0301 ") == "strasse é" && text_normal("A\x00b\n c") == "ab c"
iban_normal("iban: gb82 west-１２\u200b") == "GB82WEST12" && iban_normal("Ibanez") == "IBANEZ"
ip_normal("[2001:DB8:0::01%eth0]:443") == "2001:db8::1" && ip_normal("::1:80") == "::1:80"
ip_normal("::ffff:a00:1") == "10.0.0.1" && ip_normal(" 010.0.0.001:80") == "10.0.0.1"
ip_prefix("10.1.255.3", 20, 0) == "10.1.240.0/20" && ip_prefix("10.1.2.3", 32, 0) == "10.1.2.3/32"
ip_prefix("1:2:3:4:5::", 0, 64) == "1:2:3:4::/64" && ip_prefix("1::", 0, 0) == "::/0"
hash(merchant) == 7495493043192052690 && hash(cents) == hash("5") && bucket(cents, "a") == 4
join_key(country, cents, amount, "") == "AT|5|2.5|" && join_key("a|", r"\") == r"a\||\\"
coalesce(account.name, "", country) == "AT" && coalesce(cents / 0, amount, 1) == 2.5 && coalesce(0, 1) == 0
lookup("codes.csv", cents, "rate") == 1.5 && lookup("codes.csv", "05", "zip") == "01067"
lookup("codes.csv", 5, "risky") && !given(lookup("codes.csv", 6, "rate")) && !given(lookup("codes.csv", "5", "zip"))
"#;

#[test]
fn functions_return_expected_values() {
    let event = [
        ("at", Value::Timestamp(1_772_445_600 * SECOND)),
        ("cents", Value::Integer(5)),
        ("amount", Value::Decimal(Decimal::new(25, 1))),
        ("rate", Value::Float(0.1)),
        ("country", Value::from("AT")),
        ("merchant", Value::from("Shop")),
    ];

    for text in TRUE_EXPRESSIONS.lines().filter(|line| !line.is_empty()) {
        for part in text.split(" && ") {
            assert_eq!(truth(part, &event, &[]), Truth::Yes, "{part}");
        }
    }

    for signature in SIGNATURES {
        assert!(TRUE_EXPRESSIONS.contains(&format!("{}(", signature.name)), "{} has no test", signature.name);
    }
}

#[test]
fn undefined_results_are_unknown() {
    for text in [
        "int(\"x\") == 0",
        "int(double(\"1e300\")) == 0",
        "double(\"NaN\") == 0",
        "decimal(double(\"1e300\")) == 0",
        "timestamp(\"yesterday\") == now",
        "timestamp(9223372036854775807) == now",
        "duration(country) == duration(\"1h\")",
        "merchant.charAt(5) == \"x\"",
        "merchant.substring(3, 2) == \"x\"",
        "merchant.substring(-1) == \"x\"",
        "email_domain(merchant) == \"x\"",
        "bin(merchant) == \"x\"",
        "in_network(merchant, \"10.0.0.0/8\")",
        "distance_km(100, 0, 0, 0) > 5",
        "travel_time(\"1\", \"AT\", \"hops.csv\") > duration(\"1h\")",
        "travel_time(merchant, \"AT\", \"hops.csv\") > duration(\"1h\")",
        "ip_normal('1.2.3') == ''",
        "ip_normal('1.2.3.256') == ''",
        "ip_prefix(merchant, 24, 64) == ''",
        "merchant.extract('x') == ''",
        "join_key(merchant, cents) == ''",
        "bucket(cents, 'a') < 100",
        "coalesce(cents, amount) == 0",
        "math.abs(-9223372036854775807 - 1) > 5",
    ] {
        let event = [("country", Value::from("AT")), ("merchant", Value::from("Shop"))];
        assert_eq!(truth(text, &event, &[]), Truth::Unknown, "{text}");
    }
}

#[test]
fn invalid_calls_show_usage() {
    for (text, part) in [
        ("country.startsWith(5)", "merchant_id.startsWith(\"m-\")"),
        ("country.matches(\"(\")", "unclosed group"),
        ("country.matches(country)", "name.matches(\"^[A-Z]+$\")"),
        ("country.matches(\"(a{1000}){1000}\")", "invalid regular expression"),
        ("in_network(country, \"10.0.0\")", "10.0.0.0/8"),
        ("now.getHours(\"Europe/Berlni\") > 5", "did you mean Europe/Berlin?"),
        ("country.startWith(\"a\")", "did you mean startsWith?"),
        ("sqrt(5) > 5", "did you mean math.sqrt?"),
        ("math.pow(2) > 5", "math.pow(amount, 2)"),
        ("country.extract('(a)(b)') == ''", "at most one capture group"),
        ("ip_prefix(country, 64, 24) == ''", "invalid IPv4 prefix length 64"),
        ("coalesce(country, 0) == 0", "`country` is a string and `0` is a number"),
        ("join_key() == ''", "at least two arguments"),
        ("lookup('codes.csv', cents, 'rates') > 1", "did you mean rate?"),
        ("lookup('twice.csv', country, 'b') > 1", "line 3: key \"x\" appears twice"),
        ("lookup('twice.csv', cents, 'b') > 1", "line 2: key \"x\" is not an integer"),
        ("account.payments.percentile(p, p.cents, 0.95) > 5", "from 1 to 100"),
        ("account.payments.map(p, p.cents).percentile() > 5", "percentile(95)"),
        ("account.payments.older_than('7d').within('7d').size() > 5", "always empty"),
        ("account.payments.recent(3).older_than('7d').size() > 5", "must come before recent()"),
        ("least(5, 6) > 5", "did you mean math.least?"),
        ("math.least(country) > 5", "expected math.least(a, b)"),
        ("distance_km(1, 2, 3) > 5", "distance_km(lat, lon, p.lat, p.lon)"),
        ("account.payments.this(\"day\", \"Europe/Wien\").size() > 5", "unknown time zone"),
    ] {
        let error = policy().compiler().condition(text).expect_err(text);
        assert!(error.message.contains(part), "{text}: {error}");
    }
}
