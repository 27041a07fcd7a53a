//! This test pins the operations of the S3 port, with their parameters. `tests/s3` has real
//! clients.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;

use crate::process::{Cluster, ClusterOptions, PATIENCE, request};
use crate::signer::{Key, Request, connect, timestamp};

/// The operation as the metrics name it, method and target, headers, body, and the answer's status.
type Call = (&'static str, &'static str, Headers, &'static str, u16);
type Headers = &'static [(&'static str, &'static str)];

const PRIVATE: Headers = &[("x-amz-acl", "private")];
const FROM_A: Headers = &[("x-amz-copy-source", "/box/a")];
/// The parts of an upload whose first part is `text`, with its MD5.
const PARTS: &str = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber>\
    <ETag>\"1cb251ec0d568de6a929b520c4aed8d1\"</ETag></Part></CompleteMultipartUpload>";
const KEYS: &str = "<Delete><Object><Key>a</Key></Object><Object><Key>c</Key></Object></Delete>";
const SUSPENDED: &str =
    "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
const TAGS: &str = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
const CORS: &str = "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin>\
    <AllowedMethod>PUT</AllowedMethod></CORSRule></CORSConfiguration>";
const PREFLIGHT: Headers =
    &[("origin", "https://example.org"), ("access-control-request-method", "PUT")];
const LIFECYCLE: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status>\
    <Prefix>tmp/</Prefix><Expiration><Days>7</Days></Expiration></Rule></LifecycleConfiguration>";
const OWNERSHIP: &str = "<OwnershipControls><Rule>\
    <ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";
const POLICY: &str = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow",
    "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}]}"#;

/// Calls in the order in which they are sent. `ID` stands for the latest upload.
#[rustfmt::skip]
const CALLS: &[Call] = &[
    ("CreateBucket", "PUT /box", PRIVATE, "", 200),
    ("HeadBucket", "HEAD /box", &[], "", 200),
    ("ListBuckets", "GET /?prefix=b&max-buckets=1&bucket-region=us-east-1", &[], "", 200),
    ("GetBucketLocation", "GET /box?location=", &[], "", 200),
    ("GetBucketVersioning", "GET /box?versioning=", &[], "", 200),
    ("PutBucketAcl", "PUT /box?acl=", PRIVATE, "", 200),
    ("PutObject", "PUT /box/a", &[("if-none-match", "*"), ("x-amz-meta-a", "b")], "text", 200),
    ("PutObject", "PUT /box/a", &[("if-none-match", "*")], "other", 412),
    ("PutObject", "PUT /box/a", &[("x-amz-write-offset-bytes", "4")], "more", 200),
    ("PutObjectAcl", "PUT /box/a?acl=&versionId=null", PRIVATE, "", 200),
    ("GetObject", "GET /box/a?versionId=null&response-content-language=pt", &[], "", 200),
    ("GetObject", "GET /box/a", &[("range", "bytes=1-2")], "", 206),
    ("GetObject", "GET /box/missing", &[], "", 404),
    ("HeadObject", "HEAD /box/a", &[("if-none-match", "*")], "", 304),
    ("GetObjectAttributes", "GET /box/a?attributes=", &[("x-amz-object-attributes", "ETag")], "", 200),
    ("GetObjectTagging", "GET /box/a?tagging=", &[], "", 200),
    ("PutObjectTagging", "PUT /box/a?tagging=", &[], TAGS, 200),
    ("DeleteObjectTagging", "DELETE /box/a?tagging=", &[], "", 204),
    ("GetObjectAcl", "GET /box/a?acl=", &[], "", 200),
    ("GetObjectRetention", "GET /box/a?retention=", &[], "", 400),
    ("GetObjectLegalHold", "GET /box/a?legal-hold=", &[], "", 400),
    ("PutBucketVersioning", "PUT /box?versioning=", &[], SUSPENDED, 200),
    ("GetBucketSetting", "GET /box?publicAccessBlock=", &[], "", 404),
    ("DeleteBucketSetting", "DELETE /box?publicAccessBlock=", &[], "", 204),
    ("GetBucketAcl", "GET /box?acl=", &[], "", 200),
    ("PutBucketSetting", "PUT /box?cors=", &[], CORS, 200),
    ("PutBucketSetting", "PUT /box?lifecycle=", &[], LIFECYCLE, 200),
    ("PutBucketSetting", "PUT /box?ownershipControls=", &[], OWNERSHIP, 200),
    ("PutBucketSetting", "PUT /box?policy=", &[], POLICY, 204),
    ("PutBucketSetting", "PUT /box?tagging=", &[], TAGS, 204),
    ("Preflight", "OPTIONS /box/a", PREFLIGHT, "", 200),
    ("GetBucketSetting", "GET /box?cors=", &[], "", 200),
    ("GetBucketSetting", "GET /box?lifecycle=", &[], "", 200),
    ("GetBucketSetting", "GET /box?ownershipControls=", &[], "", 200),
    ("GetBucketSetting", "GET /box?policy=", &[], "", 200),
    ("GetBucketSetting", "GET /box?tagging=", &[], "", 200),
    ("GetBucketSetting", "GET /box?policyStatus=", &[], "", 200),
    ("DeleteBucketSetting", "DELETE /box?cors=", &[], "", 204),
    ("DeleteBucketSetting", "DELETE /box?lifecycle=", &[], "", 204),
    ("DeleteBucketSetting", "DELETE /box?ownershipControls=", &[], "", 204),
    ("DeleteBucketSetting", "DELETE /box?policy=", &[], "", 204),
    ("DeleteBucketSetting", "DELETE /box?tagging=", &[], "", 204),
    ("CopyObject", "PUT /box/b", FROM_A, "", 200),
    ("RenameObject", "PUT /box/c?renameObject=", &[("x-amz-rename-source", "/box/b")], "", 200),
    ("ListObjects", "GET /box?prefix=a&delimiter=-&encoding-type=url&max-keys=1&marker=0", &[], "", 200),
    ("ListObjectsV2", "GET /box?list-type=2&start-after=0&fetch-owner=true&max-keys=1", &[], "", 200),
    ("ListObjectVersions", "GET /box?versions=&key-marker=0&max-keys=1", &[], "", 200),
    ("CreateMultipartUpload", "POST /box/d?uploads=", &[], "", 200),
    ("UploadPartCopy", "PUT /box/d?uploadId=ID&partNumber=1", FROM_A, "", 200),
    ("ListParts", "GET /box/d?uploadId=ID&max-parts=1&part-number-marker=0", &[], "", 200),
    ("ListMultipartUploads", "GET /box?uploads=&max-uploads=1&key-marker=0", &[], "", 200),
    ("AbortMultipartUpload", "DELETE /box/d?uploadId=ID", &[], "", 204),
    ("CreateMultipartUpload", "POST /box/d?uploads=", &[("x-amz-meta-a", "b")], "", 200),
    ("UploadPart", "PUT /box/d?uploadId=ID&partNumber=1", &[], "text", 200),
    ("CompleteMultipartUpload", "POST /box/d?uploadId=ID", &[], PARTS, 200),
    ("GetObject", "GET /box/d?partNumber=1", &[], "", 206),
    ("DeleteBucket", "DELETE /box", &[], "", 409),
    ("DeleteObject", "DELETE /box/d?versionId=null", &[], "", 204),
    ("DeleteObjects", "POST /box?delete=", &[], KEYS, 200),
    ("DeleteBucket", "DELETE /box", &[], "", 204),
];

#[test]
fn operations_of_s3_stay() {
    let cluster =
        Cluster::with_options(ClusterOptions { servers: 1, s3: true, ..Default::default() });
    let key = Key::create(&cluster, cluster.leader(), "all --admin *");
    let mut upload = String::new();
    for &(operation, line, headers, body, status) in CALLS {
        let (method, target) = line.split_once(' ').unwrap();
        let target = &target.replace("=ID", &format!("={upload}"));
        let request = Request { method, target, headers, body: body.as_bytes() };
        let answer = key.send(connect(&cluster.s3(1), PATIENCE).unwrap(), request).unwrap();
        assert_eq!(answer.status, status, "{operation}, {line}: {answer:?}");
        if operation == "CreateMultipartUpload" {
            answer.element("UploadId").unwrap().clone_into(&mut upload);
        }
    }
    let (_, metrics) = cluster.get(1, "/metrics").unwrap();
    for (operation, ..) in CALLS {
        assert!(metrics.contains(&format!("operation=\"{operation}\"")), "{operation}");
    }
}

#[test]
fn uploads_from_forms_stay() {
    let cluster =
        Cluster::with_options(ClusterOptions { servers: 1, s3: true, ..Default::default() });
    let (key, address) = (Key::create(&cluster, cluster.leader(), "all --admin *"), cluster.s3(1));
    assert_eq!(key.ask(&address, "PUT", "/box", "").status, 200);
    let time = timestamp();
    let scope = format!("{}/us-east-1/s3/aws4_request", &time[..8]);
    let signed = [
        ("bucket", "box"),
        ("key", "a"),
        ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
        ("x-amz-credential", &format!("{}/{scope}", key.id)),
        ("x-amz-date", &time),
    ];
    let conditions = signed.map(|(name, value)| json!({ name: value }));
    let policy = json!({ "expiration": "2200-01-01T00:00:00Z", "conditions": conditions });
    let policy = &*BASE64_STANDARD.encode(policy.to_string());
    let rest =
        [("policy", policy), ("x-amz-signature", &key.sign(&scope, policy)), ("file", "text")];
    let parts = signed.iter().chain(&rest).map(|(name, value)| {
        format!("--end\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    });
    let (kind, form) =
        ("multipart/form-data; boundary=end", String::from_iter(parts) + "--end--\r\n");
    assert_eq!(
        request(&address, "POST", "/box", kind, &form, PATIENCE),
        Some((204, String::new()))
    );
    assert_eq!(key.ask(&address, "GET", "/box/a", "").body, "text");
}
