//! Avro schema normalization. A schema has several equivalent forms: an inherited namespace may be repeated,
//! and a namespace may be a name prefix or a separate attribute. This module maps all forms to the same JSON,
//! like a round trip through Avro's Java library. It preserves documentation, aliases, defaults and custom
//! properties. The Rust library drops some of these, so using it would change the IDs of registered schemas.

use super::schema::{PRIMITIVES, qualify};
use serde_json::{Map, Value as Json};
use std::collections::BTreeSet;

/// Attributes that Avro defines for some types. The Java library drops them from all other types.
const RESERVED: [&str; 10] =
    ["aliases", "doc", "fields", "items", "name", "namespace", "size", "symbols", "type", "values"];

/// Returns the normalized form of a schema, which must already have been validated.
pub(crate) fn normalize_schema(schema: Json) -> Json {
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
        if PRIMITIVES.contains(&name.as_str()) {
            return name;
        }
        let qualified = qualify(&name, namespace);
        if self.defined.contains(&qualified) { qualified } else { name }
    }

    fn object(&mut self, mut object: Map<String, Json>, namespace: &str) -> Json {
        let kind = match object.remove("type") {
            Some(Json::String(kind)) => kind,
            // If `type` is itself a schema, the outer object is ignored.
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
        object.retain(|name, _| !is_reserved(name));

        let kind = self.reference(kind, namespace);
        if object.is_empty() && inner.is_none() {
            return Json::String(kind);
        }

        if let Some(inner) = inner {
            object.insert(part.to_owned(), inner);
        }
        object.insert("type".to_owned(), Json::String(kind));
        Json::Object(object)
    }

    /// Normalizes a record, enum or fixed type, fully qualifying its name and aliases.
    fn named(&mut self, kind: String, mut object: Map<String, Json>, enclosing: &str) -> Json {
        let declared = object.remove("namespace");
        let declared = declared.as_ref().and_then(Json::as_str).unwrap_or(enclosing);
        let name = qualify(object.get("name").and_then(Json::as_str).unwrap_or_default(), declared);
        let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace).to_owned();
        self.defined.insert(name.clone());

        let fields = match object.remove("fields") {
            Some(Json::Array(fields)) if kind != "enum" && kind != "fixed" => {
                Some(fields.into_iter().map(|field| self.field(field, &namespace)).collect())
            }
            _ => None,
        };

        let kind_attribute = match kind.as_str() {
            "enum" => "symbols",
            "fixed" => "size",
            _ => "",
        };

        object.retain(|name, _| {
            ["aliases", "doc", kind_attribute].contains(&name.as_str()) || !is_reserved(name)
        });
        remove_empty_attributes(&mut object);

        if let Some(Json::Array(aliases)) = object.get_mut("aliases") {
            for alias in aliases {
                *alias = Json::String(qualify(alias.as_str().unwrap_or_default(), &namespace));
            }
        }

        if let Some(fields) = fields {
            object.insert("fields".to_owned(), Json::Array(fields));
        }
        object.insert("name".to_owned(), Json::String(name));
        object.insert("type".to_owned(), Json::String(kind));
        Json::Object(object)
    }

    fn field(&mut self, field: Json, namespace: &str) -> Json {
        let Json::Object(mut field) = field else { return field };
        if let Some(schema) = field.remove("type") {
            field.insert("type".to_owned(), self.schema(schema, namespace));
        }

        remove_empty_attributes(&mut field);
        let order = field.get("order").and_then(Json::as_str).map(str::to_ascii_lowercase);
        match order.as_deref() {
            Some("ascending") => {
                field.remove("order");
            }
            Some(order) => {
                field.insert("order".to_owned(), order.into());
            }
            None => {}
        }

        Json::Object(field)
    }
}

fn is_reserved(name: &str) -> bool {
    RESERVED.contains(&name)
}

/// Removes `aliases` if it is empty and `doc` if it is not a string.
fn remove_empty_attributes(object: &mut Map<String, Json>) {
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

    fn normalized(schema: &Json) -> Json {
        crate::avro::tests::parse(&schema.to_string()).expect("valid schema");
        normalize_schema(schema.clone())
    }

    #[track_caller]
    fn assert_same(left: &Json, right: &Json) {
        assert_eq!(normalized(left), normalized(right));
    }

    #[track_caller]
    fn assert_different(left: &Json, right: &Json) {
        assert_ne!(normalized(left), normalized(right));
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
    fn namespace_forms_are_equivalent() {
        let base = ride(stop(json!({})));
        assert_same(&base, &ride(stop(json!({ "namespace": "metro" }))));
        assert_same(&base, &ride(stop(json!({ "name": "metro.stop" }))));
        assert_same(
            &base,
            &ride(stop(json!({ "name": "metro.stop", "namespace": "what it means is in the name" }))),
        );

        let mut full = base.clone();
        full["name"] = "metro.ride".into();
        full.as_object_mut().unwrap().remove("namespace");
        assert_same(&base, &full);

        full["fields"][1]["type"][1] = "metro.stop".into();
        assert_same(&base, &full);
        assert_different(
            &base,
            &ride(stop(json!({ "name": "stop", "namespace": "metro", "doc": "a gate" }))),
        );

        let mut elsewhere = base.clone();
        elsewhere["namespace"] = "tram".into();
        assert_different(&base, &elsewhere);
    }

    #[test]
    fn redundant_attributes_are_removed() {
        assert_same(&json!({ "type": "int" }), &json!("int"));
        assert_same(&json!({ "type": { "type": "int" } }), &json!("int"));
        assert_same(&json!({ "type": "int", "name": "n", "doc": "of no use here" }), &json!("int"));

        let field = |field: Json| json!({ "type": "record", "name": "r", "fields": [field] });
        let bare = field(json!({ "name": "a", "type": "int" }));
        assert_same(
            &bare,
            &field(json!({ "name": "a", "type": { "type": "int" }, "order": "ascending", "aliases": [] })),
        );

        let aliases = |alias: &str| stop(json!({ "namespace": "metro", "aliases": [alias] }));
        assert_same(&aliases("halt"), &aliases("metro.halt"));
    }

    #[test]
    fn preserved_attributes_distinguish_schemas() {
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
            assert_different(&record(&bare), &record(&more));
        }

        assert_different(&json!({ "type": "long", "logicalType": "timestamp-micros" }), &json!("long"));

        let symbols = |symbols: Json| json!({ "type": "enum", "name": "e", "symbols": symbols });
        assert_different(&symbols(json!(["A", "B"])), &symbols(json!(["B", "A"])));

        let mut with_default = symbols(json!(["A"]));
        with_default["default"] = "A".into();
        assert_different(&symbols(json!(["A"])), &with_default);

        let fixed = |size: u32| json!({ "type": "fixed", "name": "f", "size": size });
        assert_different(&fixed(1), &fixed(2));
    }
}
