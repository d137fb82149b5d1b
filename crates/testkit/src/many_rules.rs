//! Generates a pack with a given number of rules.

use std::fmt::Write as _;
use tollgate_schema::catalog::PackDef;

const SCHEMA: &str = "
CREATE TABLE payments (
  user_id        BIGINT            NOT NULL,
  at             TIMESTAMP         NOT NULL,
  amount         BIGINT            NOT NULL,
  merchant_risk  BIGINT            NOT NULL,
  country_risk   BIGINT            NOT NULL,
  action         VARCHAR(8 BYTES)  NOT NULL
);
PARTITION TABLE payments ON COLUMN user_id;
CREATE INDEX payments_of_user ON payments (user_id, at);
";

const POLICY: &str = r#"
policy = "payments"
procedure = "Pay"
event = { table = "payments", time = "at", time_mode = "replay", max_ahead = "36500d" }
entities = { user = "user_id" }
otherwise = { action = "PASS" }
lists = { blocked = "user_id" }
penalties = { heat = { of = "user", lasts = "7d", decays = true } }

[[rule]]
name = "blocked"
when = "user_id in lists.blocked"
action = "BLOCK"

[[rule]]
name = "enormous"
when = "amount >= 9990"
give = { heat = 40 }

[[rule]]
name = "hot"
when = "user.heat >= 50"
action = "BLOCK"
"#;

/// Returns a pack with `rules` rules. After three fixed rules, each tests a column, a window count and a
/// window sum, like the rules of `bench risk`.
pub fn pack(rules: usize) -> PackDef {
    const WINDOWS: [&str; 8] = ["1m", "10m", "1h", "6h", "12h", "1d", "3d", "7d"];

    let mut policy = POLICY.to_string();
    for rule in 3..rules {
        let column = ["amount", "merchant_risk", "country_risk"][rule % 3];
        let count = WINDOWS[rule * 5 % 8];
        let sum = WINDOWS[rule * 7_919 / 8 % 8];
        let limit = rule * 3_701 % 9_000 + 1;
        let _ = write!(
            policy,
            r#"
[[rule]]
name = "rule_{rule}"
when = '''
{column} >= {limit} && user.payments.within("{count}").size() >= {} &&
user.payments.within("{sum}").map(p, p.amount).sum() >= {}'''
action = "REVIEW"
reason = "{{amount}} is more than {limit}"
"#,
            limit % 50 + 2,
            limit * 9,
        );
    }

    let files = [("schema.sql", SCHEMA.to_string()), ("payments.toml", policy)];
    let files = files.map(|(name, text)| (name.to_string(), text));
    PackDef { name: "payments".to_string(), files: files.to_vec() }
}
