//! Avro schema normalization. A schema has several equivalent forms: an inherited namespace may be repeated,
//! and a namespace may be a name prefix or a separate attribute. This module maps all forms to the same JSON,
//! like a round trip through the Apache Avro library. It preserves what that library preserves:
//! documentation, aliases, defaults and custom properties.

use super::schema::{Primitive, qualify};
use serde_json::{Map, Value as Json};
use std::collections::BTreeSet;

/// Members that Avro gives a meaning in some types. Where they have none, its library drops them.
const RESERVED: [&str; 10] =
    ["aliases", "doc", "fields", "items", "name", "namespace", "size", "symbols", "type", "values"];

/// The one JSON of a schema that was read before, and so is one.
pub fn without_redundancy(schema: Json) -> Json {
    Normalizer::default().schema(schema, "")
}

#[derive(Default)]
struct Normalizer {
    /// The full names of the types defined so far. An unqualified name may refer to the enclosing namespace
    /// or to the null namespace.
    defined: BTreeSet<String>,
}

impl Normalizer {
    fn schema(&mut self, json: Json, namespace: &str) -> Json {
        match json {
            Json::String(name) => Json::String(self.reference(name, namespace)),
            Json::Array(branches) => {
                Json::Array(branches.into_iter().map(|branch| self.schema(branch, namespace)).collect())
            }
            Json::Object(object) => self.object(object, namespace),
            other => other,
        }
    }

    fn reference(&self, name: String, namespace: &str) -> String {
        if Primitive::of_name(&name).is_some() {
            return name;
        }
        let qualified = qualify(&name, namespace);
        if self.defined.contains(&qualified) { qualified } else { name }
    }

    fn object(&mut self, mut object: Map<String, Json>, namespace: &str) -> Json {
        let kind = match object.remove("type") {
            Some(Json::String(kind)) => kind,
            // A type in a type: only the inner one means anything.
            Some(inner) => return self.schema(inner, namespace),
            None => return Json::Object(object),
        };
        let part = match kind.as_str() {
            "record" | "error" | "enum" | "fixed" => return self.named(kind, object, namespace),
            "array" => "items",
            "map" => "values",
            _ => "",
        };
        let inner = object.remove(part).map(|inner| self.schema(inner, namespace));
        object.retain(|name, _| !RESERVED.contains(&name.as_str()));
        let kind = self.reference(kind, namespace);
        if object.is_empty() && inner.is_none() {
            return Json::String(kind);
        }
        object.extend(inner.map(|inner| (part.to_owned(), inner)));
        object.insert("type".to_owned(), Json::String(kind));
        Json::Object(object)
    }

    /// A record, an enum or a fixed type: its name is the full one, and so are its aliases.
    fn named(&mut self, kind: String, mut object: Map<String, Json>, around: &str) -> Json {
        let given = object.remove("namespace");
        let given = given.as_ref().and_then(Json::as_str).unwrap_or(around);
        let name = qualify(object.get("name").and_then(Json::as_str).unwrap_or_default(), given);
        let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace).to_owned();
        self.defined.insert(name.clone());
        let fields = match object.remove("fields") {
            Some(Json::Array(fields)) if kind != "enum" && kind != "fixed" => {
                Some(fields.into_iter().map(|field| self.field(field, &namespace)).collect())
            }
            _ => None,
        };
        let own = match kind.as_str() {
            "enum" => "symbols",
            "fixed" => "size",
            _ => "",
        };
        object.retain(|name, _| ["aliases", "doc", own].contains(&name.as_str()) || !is_reserved(name));
        drop_unless_it_says_something(&mut object);
        if let Some(Json::Array(aliases)) = object.get_mut("aliases") {
            for alias in aliases {
                *alias = Json::String(qualify(alias.as_str().unwrap_or_default(), &namespace));
            }
        }
        object.extend(fields.map(|fields| ("fields".to_owned(), Json::Array(fields))));
        object.insert("name".to_owned(), Json::String(name));
        object.insert("type".to_owned(), Json::String(kind));
        Json::Object(object)
    }

    fn field(&mut self, field: Json, namespace: &str) -> Json {
        let Json::Object(mut field) = field else { return field };
        if let Some(schema) = field.remove("type") {
            field.insert("type".to_owned(), self.schema(schema, namespace));
        }
        drop_unless_it_says_something(&mut field);
        let order = field.get("order").and_then(Json::as_str).map(str::to_ascii_lowercase);
        match order.as_deref() {
            Some("ascending") => drop(field.remove("order")),
            Some(order) => drop(field.insert("order".to_owned(), order.into())),
            None => {}
        }
        Json::Object(field)
    }
}

