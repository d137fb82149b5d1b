//! JSON Schema compatibility, for drafts 4 to 2020-12.
//!
//! The checker tries to prove that the reader accepts every value that the writer accepts, and reports the
//! first constraint for which it cannot. It makes the same exceptions as Confluent Schema Registry: a
//! property with a default can become required, `format` is ignored, and the alternatives of a `oneOf` may
//! partially overlap.

mod index;
#[cfg(test)]
mod tests;

use index::Index;
use regex::bytes::{Regex, RegexBuilder};
use serde_json::Value;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ptr, slice,
};

/// The work limit of a comparison. A step is about one map lookup.
const STEPS_MAX: usize = 2_000_000;
/// The number of steps that count as one toward the limit for all comparisons of a request.
const STEPS_PER_TOTAL_STEP: usize = 4;
/// The recursion limit of a comparison.
const DEPTH_MAX: usize = 100;
/// The size limit of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 64 << 10;
const TOO_COMPLEX: &str = "the schemas are too complex to compare; simplify them or use compatibility NONE";

const NULL: u8 = 1;
const BOOLEAN: u8 = 2;
const INTEGER: u8 = 4;
const NUMBER: u8 = INTEGER | 8;
const STRING: u8 = 16;
const ARRAY: u8 = 32;
const OBJECT: u8 = 64;
const ANY: u8 = 127;

/// A schema and the named schemas that it can refer to.
pub(crate) struct Document {
    pub(crate) root: Value,
    pub(crate) references: Vec<(String, Value)>,
}

/// Checks that all keywords are well formed and that every `$ref` resolves.
pub(crate) fn validate(schema: &Document) -> Result<(), String> {
    index::build(schema).map(drop)
}

/// Returns the first reason that `reader` may reject a value that is valid for `writer`, if there is one.
/// Adds the work to `total_steps`.
pub(crate) fn incompatibilities(
    reader: &Document,
    writer: &Document,
    total_steps: &mut usize,
) -> Vec<String> {
    let mut compare = || {
        let mut checker = Checker { index: index::build(reader)?, ..Checker::default() };
        checker.index.append(&mut index::build(writer)?);
        if reader.root == writer.root && reader.references == writer.references {
            return Ok(());
        }

        let proof = checker.child("", &reader.root, vec![&writer.root]);
        *total_steps += checker.steps.min(STEPS_MAX) / STEPS_PER_TOTAL_STEP;
        checker.spend(0)?;
        proof.map_err(|problem| format!("${problem}"))
    };

    compare().err().into_iter().collect()
}

/// A result whose error has the form `<path>: <problem>`, with a path relative to the current value.
type Proof<T = ()> = Result<T, String>;

/// The known constraints on a written value. An absent schema is `Value::Null`, which allows everything.
#[derive(Clone)]
struct Written<'a> {
    /// The schemas that the value satisfies.
    schemas: Vec<&'a Value>,
    /// The `anyOf` and `oneOf` lists of `schemas` that have not been split into cases.
    unions: Vec<&'a [Value]>,
    /// A mask of the possible types.
    types: u8,
}

impl<'a> Written<'a> {
    fn values(&self, keyword: &str) -> impl Iterator<Item = &'a Value> {
        self.schemas.iter().filter_map(move |schema| schema.get(keyword))
    }
}

#[derive(Default)]
struct Checker<'a> {
    index: Index<'a>,
    /// The comparisons that are proved or in progress. Assuming the latter terminates recursive schemas.
    assumed: BTreeSet<Vec<*const Value>>,
    /// The entries of `assumed` in insertion order, so that a failure can retract those that depend on it.
    trail: Vec<Vec<*const Value>>,
    patterns: BTreeMap<(&'a str, bool), Option<Regex>>,
    steps: usize,
    depth: usize,
}

