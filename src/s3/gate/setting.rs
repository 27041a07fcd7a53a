//! Lists the subresources of S3, such as `?acl` and `?tagging`. Most are settings of features that
//! jangada does not have, and a table says how Amazon responds while such a setting is at its
//! default.

use super::names::{Names, contains};

/// The subresources: the parameters that make a request address something other than the object or
/// the listing. The last line has MinIO's extensions.
const SUBRESOURCES: Names = "abac accelerate acl analytics annotation attributes cors delete \
    encryption intelligent-tiering inventory legal-hold lifecycle location logging \
    metadataConfiguration metadataInventoryTable metadataJournalTable metadataTable metrics \
    notification object-lock ownershipControls policy policyStatus publicAccessBlock renameObject \
    replication requestPayment restore retention select session tagging torrent uploadId uploads \
    versioning versions website \
    events lambdaArn replication-check replication-metrics";

/// The subresources that an object has. A read of an object ignores the others.
const OF_OBJECT_READS: Names = "acl annotation attributes lambdaArn legal-hold retention select tagging torrent uploadId uploads";

/// A setting of a bucket. Unless its feature is supported, it keeps its default.
pub(crate) struct Setting {
    pub(crate) subresource: &'static str,
    pub(crate) default: Unset,
}

/// How Amazon responds to a `GET` of a setting that was never configured.
pub(crate) enum Unset {
    /// With 404 and this code. Deleting such a setting succeeds.
    Missing(&'static str),
    /// With a document that has this root and this content, which may also be put.
    Document(&'static str, &'static [Element]),
    /// With an empty list under this root, or with 404 for an `id`.
    List(&'static str),
    /// The feature is supported, and `documents/` has the answer.
    Supported,
}

/// The name and the text of an element in the document of a setting.
pub(crate) type Element = (&'static str, &'static str);

const PAYER: &[Element] = &[("Payer", "BucketOwner")];

const fn setting(subresource: &'static str, default: Unset) -> Setting {
    Setting { subresource, default }
}

static OF_BUCKETS: [Setting; 20] = [
    setting("accelerate", Unset::Document("AccelerateConfiguration", &[])),
    setting("acl", Unset::Supported),
    setting("analytics", Unset::List("ListBucketAnalyticsConfigurationResult")),
    setting("cors", Unset::Supported),
    setting("encryption", Unset::Missing("ServerSideEncryptionConfigurationNotFoundError")),
    setting("intelligent-tiering", Unset::List("ListBucketIntelligentTieringConfigurationsOutput")),
    setting("inventory", Unset::List("ListInventoryConfigurationsResult")),
    setting("lifecycle", Unset::Supported),
    setting("logging", Unset::Document("BucketLoggingStatus", &[])),
    setting("metrics", Unset::List("ListMetricsConfigurationsResult")),
    setting("notification", Unset::Document("NotificationConfiguration", &[])),
    setting("object-lock", Unset::Missing("ObjectLockConfigurationNotFoundError")),
    setting("ownershipControls", Unset::Supported),
    setting("policy", Unset::Supported),
    setting("policyStatus", Unset::Supported),
    setting("publicAccessBlock", Unset::Missing("NoSuchPublicAccessBlockConfiguration")),
    setting("replication", Unset::Missing("ReplicationConfigurationNotFoundError")),
    setting("requestPayment", Unset::Document("RequestPaymentConfiguration", PAYER)),
    setting("tagging", Unset::Supported),
    setting("website", Unset::Missing("NoSuchWebsiteConfiguration")),
];

impl Setting {
    /// The setting of a bucket that a request names.
    pub(crate) fn of(head: &super::Head) -> Option<&'static Self> {
        let first = subresources(head).next()?;
        OF_BUCKETS.iter().find(|setting| setting.subresource == first)
    }
}

/// The parameters that say what a request is about.
pub(super) fn subresources(head: &super::Head) -> impl Iterator<Item = &String> {
    let reads_object = !head.key.is_empty() && matches!(head.method.as_str(), "GET" | "HEAD");
    let names = if reads_object { OF_OBJECT_READS } else { SUBRESOURCES };
    head.query.keys().filter(move |name| contains(names, name))
}

pub(crate) fn is_subresource(parameter: &str) -> bool {
    contains(SUBRESOURCES, parameter)
}
