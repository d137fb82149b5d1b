//! Routes schema registry requests to their handlers.

use super::{
    request::{Query, segments},
    response::{Outcome, Rejection, Response, respond},
    subject::Registry,
};
use serde_json::json;
use tollgate_formats::schema::SchemaType;

impl Registry {
    /// Returns the response to a request and the change it requires, without applying that change. `path` is
    /// percent-encoded, and `query` is the query string without the `?`.
    pub(crate) fn decide(&self, method: &str, path: &str, query: &str, body: &[u8]) -> Response {
        let outcome = match segments(path) {
            Some(segments) => {
                let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
                self.route(method, &segments, Query(query), body)
            }
            None => Err(Rejection::NoSuchPath),
        };

        Response::from(outcome)
    }

    fn route(&self, method: &str, segments: &[&str], query: Query<'_>, body: &[u8]) -> Outcome {
        match segments {
            [] => self.root(method),
            ["schemas", rest @ ..] => self.route_schemas(method, rest, query),
            ["subjects", rest @ ..] => self.route_subjects(method, rest, query, body),
            ["compatibility", "subjects", subject, "versions"] => match method {
                "POST" => self.check_all(subject, query, body),
                _ => Err(Rejection::Method),
            },
            ["compatibility", "subjects", subject, "versions", version] => match method {
                "POST" => self.check_one(subject, version, query, body),
                _ => Err(Rejection::Method),
            },
            ["config"] => match method {
                "GET" => respond(json!({ "compatibilityLevel": self.global_level().name() })),
                "PUT" => self.set_level(None, body),
                "DELETE" => self.clear_global_level(),
                _ => Err(Rejection::Method),
            },
            ["config", subject] => match method {
                "GET" => self.level_for(subject, query),
                "PUT" => self.set_level(Some(subject), body),
                "DELETE" => self.clear_level(subject),
                _ => Err(Rejection::Method),
            },
            ["mode"] => self.mode(method, None, query, body),
            ["mode", subject] => self.mode(method, Some(subject), query, body),
            // Only the default context exists.
            ["contexts"] if method == "GET" => respond(json!([":.:"])),
            _ => Err(Rejection::NoSuchPath),
        }
    }

    fn root(&self, method: &str) -> Outcome {
        if method == "GET" { respond(json!({})) } else { Err(Rejection::Method) }
    }

    fn route_schemas(&self, method: &str, segments: &[&str], query: Query<'_>) -> Outcome {
        if method != "GET" {
            return Err(Rejection::Method);
        }

        match segments {
            [] => self.list_schemas(query),
            ["types"] => {
                let available = SchemaType::ALL.iter().filter(|kind| kind.check_available().is_ok());
                respond(available.map(|kind| kind.name()).collect())
            }
            ["ids", id] => self.schema_of_id(id, query),
            ["ids", id, "schema"] => self.text_of_id(id, query),
            ["ids", id, "subjects"] => self.subjects_of_id(id, query),
            ["ids", id, "versions"] => self.versions_of_id(id, query),
            _ => Err(Rejection::NoSuchPath),
        }
    }

    fn route_subjects(&self, method: &str, segments: &[&str], query: Query<'_>, body: &[u8]) -> Outcome {
        match (segments, method) {
            ([], "GET") => self.list_subjects(query),
            ([subject], "POST") => self.look_up(subject, query, body),
            ([subject], "DELETE") => self.delete_subject(subject, query),
            ([subject, "versions"], "GET") => self.list_versions(subject, query),
            ([subject, "versions"], "POST") => self.register_schema(subject, body),
            ([subject, "versions", version], "GET") => self.version(subject, version, query),
            ([subject, "versions", version], "DELETE") => self.delete_one(subject, version, query),
            ([subject, "versions", version, "schema"], "GET") => self.version_text(subject, version, query),
            ([subject, "versions", version, "referencedby"], "GET") => {
                let (number, _) = self.find_version(subject, version, query.flag("deleted"))?;
                let referrers = self.referrers(subject, false).filter(|referrer| referrer.target == number);
                respond(json!(std::collections::BTreeSet::from_iter(referrers.map(|referrer| referrer.id))))
            }
            (
                []
                | [_]
                | [_, "versions"]
                | [_, "versions", _]
                | [_, "versions", _, "schema" | "referencedby"],
                _,
            ) => Err(Rejection::Method),
            _ => Err(Rejection::NoSuchPath),
        }
    }
}