impl<'a> Checker<'a> {
    fn spend(&mut self, steps: usize) -> Proof {
        self.steps = self.steps.saturating_add(steps);
        if self.steps > STEPS_MAX { Err(TOO_COMPLEX.into()) } else { Ok(()) }
    }

    fn target(&self, schema: &Value) -> Option<&'a Value> {
        *self.index.get(&ptr::from_ref(schema))?
    }

    /// Compares the schemas of a nested value, such as a property. The value satisfies all of `writers`.
    fn child(&mut self, path: &str, reader: &'a Value, writers: Vec<&'a Value>) -> Proof {
        self.spend(1 + writers.len())?;
        // Following plain references lets all uses of a definition share one comparison.
        let address = |schema: &&'a Value| match self.target(schema) {
            Some(target) if entries(schema).nth(1).is_none() => ptr::from_ref(target),
            _ => ptr::from_ref(*schema),
        };
        let key: Vec<_> = writers.iter().chain([&reader]).map(address).collect();
        if reader.is_null() || !self.assumed.insert(key.clone()) {
            return Ok(());
        }

        let mark = self.trail.len();
        let is_open = writers.iter().all(|schema| schema.is_null());
        self.trail.push(key);

        let written =
            self.narrow(Written { schemas: Vec::new(), unions: Vec::new(), types: ANY }, writers)?;
        self.check(reader, &written).map_err(|problem| {
            for key in self.trail.drain(mark..) {
                self.assumed.remove(&key);
            }

            if is_open {
                format!("{path}: the reader restricts a value that the writer's schema leaves open")
            } else {
                format!("{path}{problem}")
            }
        })
    }

    /// Adds schemas to the constraints on a value, following `$ref` and `allOf`.
    fn narrow(&mut self, mut written: Written<'a>, mut pending: Vec<&'a Value>) -> Proof<Written<'a>> {
        while let Some(schema) = pending.pop() {
            self.spend(8 + written.schemas.len() + constants(schema).map_or(0, <[_]>::len))?;
            if written.schemas.iter().any(|known| ptr::eq(*known, schema)) {
                continue;
            }

            written.schemas.push(schema);
            written.types &= if *schema == false { 0 } else { type_mask(&schema["type"]).unwrap_or(ANY) };
            if let Some(values) = constants(schema) {
                written.types &= values.iter().fold(0, |types, value| types | type_of(value));
            }

            let unions = [list(&schema["anyOf"]), list(&schema["oneOf"])];
            written.unions.extend(unions.into_iter().filter(|cases| !cases.is_empty()));
            pending.extend(list(&schema["allOf"]).iter().chain(self.target(schema)));
        }

        Ok(written)
    }

    /// Proves that `reader` accepts the written value, either directly or for each case of a union.
    fn check(&mut self, reader: &'a Value, written: &Written<'a>) -> Proof {
        self.spend(if self.depth < DEPTH_MAX { 4 } else { usize::MAX })?;
        if written.types == 0 || written.schemas.iter().any(|schema| self.is_same(reader, schema)) {
            return Ok(());
        }

        require(*reader != false, "the writer allows this value, but the reader does not")?;

        self.depth += 1;
        let mut proof = entries(reader).try_for_each(|(keyword, _)| self.keyword(keyword, reader, written));
        let mut rest = written.clone();
        if proof.is_err()
            && let Some(cases) = rest.unions.pop()
        {
            proof = cases.iter().try_for_each(|case| {
                let case = self.narrow(rest.clone(), vec![case])?;
                self.check(reader, &case)
            });
        }

        self.depth -= 1;
        proof
    }

    /// Returns whether two values are equal, including their `$ref` targets but not their annotations.
    fn is_same(&mut self, reader: &'a Value, writer: &'a Value) -> bool {
        let mut pending = vec![(reader, writer)];
        let mut followed = BTreeSet::new();
        while let Some((left, right)) = pending.pop() {
            if self.steps > STEPS_MAX || self.spend(cost(left) + cost(right)).is_err() {
                return false;
            }

            match (left, right) {
                (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
                    pending.extend(left.iter().zip(right))
                }
                (Value::Object(_), Value::Object(_)) => {
                    let is_schema = self.index.contains_key(&ptr::from_ref(left));
                    let relevant =
                        |value| entries(value).filter(|(key, _)| !(is_schema && is_annotation(key)));
                    if relevant(left).count() != relevant(right).count() {
                        return false;
                    }

                    for (key, value) in relevant(left) {
                        match right.get(key) {
                            Some(other) if !matches!(key, "$dynamicRef" | "$recursiveRef") => {
                                pending.push((value, other))
                            }
                            _ => return false,
                        }
                    }

                    if let Some(left) = self.target(left)
                        && let Some(right) = self.target(right)
                        && followed.insert([left, right].map(ptr::from_ref))
                    {
                        pending.push((left, right));
                    }
                }
                _ if left == right => {}
                _ => return false,
            }
        }

        true
    }

    /// Returns whether one of the writer's schemas has the same values for all of `keywords`.
    fn is_unchanged(&mut self, keywords: &[&str], reader: &'a Value, written: &Written<'a>) -> bool {
        written
            .schemas
            .iter()
            .any(|schema| keywords.iter().all(|key| self.is_same(&reader[key], &schema[key])))
    }

    /// Proves that the written value satisfies one of the reader's keywords.
    fn keyword(&mut self, keyword: &str, reader: &'a Value, written: &Written<'a>) -> Proof {
        self.spend(text_cost(keyword) + written.schemas.len())?;
        let value = &reader[keyword];
        let holds = match keyword {
            _ if written.types & constrained_types(keyword) == 0 => true,
            "$ref" => return self.target(reader).map_or(Ok(()), |target| self.check(target, written)),
            "allOf" => return list(value).iter().try_for_each(|part| self.check(part, written)),
            "anyOf" | "oneOf" => return self.union(keyword, reader, written),
            "properties" | "patternProperties" | "additionalProperties" => {
                return self.properties(reader, written);
            }
            "items" | "prefixItems" => return self.items(reader, written),
            "required" => {
                return self.required(value, &reader["properties"], written.values(keyword).collect());
            }
            "dependencies" | "dependentRequired" | "dependentSchemas" => {
                return self.dependencies(value, written);
            }
            "type" => written.types & !type_mask(value).unwrap_or(ANY) == 0,
            "enum" | "const" => {
                let allowed =
                    self.set(if keyword == "enum" { list(value) } else { slice::from_ref(value) })?;
                let mut lists = written.schemas.iter().filter_map(|schema| constants(schema));
                lists.any(|values| self.set(values).is_ok_and(|values| values.is_subset(&allowed)))
            }
            "minLength" | "minItems" | "minProperties" if *value == 0 => true,
            "minLength" | "minItems" | "minProperties" => {
                written.values(keyword).any(|limit| compare(limit, value).is_some_and(Ordering::is_ge))
            }
            "maxLength" | "maxItems" | "maxProperties" => {
                written.values(keyword).any(|limit| compare(limit, value).is_some_and(Ordering::is_le))
            }
            "minimum" | "exclusiveMinimum" => {
                is_within(["minimum", "exclusiveMinimum"], Ordering::Greater, reader, written)
            }
            "maximum" | "exclusiveMaximum" => {
                is_within(["maximum", "exclusiveMaximum"], Ordering::Less, reader, written)
            }
            "multipleOf" => written.values(keyword).any(|step| is_multiple(step, value)),
            "uniqueItems" => *value == false || written.values(keyword).any(|unique| *unique == true),
            "propertyNames" => {
                self.child("", value, written.schemas.iter().map(|schema| &schema[keyword]).collect()).is_ok()
            }
            "not" => written.values(keyword).any(|excluded| self.child("", excluded, vec![value]).is_ok()),
            "pattern" => self.is_unchanged(&[keyword], reader, written),
            "if" => self.is_unchanged(&["if", "then", "else"], reader, written),
            "contains" => self.is_unchanged(&["contains", "minContains", "maxContains"], reader, written),
            // These depend on the rest of the schema, which has changed.
            "unevaluatedProperties" | "unevaluatedItems" | "$dynamicRef" | "$recursiveRef" => *value == true,
            _ => true,
        };

        if holds {
            Ok(())
        } else {
            Err(format!(": the reader's '{keyword}' may reject values that the writer allows"))
        }
    }

    fn union(&mut self, keyword: &str, reader: &'a Value, written: &Written<'a>) -> Proof {
        if self.is_unchanged(&[keyword], reader, written) {
            return Ok(());
        }

        let is_exclusive = keyword == "oneOf";
        let has = |keyword| written.values(keyword).next().is_some();
        require(!is_exclusive || has("oneOf") || !has("anyOf"), "the reader replaces 'anyOf' with 'oneOf'")?;

        for types in (0..7).map(|bit| written.types & (1 << bit)).filter(|types| *types != 0) {
            // The caller splits the writer's unions if this fails.
            let case = Written { schemas: written.schemas.clone(), unions: Vec::new(), types };
            let alternatives = list(&reader[keyword]);
            self.spend(alternatives.len())?;

            let mut accepting = alternatives.iter().filter(|other| self.check(other, &case).is_ok());
            require(
                accepting.next().is_some(),
                "none of the reader's alternatives accepts all written values",
            )?;
            require(
                !is_exclusive || accepting.next().is_none(),
                "the reader's 'oneOf' alternatives overlap",
            )?;
        }

        Ok(())
    }

    fn properties(&mut self, reader: &'a Value, written: &Written<'a>) -> Proof {
        for (name, _) in written.values("properties").chain([&reader["properties"]]).flat_map(entries) {
            let writers = self.property_schemas(name, &written.schemas)?;
            for schema in self.property_schemas(name, &[reader])? {
                self.child(&format!(".{name:.80}"), schema, writers.clone())?;
            }
        }

        // The remaining properties are not named in either schema.
        let patterns = &reader["patternProperties"];
        let rules = entries(patterns).map(|(pattern, schema)| (Some(pattern), schema));
        for (pattern, schema) in rules.chain([(None, &reader["additionalProperties"])]) {
            let mut proof = Ok(());
            for &writer in &written.schemas {
                let known = &writer["patternProperties"];
                self.spend(cost(known) + pattern.map_or(0, text_cost))?;
                proof = match pattern.and_then(|pattern| known.get(pattern)) {
                    Some(source) => self.child(".*", schema, vec![source]),
                    None => entries(known)
                        .filter(|(other, _)| pattern.is_some() || patterns.get(other).is_none())
                        .map(|(_, source)| source)
                        .chain([&writer["additionalProperties"]])
                        .try_for_each(|source| self.child(".*", schema, vec![source])),
                };
                if proof.is_ok() {
                    break;
                }
            }
            proof?;
        }

        Ok(())
    }

    /// Returns the schemas that `objects` apply to a property.
    fn property_schemas(&mut self, name: &str, objects: &[&'a Value]) -> Proof<Vec<&'a Value>> {
        let mut schemas = Vec::new();
        for &object in objects {
            self.spend(3 + text_cost(name))?;
            let start = schemas.len();
            schemas.extend(object["properties"].get(name));
            for (pattern, schema) in entries(&object["patternProperties"]) {
                if self.matches(pattern, name)? {
                    schemas.push(schema);
                }
            }

            if schemas.len() == start {
                schemas.push(&object["additionalProperties"]);
            }
        }

        Ok(schemas)
    }

    fn matches(&mut self, pattern: &'a str, name: &str) -> Proof<bool> {
        // Unicode classes are large, and make no difference for ASCII names.
        let key = (pattern, !name.is_ascii() || !pattern.is_ascii() || pattern.contains("\\p"));
        let compilation = if self.patterns.contains_key(&key) { 0 } else { 10_000 + 1000 * pattern.len() };
        self.spend(compilation + text_cost(pattern) + 8 * name.len())?;

        let regex = self.patterns.entry(key).or_insert_with(|| {
            RegexBuilder::new(pattern)
                .unicode(key.1)
                .nest_limit(32)
                .size_limit(PATTERN_BYTES_MAX)
                .dfa_size_limit(PATTERN_BYTES_MAX)
                .build()
                .ok()
        });

        let regex = regex.as_ref().ok_or_else(|| format!(": pattern '{pattern:.80}' is not supported"))?;
        Ok(regex.is_match(name.as_bytes()))
    }

    /// Proves that each of `names` is in one of the `guaranteed` lists or has a default in `properties`.
    fn required(&mut self, names: &Value, properties: &Value, guaranteed: Vec<&Value>) -> Proof {
        let mut present = BTreeSet::new();
        for name in guaranteed.into_iter().flat_map(list).filter_map(Value::as_str) {
            self.spend(text_cost(name))?;
            present.insert(name);
        }

        for name in list(names).iter().filter_map(Value::as_str) {
            self.spend(text_cost(name))?;
            if !present.contains(name) && properties[name].get("default").is_none() {
                return Err(format!(
                    ".{name:.80}: the reader requires this property, but the writer does not"
                ));
            }
        }

        Ok(())
    }

    fn dependencies(&mut self, rules: &'a Value, written: &Written<'a>) -> Proof {
        for (name, rule) in entries(rules) {
            self.spend(4 * text_cost(name) * written.schemas.len())?;
            let keywords = ["dependencies", "dependentRequired", "dependentSchemas"];
            let known = keywords.iter().flat_map(|key| written.values(key)).map(|rules| &rules[name]);
            if rule.is_array() {
                self.required(rule, &Value::Null, known.chain(written.values("required")).collect())?;
            } else {
                let written = self.narrow(written.clone(), known.collect())?;
                self.check(rule, &written)?;
            }
        }

        Ok(())
    }

    fn items(&mut self, reader: &'a Value, written: &Written<'a>) -> Proof {
        // Returns the schemas of the leading items, and the schema of all other items.
        let layout = |schema: &'a Value| match &schema["items"] {
            Value::Array(prefix) => (&prefix[..], &schema["additionalItems"]),
            rest => (list(&schema["prefixItems"]), rest),
        };
        let read = layout(reader);
        let writers: Vec<_> = written.schemas.iter().copied().map(layout).collect();
        let length = writers.iter().fold(read.0.len(), |length, (prefix, _)| length.max(prefix.len()));

        for index in 0..=length {
            let item = |&(prefix, rest): &(&'a [Value], &'a Value)| prefix.get(index).unwrap_or(rest);
            let path = if index < length { format!("[{index}]") } else { "[*]".to_string() };
            self.child(&path, item(&read), writers.iter().map(item).collect())?;
        }
        Ok(())
    }

    /// Returns the JSON text of each value.
    fn set(&mut self, values: &[Value]) -> Proof<BTreeSet<String>> {
        self.spend(values.len())?;

        let mut texts = BTreeSet::new();
        for text in values.iter().map(Value::to_string) {
            self.spend(text.len() / 4)?;
            texts.insert(text);
        }
        Ok(texts)
    }
}

