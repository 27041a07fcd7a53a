//! Converts between S3's XML document `LifecycleConfiguration` and the expiry rules of a bucket.
//! Transitions between storage classes are refused. Actions on noncurrent versions are accepted and
//! do nothing, as in any bucket without versioning.
//!
//! The *wording* is the document as the client put it. It is stored with the rules, because some
//! tools compare what they read back with what they put.
//!
//! Each accessor of `Node` removes the elements that it returns, and `finish` fails if any are
//! left. That is how unknown elements are refused.

use jangada_files::ExpiryRule;
use jangada_files::internal::MAX_TAGS;

use super::tagging;
use crate::checksum::md5;
use crate::codes::{S3Result, s3_error};
use crate::response::{Response, WithHeader, document, of_xml};
use crate::text::{hex, number, parse_date, xml_date};
use crate::xml::{Node, Xml};

const ROOT: &str = "LifecycleConfiguration";
const ABORT: &str = "AbortIncompleteMultipartUpload";
const NONCURRENT: &str = "NoncurrentVersionExpiration";
const TRANSITIONS: [&str; 2] = ["Transition", "NoncurrentVersionTransition"];
/// The elements that may have child elements.
const PARENTS: &[&str] = &[
    "Rule",
    "Filter",
    "And",
    "Tag",
    "Expiration",
    ABORT,
    NONCURRENT,
    TRANSITIONS[0],
    TRANSITIONS[1],
];

/// Parses a `LifecycleConfiguration`. Returns its rules, and the document text to store with them.
/// As in Amazon S3, a rule without an ID gets a generated one, which also appears in that text.
pub(super) fn parse(body: &[u8]) -> S3Result<(Vec<ExpiryRule>, String)> {
    let mut root = Node::parse(body, ROOT, PARENTS)?;
    // A generated ID consists of a hash of the document and the number of the rule.
    let hash = hex(&md5(body)[..4]);
    for (ordinal, rule) in (1..).zip(&mut root.children) {
        let id = rule.optional("ID").filter(|id| !id.text.is_empty());
        let id = id.unwrap_or_else(|| Node::leaf("ID", &format!("{hash}-{ordinal}")));
        rule.children.insert(0, id);
    }
    let wording = Xml::document(ROOT, |xml| root.write_children(xml));

    // At least one rule is required.
    let rule_nodes = [root.required("Rule")?].into_iter().chain(root.all("Rule"));
    root.finish()?;
    let rules = rule_nodes.map(parse_rule).collect::<S3Result<Vec<_>>>()?;
    Ok((rules, String::from_utf8_lossy(&wording).into()))
}

fn parse_rule(mut node: Node) -> S3Result<ExpiryRule> {
    // Every transition is refused, but an invalid date is reported first.
    if let Some(mut transition) = TRANSITIONS.iter().find_map(|name| node.optional(name)) {
        if transition.value("Date", parse_date)?.is_some_and(|date| date % (24 * 60 * 60) != 0) {
            return Err(s3_error!(InvalidArgument, "`Date` must be at midnight UTC"));
        }
        return Err(s3_error!(
            NotImplemented,
            "transitions are not supported: there is one storage class"
        ));
    }

    let mut rule = ExpiryRule::default();
    rule.id = node.text_of("ID");
    rule.disabled = match node.text_of("Status").trim() {
        "Enabled" => false,
        "Disabled" => true,
        _ => return Err(s3_error!(MalformedXML, "`Status` must be `Enabled` or `Disabled`")),
    };
    match node.optional("Filter") {
        Some(filter) => parse_filter(filter, &mut rule)?,
        None => rule.prefix = node.text_of("Prefix"),
    }

    // A rule needs at least one action, and may have no unknown elements.
    let mut actions =
        ["Expiration", ABORT, NONCURRENT].map(|name| node.optional(name).unwrap_or_default());
    node.finish()?;
    if actions.iter().all(|action| action.children.is_empty()) {
        return Err(s3_error!(InvalidRequest, "a rule needs an action, such as `Expiration`"));
    }

    let [expiration, abort, noncurrent] = &mut actions;
    rule.days = expiration.value("Days", number)?;
    rule.date = expiration.value("Date", parse_date)?.map(u64::cast_signed);
    rule.upload_days = abort.value("DaysAfterInitiation", number)?;

    // There are no earlier versions and no delete markers, so these values are only validated.
    expiration.value("ExpiredObjectDeleteMarker", |word| {
        word.to_ascii_lowercase().parse::<bool>().ok()
    })?;
    noncurrent.value("NoncurrentDays", number::<u32>)?;
    noncurrent.value("NewerNoncurrentVersions", number::<u32>)?;

    for action in actions {
        action.finish()?;
    }
    Ok(rule)
}

/// Reads the conditions of a filter into `rule`. All must hold, whether they are inside `And` or
/// not.
fn parse_filter(mut filter: Node, rule: &mut ExpiryRule) -> S3Result {
    let and = filter.optional("And").unwrap_or_default();
    filter.children.extend(and.children);
    rule.prefix = filter.text_of("Prefix");
    rule.tags = tagging::take(&mut filter, MAX_TAGS)?;
    rule.larger_than = filter.value("ObjectSizeGreaterThan", number)?;
    rule.smaller_than = filter.value("ObjectSizeLessThan", number)?;
    filter.finish()
}

/// Returns the client's wording if it still describes `rules`, and otherwise a generated document.
pub(super) fn show(rules: &[ExpiryRule], wording: &str) -> Response {
    let response = match parse(wording.as_bytes()) {
        Ok((rules_in_wording, text)) if rules_in_wording == rules => of_xml(text.into()),
        _ => document(ROOT, |xml| {
            for rule in rules {
                xml.element("Rule", |xml| write_rule(xml, rule));
            }
        }),
    };
    // After putting the rules, OpenTofu polls until it reads back this header with Amazon's default
    // value.
    response.with("x-amz-transition-default-minimum-object-size", "all_storage_classes_128K")
}

fn write_rule(xml: &mut Xml, rule: &ExpiryRule) {
    xml.text("ID", &rule.id);
    xml.text("Status", if rule.disabled { "Disabled" } else { "Enabled" });

    let write_conditions = |xml: &mut Xml| {
        xml.text("Prefix", &rule.prefix);
        tagging::write(xml, &rule.tags);
        xml.optional("ObjectSizeGreaterThan", rule.larger_than);
        xml.optional("ObjectSizeLessThan", rule.smaller_than);
    };
    // Several conditions must be wrapped in `And`.
    let has_only_prefix =
        rule.tags.is_empty() && rule.larger_than.is_none() && rule.smaller_than.is_none();
    xml.element("Filter", |xml| {
        if has_only_prefix { write_conditions(xml) } else { xml.element("And", write_conditions) }
    });

    if let Some(days) = rule.upload_days {
        xml.element(ABORT, |xml| xml.text("DaysAfterInitiation", days));
    }
    let date = rule.date.map(|date| xml_date(date.try_into().unwrap_or(0)));
    match (rule.days, date, rule.upload_days) {
        (Some(days), ..) => xml.element("Expiration", |xml| xml.text("Days", days)),
        (_, Some(date), _) => xml.element("Expiration", |xml| xml.text("Date", date)),
        // The rule's only action is to abort incomplete uploads, which was written above.
        (.., Some(_)) => {}
        // A client can put the rule back only if it has an action, so add one that does nothing.
        _ => xml.element("Expiration", |xml| xml.text("ExpiredObjectDeleteMarker", true)),
    }
}
