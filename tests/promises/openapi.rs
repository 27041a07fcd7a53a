//! These tests pin what the documents of the HTTP API say: operations, parameters, headers, the
//! fields of bodies, and problem codes. Unit tests of the server keep the documents true;
//! `routes.rs` asks a server.

use serde_json::Value;

use crate::facts::Facts;
use crate::schemas::{Schemas, Writer};

#[test]
fn operations_and_their_bodies_stay() {
    let document: Value = serde_json::from_str(include_str!("../../docs/openapi.json")).unwrap();
    let mut facts = Facts::default();
    for (path, operations) in members(&document["paths"]) {
        for (method, operation) in members(operations) {
            let name = format!("{} {path}", method.to_uppercase());
            describe(&Schemas(&document), &name, operation, &mut facts);
        }
    }
    facts.assert_kept("http-api.txt");
}

fn describe(schemas: &Schemas<'_>, name: &str, operation: &Value, facts: &mut Facts) {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let mut required = Vec::new();
    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        let (place, parameter_name) = (text(&parameter["in"]), text(&parameter["name"]));
        facts.add(name, [format!("{place}={parameter_name}")]);
        let values = parameter["schema"]["enum"].as_array().into_iter().flatten();
        facts.add(name, values.map(|value| format!("{parameter_name}={}", text(value))));
        required.extend((parameter["required"] == true).then_some(parameter_name));
    }
    required.sort_unstable();
    let id = text(&operation["operationId"]);
    facts.add(name, [format!("id={id}"), format!("requires={}", required.join(","))]);

    let describe_body = |name: &str, body: &Value, writer, facts: &mut Facts| {
        for (media_type, content) in members(&body["content"]) {
            facts.add(name, [media_type.clone()]);
            schemas.describe(name, &content["schema"], writer, facts);
        }
    };
    describe_body(&format!("{name} body"), &operation["requestBody"], Writer::User, facts);
    for (status, response) in members(&operation["responses"]) {
        // An operation may stop failing in some way, but its problems keep their form.
        let is_problem = status.as_str() >= "400";
        let name = if is_problem { "problems".to_owned() } else { format!("{name} {status}") };
        facts.add(&name, members(&response["headers"]).map(|(it, _)| format!("header={it}")));
        describe_body(&name, response, Writer::Server, facts);
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

#[test]
fn problem_codes_keep_their_statuses() {
    let mut facts = Facts::default();
    for row in include_str!("../../docs/http.md").lines() {
        if let ["", code, status, ..] = row.split('|').map(str::trim).collect::<Vec<_>>()[..]
            && matches!(status.parse(), Ok(400..600))
        {
            facts.add(code.trim_matches('`'), [status.to_owned()]);
        }
    }
    facts.assert_kept("problem-codes.txt");
}
