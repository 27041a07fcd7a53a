//! Turns a JSON schema into facts: its fields, their types, and their possible values.

use serde_json::Value;

use crate::facts::Facts;

/// Who writes the values that a schema describes.
#[derive(Clone, Copy)]
pub(crate) enum Writer {
    /// No further field may become required.
    User,
    /// No field that was always there may go missing.
    Server,
}

/// A document with schemas in it, which may refer to each other.
pub(crate) struct Schemas<'a>(pub(crate) &'a Value);

impl Schemas<'_> {
    /// Adds the facts about a schema, and about the schemas in it.
    pub(crate) fn describe(&self, name: &str, schema: &Value, writer: Writer, facts: &mut Facts) {
        if let Some(reference) = schema["$ref"].as_str() {
            // The names of OpenAPI's schemas are those of types in generated clients.
            let named = reference.strip_prefix("#/components/schemas/");
            facts.add(name, named.map(|named| format!("is={named}")));
            // A schema that contains itself is being described already.
            if named.is_some() && named == name.split_once('.').map(|(outer, _)| outer) {
                return;
            }
            let schema = self.0.pointer(&reference[1..]).unwrap();
            return self.describe(named.unwrap_or(name), schema, writer, facts);
        }
        facts.add(name, words(&schema["type"]).map(|it| format!("type={it}")));
        facts.add(name, words(&schema["enum"]).map(|it| format!("value={it}")));
        let mut required: Vec<_> = words(&schema["required"]).collect();
        required.sort_unstable();
        match writer {
            Writer::User if schema["properties"].is_object() => {
                facts.add(name, [format!("requires={}", required.join(","))]);
            }
            Writer::User => {}
            Writer::Server => facts.add(name, required.iter().map(|it| format!("has={it}"))),
        }
        for (field, schema) in schema["properties"].as_object().into_iter().flatten() {
            self.describe(&format!("{name}.{field}"), schema, writer, facts);
        }
        for (key, suffix) in [("items", "[]"), ("additionalProperties", ".*")] {
            if schema[key].is_object() {
                self.describe(&format!("{name}{suffix}"), &schema[key], writer, facts);
            }
        }
        for part in
            ["oneOf", "allOf"].into_iter().filter_map(|key| schema[key].as_array()).flatten()
        {
            self.describe(name, part, writer, facts);
        }
    }
}

/// The elements of an array, or a single string.
fn words(value: &Value) -> impl Iterator<Item = String> {
    let single = value.is_string().then_some(value);
    let all = value.as_array().into_iter().flatten().chain(single);
    all.map(|it| it.as_str().map_or(it.to_string(), str::to_owned))
}
