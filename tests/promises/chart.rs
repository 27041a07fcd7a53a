//! This test pins the values of the Helm chart, with their types and their defaults.

use serde_json::Value;

use crate::facts::Facts;
use crate::schemas::{Schemas, Writer};

const SCHEMA: &str = include_str!("../../packaging/helm/jangada/values.schema.json");
const DEFAULTS: &str = include_str!("../../packaging/helm/jangada/values.yaml");

#[test]
fn values_of_the_chart_stay() {
    let mut facts = Facts::default();
    let schema: Value = serde_json::from_str(SCHEMA).unwrap();
    Schemas(&schema).describe("values", &schema, Writer::User, &mut facts);

    // The file has one key in each line, indented by two blanks for each level.
    let mut path = vec!["values"];
    for line in DEFAULTS.lines().filter(|line| !line.trim_start().starts_with('#')) {
        let Some((key, default)) = line.split_once(':') else { continue };
        path.truncate(1 + (key.len() - key.trim_start().len()) / 2);
        path.push(key.trim_start());
        if !default.is_empty() {
            facts.add(&path.join("."), [format!("default={}", default.replace(' ', ""))]);
        }
    }
    facts.assert_kept("chart-values.txt");
}
