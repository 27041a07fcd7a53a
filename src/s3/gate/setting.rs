//! Lists the *subresources* of S3. These are URL parameters, such as `?acl` and `?tagging`, that
//! make a request address a setting or a special operation instead of the object or the bucket's
//! listing.
//!
//! Most subresources are bucket settings for features that jangada does not have. For those,
//! jangada responds as Amazon S3 does for a bucket on which the feature was never configured. The
//! table `OF_BUCKETS` lists these responses.

use super::names::{Names, contains};

/// All known subresources. The last line has MinIO's extensions.
const SUBRESOURCES: Names = "abac accelerate acl analytics annotation attributes cors delete \
    encryption intelligent-tiering inventory legal-hold lifecycle location logging \
    metadataConfiguration metadataInventoryTable metadataJournalTable metadataTable metrics \
    notification object-lock ownershipControls policy policyStatus publicAccessBlock renameObject \
    replication requestPayment restore retention select session tagging torrent uploadId uploads \
    versioning versions website \
    events lambdaArn replication-check replication-metrics";

/// The subresources that a `GET` or `HEAD` of an object recognizes. It ignores all others.
const OF_OBJECT_READS: Names = "acl annotation attributes lambdaArn legal-hold retention select tagging torrent uploadId uploads";

/// A setting of a bucket. Unless its feature is supported, it keeps its default.
pub(crate) struct Setting {
    pub(crate) subresource: &'static str,
    pub(crate) default: Unset,
}

/// How Amazon responds to a `GET` of a setting that was never configured.
pub(crate) enum Unset {
    /// The response is 404 with this error code. Deleting such a setting succeeds.
    Missing(&'static str),
    /// The response is an XML document with this root element and these children. A client may also
    /// `PUT` that same document.
    Document(&'static str, &'static [Element]),
    /// The response is an empty list with this root element, or 404 if the request asks for one
    /// item by its `id`.
    List(&'static str),
    /// jangada supports the feature, so the module `documents` builds the response.
    Supported,
}

/// The name and the text of an element in the document of a setting.
pub(crate) type Element = (&'static str, &'static str);

const PAYER: &[Element] = &[("Payer", "BucketOwner")];

const fn setting(subresource: &'static str, default: Unset) -> Setting {
    Setting { subresource, default }
}

/// The settings of a bucket, each with its response while it is not configured.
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
    /// Returns the bucket setting that the request's subresource names, if any.
    pub(crate) fn of(head: &super::Head) -> Option<&'static Self> {
        let first = subresources(head).next()?;
        OF_BUCKETS.iter().find(|setting| setting.subresource == first)
    }
}

/// Returns the names of the request's parameters that are subresources.
pub(super) fn subresources(head: &super::Head) -> impl Iterator<Item = &String> {
    let reads_object = !head.key.is_empty() && matches!(head.method.as_str(), "GET" | "HEAD");
    let names = if reads_object { OF_OBJECT_READS } else { SUBRESOURCES };
    head.query.keys().filter(move |name| contains(names, name))
}

pub(crate) fn is_subresource(parameter: &str) -> bool {
    contains(SUBRESOURCES, parameter)
}