fn require(condition: bool, problem: &str) -> Proof {
    if condition { Ok(()) } else { Err(format!(": {problem}")) }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn entries(value: &Value) -> impl Iterator<Item = (&str, &Value)> {
    value.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

/// Returns the values that `const` or `enum` allows.
fn constants(schema: &Value) -> Option<&[Value]> {
    schema.get("const").map(slice::from_ref).or(schema.get("enum").map(list))
}

fn text_cost(text: &str) -> usize {
    1 + text.len() / 32
}

/// Returns the steps needed to scan a value, excluding nested values.
fn cost(value: &Value) -> usize {
    let keys: usize = entries(value).map(|(key, _)| text_cost(key)).sum();
    keys + list(value).len() + value.as_str().map_or(1, text_cost)
}

fn is_annotation(keyword: &str) -> bool {
    matches!(keyword, "title" | "description" | "$comment" | "examples" | "default" | "$defs" | "definitions")
}

/// Parses the `type` keyword.
fn type_mask(value: &Value) -> Option<u8> {
    let names = if (1..=7).contains(&list(value).len()) { list(value) } else { slice::from_ref(value) };
    names.iter().try_fold(0, |mask, name| {
        let types = match name.as_str()? {
            "null" => NULL,
            "boolean" => BOOLEAN,
            "integer" => INTEGER,
            "number" => NUMBER,
            "string" => STRING,
            "array" => ARRAY,
            "object" => OBJECT,
            _ => return None,
        };

        Some(mask | types)
    })
}

fn type_of(value: &Value) -> u8 {
    match value {
        Value::Null => NULL,
        Value::Bool(_) => BOOLEAN,
        Value::Number(number) if number.is_f64() => NUMBER,
        Value::Number(_) => INTEGER,
        Value::String(_) => STRING,
        Value::Array(_) => ARRAY,
        Value::Object(_) => OBJECT,
    }
}

/// Returns the types that a keyword applies to.
fn constrained_types(keyword: &str) -> u8 {
    match keyword {
        "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" | "multipleOf" => NUMBER,
        "minLength" | "maxLength" | "pattern" => STRING,
        "items" | "contains" => ARRAY,
        "properties" | "required" | "propertyNames" => OBJECT,
        "dependencies" | "dependentRequired" | "dependentSchemas" => OBJECT,
        _ if keyword.ends_with("Items") => ARRAY,
        _ if keyword.ends_with("Properties") => OBJECT,
        _ => ANY,
    }
}

/// Compares two numbers, including integers that are too large for an `f64` to distinguish.
fn compare(left: &Value, right: &Value) -> Option<Ordering> {
    let key = |value: &Value| {
        let float = value.as_f64()?;
        Some((float, value.as_number()?.as_i128().unwrap_or(float as i128)))
    };
    key(left)?.partial_cmp(&key(right)?)
}

/// Returns whether the writer's lower or upper bounds imply the reader's. `keywords` names the inclusive and
/// exclusive bound, and `tighter` is the ordering of a tighter bound relative to a looser one.
fn is_within<'a>(keywords: [&str; 2], tighter: Ordering, reader: &'a Value, written: &Written<'a>) -> bool {
    let bounds = |schema: &'a Value| {
        let [inclusive, exclusive] = keywords.map(|keyword| &schema[keyword]);
        [(inclusive, *exclusive == true), (exclusive, true)]
            .into_iter()
            .filter(|(limit, _)| limit.is_number())
    };

    bounds(reader).all(|(limit, must_exclude)| {
        written.schemas.iter().copied().flat_map(bounds).any(|(other, excludes)| {
            match compare(other, limit) {
                Some(Ordering::Equal) => excludes || !must_exclude,
                order => order == Some(tighter),
            }
        })
    })
}

/// Tests divisibility in decimal, because 0.3 is not a multiple of 0.1 in binary floating point.
fn is_multiple(number: &Value, divisor: &Value) -> bool {
    let scaled = |value: &Value| {
        let text = if value.is_f64() { value.as_f64()?.to_string() } else { value.to_string() };
        let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
        if fraction.len() > 18 {
            return None;
        }
        format!("{whole}{fraction:0<18}").parse::<u128>().ok()
    };
    number == divisor
        || scaled(number).zip(scaled(divisor)).is_some_and(|(number, divisor)| number.is_multiple_of(divisor))
}
