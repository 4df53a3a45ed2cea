//! The operations under `/v1/`, as the OpenAPI document describes them. The cluster tests check that a node conforms to it.
//!
//! Schemas are pinned by their content, so their names may change.

use headwater_harness::cluster::Node;
use serde_json::Value;

use crate::monitoring::get;
use crate::pins::{self, Facts};
use crate::support::fixture_lines;

const PINS: &str = "http-api.txt";

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// The items of an array, or a single value.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        Value::Null => &[],
        _ => std::slice::from_ref(value),
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Request,
    Response,
}

/// Collects the facts of one section.
struct Section<'a> {
    document: &'a Value,
    facts: Facts,
}

impl Section<'_> {
    /// Clients depend on what a request may omit, and on what a response always has.
    fn presence(&mut self, name: &str, is_required: bool, direction: Direction) {
        match (direction, is_required) {
            (Direction::Request, false) => self.facts.insert(format!("{name}: optional")),
            (Direction::Response, true) => self.facts.insert(format!("{name}: required")),
            _ => false,
        };
    }

    fn schema(&mut self, name: &str, schema: &Value, direction: Direction) {
        let target = schema["$ref"].as_str().map(|target| self.document.pointer(&target[1..]).expect(target));
        let parts =
            ["allOf", "anyOf", "oneOf", "contentSchema"].into_iter().flat_map(|key| items(&schema[key]));
        // A condition without an alternative always applies.
        let constraint = schema.get("if").filter(|_| schema["else"] == false);
        for part in parts.chain(target).chain(constraint) {
            self.schema(name, part, direction);
        }
        let types = items(&schema["type"]).iter().map(|kind| kind.as_str().unwrap().to_owned());
        let values = items(&schema["enum"]).iter().chain(schema.get("const")).map(Value::to_string);
        self.facts.extend(types.chain(values).map(|fact| format!("{name}: {fact}")));
        for item in items(&schema["items"]) {
            self.schema(&format!("{name}[]"), item, direction);
        }
        // The variants of a union can have fields of the same name, so their tag is part of the path.
        let tag = members(&schema["properties"]).find_map(|(_, field)| field["const"].as_str());
        let tag = tag.map(|tag| format!("({tag})")).unwrap_or_default();
        for (key, field) in members(&schema["properties"]) {
            let name = format!("{name}{tag}.{key}");
            self.presence(&name, items(&schema["required"]).contains(&key.as_str().into()), direction);
            self.schema(&name, field, direction);
        }
    }

    /// A request body or a response.
    fn message(&mut self, name: &str, message: &Value, direction: Direction) {
        for (header, details) in members(&message["headers"]) {
            self.schema(&format!("{name} header {header}"), &details["schema"], direction);
        }
        for (media, content) in members(&message["content"]) {
            self.facts.insert(format!("{name}: {media}"));
            self.schema(&format!("{name} $"), &content["schema"], direction);
        }
    }

    fn operation(&mut self, operation: &Value) {
        for parameter in items(&operation["parameters"]) {
            let name = ["in", "name"].map(|key| parameter[key].as_str().unwrap()).join(" ");
            self.presence(&name, parameter["required"] == true, Direction::Request);
            self.schema(&name, &parameter["schema"], Direction::Request);
        }
        self.message("body", &operation["requestBody"], Direction::Request);
        for (status, response) in members(&operation["responses"]) {
            self.facts.insert(format!("status: {status}"));
            self.message(status, response, Direction::Response);
        }
    }
}

#[tokio::test]
async fn every_operation_keeps_its_parameters_and_fields() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.set("http-listen", "127.0.0.1:0").set("http-api", "on").start().await;
    let (head, body) = get(&node, "/v1/openapi.json").await;
    assert_eq!(head, "200 application/json");
    let document: Value = serde_json::from_str(&body.collect::<String>()).unwrap();

    let lines = fixture_lines(PINS);
    let titles = Vec::from_iter(lines.iter().filter_map(|line| line.strip_prefix('[')?.strip_suffix(']')));
    assert!(!titles.is_empty());
    for title in titles {
        let mut section = Section { document: &document, facts: Facts::new() };
        if let Some((method, path)) = title.split_once(' ') {
            section.operation(&document["paths"][path][method.to_lowercase()]);
        } else {
            for (status, response) in members(&document["components"]["responses"]) {
                section.message(status, response, Direction::Response);
            }
        }
        pins::check(PINS, title, &section.facts);
    }
}
