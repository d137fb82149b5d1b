//! The built-in functions as an editor suggests them.

use crate::signatures::SIGNATURES;

/// Example calls of the functions that have no entry in [`SIGNATURES`].
const EXAMPLES: [&str; 35] = [
    "given(device_id)",
    "coalesce(country, \"unknown\")",
    "join_key(bin, last4)",
    "lookup(\"rates.csv\", currency, \"euros\")",
    "math.least(amount, 100)",
    "math.greatest(amount, 100)",
    "math.abs(amount)",
    "math.sign(amount)",
    "math.floor(amount)",
    "math.ceil(amount)",
    "math.round(amount)",
    "math.trunc(amount)",
    "history.within(\"1h\")",
    "history.older_than(\"7d\")",
    "history.this(\"day\")",
    "history.around(\"20m\")",
    "history.since(opened_at)",
    "history.recent(10)",
    "history.session(\"30m\")",
    "history.filter(e, e.amount > 100)",
    "history.map(e, e.amount)",
    "history.distinct()",
    "history.size()",
    "history.sum(e, e.amount)",
    "history.min(e, e.amount)",
    "history.max(e, e.amount)",
    "history.avg(e, e.amount)",
    "history.stddev(e, e.amount)",
    "history.median(e, e.amount)",
    "history.percentile(e, e.amount, 95)",
    "history.exists(e, e.country == country)",
    "history.all(e, e.amount < 100)",
    "history.exists_one(e, e.amount > 100)",
    "history.first()",
    "history.last()",
];

/// Returns the name and an example call of each overload. A history's methods are called on `history`.
pub fn function_examples() -> impl Iterator<Item = (&'static str, &'static str)> {
    let name = |call: &'static str| call.trim_start_matches("history.").split('(').next().unwrap_or(call);
    let special = EXAMPLES.into_iter().map(move |example| (name(example), example));
    special.chain(SIGNATURES.iter().map(|signature| (signature.name, signature.example)))
}

#[cfg(test)]
mod tests {
    use crate::check::{MATH_FUNCTIONS, METHODS, SPECIAL_FORMS};

    #[test]
    fn every_function_has_an_example() {
        let math = MATH_FUNCTIONS.map(|(name, _)| format!("math.{name}"));
        for name in math.iter().map(String::as_str).chain(METHODS).chain(SPECIAL_FORMS) {
            assert!(super::function_examples().any(|(known, _)| known == name), "{name}");
        }
    }
}
