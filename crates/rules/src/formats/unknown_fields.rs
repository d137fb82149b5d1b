//! Finds the fields of a message that a policy does not read, and recognizes likely renames and misspellings.

use super::{json_event::MessageError, member_error};
use crate::model::{Input, UnknownFields};
use smallvec::SmallVec;
use tollgate_schema::suggest::nearest;

/// The number of unknown fields per object that are examined for misspellings.
const NAMES_MAX: usize = 256;
/// The number of edit distances that are computed per object.
const COMPARISONS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;

/// The length and character set of a name, which rule out most pairs without computing an edit distance.
#[derive(Clone, Copy)]
struct Outline {
    length: u32,
    characters: u64,
}

impl Outline {
    fn new(name: &str) -> Outline {
        let bytes = name.bytes().take(NAME_BYTES_MAX).filter(|byte| !matches!(byte, b'_' | b'-'));
        bytes.fold(Outline { length: 0, characters: 0 }, |outline, byte| Outline {
            length: outline.length + 1,
            characters: outline.characters | 1 << (byte.to_ascii_uppercase() % 64),
        })
    }

    fn resembles(self, other: Outline) -> bool {
        // One edit changes the length by at most one, and the character set by at most two.
        let edits = 1 + self.length / 8;
        self.length.abs_diff(other.length) <= edits
            && (self.characters ^ other.characters).count_ones() <= 2 * edits
    }
}

/// Checks the field `names` of the object at the path `parent`. Returns a warning if an unknown field
/// resembles a missing one.
///
/// # Errors
///
/// Fails on any unknown field if `mode` rejects them.
pub fn check<'a>(
    mode: UnknownFields,
    inputs: &[Input],
    parent: &[String],
    names: impl Iterator<Item = &'a str> + Clone,
) -> Result<Option<MessageError>, MessageError> {
    if mode == UnknownFields::Ignore {
        return Ok(None);
    }

    let expected = expected_names(inputs, parent);
    let missing = expected.iter().filter(|wanted| names.clone().all(|name| name != **wanted));
    let missing: SmallVec<_, 16> = missing.map(|name| (*name, Outline::new(name))).collect();
    let mut unknown = names.filter(|name| expected.iter().all(|wanted| wanted != name));

    let pairs = unknown.clone().take(NAMES_MAX).flat_map(|name| {
        let outline = Outline::new(name);
        missing
            .iter()
            .filter(move |(_, other)| outline.resembles(*other))
            .map(move |(wanted, _)| (name, *wanted))
    });

    let error = |name: &str, remedy: &str| {
        let parent = String::from_iter(parent.iter().flat_map(|outer| [outer.as_str(), "."]));
        member_error(format!("{parent}{name:.NAME_BYTES_MAX$}"), format!("unknown field; {remedy}"))
    };
    let misspelled = pairs.take(COMPARISONS_MAX).find(|(name, wanted)| nearest(name, [*wanted]).is_some());
    let warning = misspelled.map(|(name, wanted)| error(name, &format!("did you mean {wanted}?")));

    if mode == UnknownFields::Reject
        && let Some(name) = unknown.next()
    {
        return Err(warning.unwrap_or_else(|| error(name, "remove it, or add it to the policy")));
    }
    Ok(warning)
}

fn expected_names<'a>(inputs: &'a [Input], parent: &[String]) -> SmallVec<&'a str, 32> {
    inputs.iter().filter_map(|input| Some(input.path.strip_prefix(parent)?.first()?.as_str())).collect()
}

/// Returns the dotted path of the first of the field `names` of the object at `parent` that no input reads.
pub(super) fn first<'a>(
    inputs: &[Input],
    parent: &[String],
    mut names: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let expected = expected_names(inputs, parent);
    let name = names.find(|name| expected.iter().all(|wanted| wanted != name))?;
    Some(String::from_iter(parent.iter().flat_map(|outer| [outer.as_str(), "."]).chain([name])))
}

/// Returns the error for a message that lacks the field of `missing` and has the field at the path `unknown`.
pub fn renamed(missing: &Input, unknown: &str) -> MessageError {
    let reason = format!(
        "is missing, but the message has the unknown field {unknown:.NAME_BYTES_MAX$}, which may be its new \
         name; send the field, even as null, or add its column to optional_fields in [event]"
    );
    member_error(missing.member(), reason)
}

/// Returns the error for a record whose schema does not declare the field of `missing`.
pub fn removed(missing: &Input) -> MessageError {
    let reason = "is missing from the record's schema; declare the field, or add its column to \
                  optional_fields in [event]";
    member_error(missing.member(), reason)
}
