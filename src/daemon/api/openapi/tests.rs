//! Checks that the OpenAPI document is up to date and complete, and that generators of clients
//! accept it.

use std::collections::BTreeSet;

use super::document::{FILE, document, documented};

/// `JANGADA_BLESS=1 cargo test --lib api::openapi` updates it.
#[test]
fn committed_document_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/openapi.json");
    if std::env::var_os("JANGADA_BLESS").is_some() {
        std::fs::write(path, document()).unwrap();
    }
    let committed = std::fs::read_to_string(path).unwrap_or_default();
    assert!(committed == document(), "docs/openapi.json is old: bless it (see this test)");
}

/// openapi-generator refuses a licence without an identifier. Clients from openapi-python-client
/// failed where a schema was named `File`, as their own type for bodies is, and when they parsed
/// the body of an error that `HEAD` does not have.
#[test]
fn client_generators_accept_the_document() {
    let document: serde_json::Value = serde_json::from_str(&document()).unwrap();
    assert!(document["info"]["license"]["identifier"].is_string());
    assert!(document["components"]["schemas"].get("File").is_none());
    let of_head = document["paths"][FILE]["head"]["responses"].as_object().unwrap();
    assert!(of_head.values().all(|answer| answer.get("content").is_none()));
    let operations = document["paths"].as_object().unwrap().values();
    let operations = operations.flat_map(|path| path.as_object().unwrap().values());
    let ids: BTreeSet<_> = operations.filter_map(|it| it["operationId"].as_str()).collect();
    assert_eq!(ids.len(), documented().count());
}

#[test]
fn every_reference_resolves() {
    let document: serde_json::Value = serde_json::from_str(&document()).unwrap();
    let text = document.to_string();
    for (at, mark) in text.match_indices("\"$ref\":\"#") {
        let rest = &text[at + mark.len()..];
        let place = &rest[..rest.find('"').unwrap()];
        assert!(document.pointer(place).is_some(), "{place}");
    }
}
