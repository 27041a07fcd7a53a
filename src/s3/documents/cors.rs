//! Converts between S3's XML document `CORSConfiguration` and the CORS rules of a bucket.

use jangada_files::CorsRule;

use crate::codes::S3Result;
use crate::response::{Response, document};
use crate::text::number;
use crate::xml::Node;

const ROOT: &str = "CORSConfiguration";
/// The elements that may occur several times in a rule. The first two are required.
const LISTS: [&str; 4] = ["AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader"];

/// Parses a `CORSConfiguration`. Each accessor of `Node` removes the elements that it returns, and
/// `finish` fails if any are left, so unknown elements are refused.
pub(super) fn parse(body: &[u8]) -> S3Result<Vec<CorsRule>> {
    let mut root = Node::parse(body, ROOT, &["CORSRule"])?;
    // At least one rule is required.
    let rules = [root.required("CORSRule")?].into_iter().chain(root.all("CORSRule"));
    root.finish()?;
    rules.map(parse_rule).collect()
}

fn parse_rule(mut node: Node) -> S3Result<CorsRule> {
    // Collect the values of each repeatable element, in the order of `LISTS`.
    let lists: [Vec<_>; 4] =
        LISTS.map(|name| node.all(name).iter().map(|it| it.text.trim().to_owned()).collect());
    let required_lists = &lists[..2];
    if let Some(missing) = required_lists.iter().position(Vec::is_empty) {
        return Err(node.lacks(LISTS[missing]));
    }

    let mut rule = CorsRule::default();
    [rule.origins, rule.methods, rule.headers, rule.expose_headers] = lists;
    rule.id = node.text_of("ID");
    rule.max_age = node.value("MaxAgeSeconds", number)?;
    node.finish()?;
    Ok(rule)
}

/// Returns the `CORSConfiguration` document for these rules.
pub(super) fn show(rules: &[CorsRule]) -> Response {
    document(ROOT, |xml| {
        for CorsRule { id, origins, methods, headers, expose_headers, max_age, .. } in rules {
            xml.element("CORSRule", |xml| {
                xml.optional("ID", Some(id).filter(|id| !id.is_empty()));
                for (name, list) in LISTS.iter().zip([origins, methods, headers, expose_headers]) {
                    for item in list {
                        xml.text(name, item);
                    }
                }
                xml.optional("MaxAgeSeconds", *max_age);
            });
        }
    })
}
