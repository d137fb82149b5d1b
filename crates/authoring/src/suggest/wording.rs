//! Writes learned conditions as rules: a name, a CEL expression and a reason in plain words.

use super::candidates::Candidate;
use crate::names::quoted;
use tollgate_learning::Test;
use tollgate_schema::value::Value;

/// One condition in each form.
pub(super) struct Phrase {
    pub(super) name: String,
    pub(super) when: String,
    pub(super) reason: String,
}

impl Phrase {
    /// Describes a test. `categories` holds the values of a categorical candidate.
    pub(super) fn new(candidate: &Candidate, test: Test, categories: &[Value]) -> Phrase {
        let Candidate { name, description, .. } = candidate;
        let compare = |prefix: &str, operator: &str, words: &str, value: String| Phrase {
            name: format!("{prefix}{name}"),
            when: format!("{name} {operator} {value}"),
            reason: format!("{description} is {words}{value}"),
        };
        let literal = |category: f32| match &categories[category as usize] {
            number if number.as_integer().is_some() => number.to_string(),
            text => quoted(&text.to_string()),
        };

        match test {
            Test::AtLeast(threshold) => compare("high_", ">=", "at least ", threshold.to_string()),
            Test::Below(threshold) => compare("low_", "<", "below ", threshold.to_string()),
            Test::Is(category) | Test::IsNot(category) if candidate.is_boolean => {
                let is_true = categories[category as usize] == Value::from(true);
                let reason = description.clone();
                if is_true == matches!(test, Test::Is(_)) {
                    Phrase { name: name.clone(), when: name.clone(), reason }
                } else {
                    Phrase {
                        name: format!("not_{name}"),
                        when: format!("!{name}"),
                        reason: format!("it is false that {reason}"),
                    }
                }
            }
            Test::Is(category) => compare("risky_", "==", "", literal(category)),
            Test::IsNot(category) => compare("risky_", "!=", "not ", literal(category)),
            Test::Missing => Phrase {
                name: format!("no_{name}"),
                when: format!("!given({name})"),
                reason: format!("{description} is missing"),
            },
        }
    }

    /// Describes the values above a threshold.
    pub(super) fn above(Candidate { name, description, .. }: &Candidate, threshold: f32) -> Phrase {
        Phrase {
            name: format!("high_{name}"),
            when: format!("{name} > {threshold}"),
            reason: format!("{description} is over {threshold}"),
        }
    }

    /// Makes the condition false if the candidate has no value.
    pub(super) fn guarded(self, candidate: &Candidate) -> Phrase {
        Phrase { when: format!("given({}) && {}", candidate.name, self.when), ..self }
    }

    /// Returns the conjunction of one or more phrases, which is named after the first.
    pub(super) fn all(phrases: &[Phrase]) -> Phrase {
        let join =
            |part: fn(&Phrase) -> &str, separator| Vec::from_iter(phrases.iter().map(part)).join(separator);

        // Braces would start an expression in the reason. A column's name keeps its case.
        let sentence = join(|phrase| &phrase.reason, ", and ").replace('{', "{{").replace('}', "}}");
        let reason = match sentence.split_once(' ') {
            Some(("the", rest)) => format!("The {rest}"),
            Some(("it", rest)) => format!("It {rest}"),
            _ => sentence,
        };
        Phrase { name: phrases[0].name.clone(), when: join(|phrase| &phrase.when, " && "), reason }
    }
}