fn is_reserved(name: &str) -> bool {
    RESERVED.contains(&name)
}

/// No aliases, and documentation that is no text.
fn drop_unless_it_says_something(object: &mut Map<String, Json>) {
    if object.get("aliases").and_then(Json::as_array).is_some_and(Vec::is_empty) {
        object.remove("aliases");
    }
    if object.get("doc").is_some_and(|doc| !doc.is_string()) {
        object.remove("doc");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn plain(schema: &Json) -> Json {
        super::super::Schema::of_json(schema).expect("a schema");
        without_redundancy(schema.clone())
    }

    #[track_caller]
    fn same(one: &Json, other: &Json) {
        assert_eq!(plain(one), plain(other));
    }

    #[track_caller]
    fn different(one: &Json, other: &Json) {
        assert_ne!(plain(one), plain(other));
    }

    fn ride(stop: Json) -> Json {
        json!({ "type": "record", "namespace": "metro", "name": "ride", "fields": [
            { "name": "last", "type": stop }, { "name": "next", "type": ["null", "stop"] },
        ] })
    }

    fn stop(more: Json) -> Json {
        let mut stop =
            json!({ "type": "record", "name": "stop", "fields": [{ "name": "gate", "type": "int" }] });
        stop.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap());
        stop
    }

    #[test]
    fn a_namespace_may_be_written_in_any_way() {
        let plainly = ride(stop(json!({})));
        same(&plainly, &ride(stop(json!({ "namespace": "metro" }))));
        same(&plainly, &ride(stop(json!({ "name": "metro.stop" }))));
        same(
            &plainly,
            &ride(stop(json!({ "name": "metro.stop", "namespace": "what it means is in the name" }))),
        );
        let mut full = plainly.clone();
        full["name"] = "metro.ride".into();
        full.as_object_mut().unwrap().remove("namespace");
        same(&plainly, &full);
        full["fields"][1]["type"][1] = "metro.stop".into();
        same(&plainly, &full);
        different(&plainly, &ride(stop(json!({ "name": "stop", "namespace": "metro", "doc": "a gate" }))));
        let mut elsewhere = plainly.clone();
        elsewhere["namespace"] = "tram".into();
        different(&plainly, &elsewhere);
    }

    #[test]
    fn what_says_nothing_is_not_there() {
        same(&json!({ "type": "int" }), &json!("int"));
        same(&json!({ "type": { "type": "int" } }), &json!("int"));
        same(&json!({ "type": "int", "name": "n", "doc": "of no use here" }), &json!("int"));
        let field = |field: Json| json!({ "type": "record", "name": "r", "fields": [field] });
        let bare = field(json!({ "name": "a", "type": "int" }));
        same(
            &bare,
            &field(json!({ "name": "a", "type": { "type": "int" }, "order": "ascending", "aliases": [] })),
        );
        let aliases = |alias: &str| stop(json!({ "namespace": "metro", "aliases": [alias] }));
        same(&aliases("halt"), &aliases("metro.halt"));
    }

    #[test]
    fn what_avro_s_library_keeps_tells_schemas_apart() {
        let bare = json!({ "name": "a", "type": "int" });
        let record = |field: &Json| json!({ "type": "record", "name": "r", "fields": [field] });
        for (name, value) in [
            ("doc", json!("how many")),
            ("aliases", json!(["b"])),
            ("default", json!(0)),
            ("order", json!("descending")),
            ("unit", json!("cents")),
        ] {
            let mut more = bare.clone();
            more[name] = value;
            different(&record(&bare), &record(&more));
        }
        different(&json!({ "type": "long", "logicalType": "timestamp-micros" }), &json!("long"));
        let symbols = |symbols: Json| json!({ "type": "enum", "name": "e", "symbols": symbols });
        different(&symbols(json!(["A", "B"])), &symbols(json!(["B", "A"])));
        let mut with_default = symbols(json!(["A"]));
        with_default["default"] = "A".into();
        different(&symbols(json!(["A"])), &with_default);
        let fixed = |size: u32| json!({ "type": "fixed", "name": "f", "size": size });
        different(&fixed(1), &fixed(2));
    }
}
