//! `jangada_files` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_files: { AccessKey, Answer, Attributes, Command, FeatureLevel, Query, Refusal, Test }
    jangada_files = jangada::files: {
        Attribution, BearerToken, Bucket, BucketChange, BucketSettings, CorsRule, ExpiryRule,
        FolderSize, Tags, Via,
    }
}

constants! {
    AccessKey::ANONYMOUS: &str;
    FeatureLevel::BUCKET_SETTINGS: FeatureLevel;
}

aliases! {
    Tags = BTreeMap<String, String>;
}

fields! {
    Attribution {
        index: u64, time: files::Timestamp, via: Via, name: String, key: Option<String>,
        address: Option<std::net::IpAddr>, act: Option<String>,
    };
    BearerToken {
        name: String, roles: String, hash: String, rate: Option<u32>,
        created: Option<files::Timestamp>, is_revoked: bool,
    };
    Bucket { name: String, files: u64, bytes: u64, settings: BucketSettings };
    BucketChange {
        public_read: Option<Vec<String>>, public_list: Option<Vec<String>>,
        public_acls: Option<bool>, has_public_acl: Option<bool>, cors: Option<Vec<CorsRule>>,
        expiry: Option<Vec<ExpiryRule>>, quota: Option<u64>, tags: Option<BTreeMap<String, String>>,
        s3_wording: BTreeMap<String, String>,
    };
    BucketSettings {
        public_read: Vec<String>, public_list: Vec<String>, public_acls: bool, has_public_acl: bool,
        cors: Vec<CorsRule>, expiry: Vec<ExpiryRule>, quota: u64, tags: BTreeMap<String, String>,
        s3_wording: BTreeMap<String, String>,
    };
    CorsRule {
        id: String, origins: Vec<String>, methods: Vec<String>, headers: Vec<String>,
        expose_headers: Vec<String>, max_age: Option<u32>,
    };
    ExpiryRule {
        id: String, disabled: bool, prefix: String, tags: Tags, larger_than: Option<u64>,
        smaller_than: Option<u64>, days: Option<u32>, date: Option<i64>, upload_days: Option<u32>,
    };
    FolderSize {
        prefix: String, files: u64, bytes: u64, folders: Vec<FolderSize>, next: Option<String>,
    };
}

variants! {
    Answer {
        Unanswered, Bucket(Box<Bucket>), Buckets { buckets: Vec<Bucket>, more: bool },
        FolderSize(FolderSize), Locks { locks: Vec<files::Excerpt>, more: bool },
        AttributedChanges { changes: Vec<files::Change>, attributions: Vec<Attribution>,
            next: u64 },
        Author(Option<Box<Attribution>>), Tokens { tokens: Vec<BearerToken>, checksum: u64 },
    }
    Command {
        ConfigureBucket { name: String, change: Box<BucketChange> },
        SetTags { file: String, tags: Tags }, SetAcl { file: String, is_public: bool },
        CopyObject { file: String, uuid: Uuid, name: String, attributes: Option<Box<Attributes>>,
            tags: Option<Tags>, is_public: bool },
        AddToken { token: Box<BearerToken> },
        RevokeToken { token: Box<BearerToken>, administrators: Vec<String> },
    }
    Query {
        RecallKey(files::IdempotencyKey), RecallSerial { session: u64, serial: u64 },
        LayoutAt { file: String, index: u64 }, Bucket { name: String },
        Buckets { after: Option<String> }, FolderSize { prefix: String, after: Option<String> },
        Locks { after: u64 }, AttributedChanges { after: u64, limit: u64 },
        Author { uuid: Uuid, index: u64 }, Tokens { known: Option<u64> },
    }
    Refusal {
        Declined { code: String, detail: String },
        QuotaExceeded { bucket: String, bytes: u64, used: u64, quota: u64 },
    }
    Test { Version(Uuid, u64) }
    Via { Http, S3, Native, Certificate }
}

implements! {
    for Attribution { Value + Serde }
    for BearerToken { Value + Serde + Default }
    for Bucket { Value + Serde + Default }
    for BucketChange { Value + Serde + Default + From<BucketSettings> }
    for BucketSettings { Value + Serde + Default }
    for CorsRule { Value + Serde + Default }
    for ExpiryRule { Value + Serde + Default }
    for FolderSize { Value + Serde + Default }
    for Via { Value + Serde + Copy }
}

functions! { Attributes:
    fn tags(it: &Attributes) -> Tags;
    fn set_tags(it: &mut Attributes, tags: &Tags) -> Result<(), Refusal>;
    fn has_public_acl(it: &Attributes) -> bool;
    fn set_public_acl(it: &mut Attributes, is_public: bool);
}

functions! { BearerToken:
    fn is_administrator(it: &BearerToken) -> bool;
}

functions! { Bucket:
    fn check_growth(it: &Bucket, bytes: u64) -> Result<(), Refusal>;
}

functions! { BucketSettings:
    fn changed(it: BucketSettings, change: BucketChange) -> Result<BucketSettings, Refusal>;
    fn is_public(it: &BucketSettings) -> bool;
    fn lets_everybody_read(it: &BucketSettings, key: &str) -> bool;
    fn lets_everybody_list(it: &BucketSettings, prefix: &str) -> bool;
}

functions! { CorsRule:
    fn for_origins(origins: Vec<String>) -> CorsRule;
    fn allows(it: &CorsRule, origin: &str, method: &str, headers: &[&str]) -> bool;
}

functions! { ExpiryRule:
    fn expiry_of(it: &ExpiryRule, name: &str, size: u64, modified: Option<files::Timestamp>,
        tags: &Tags) -> Option<files::Timestamp>;
}

functions! { Refusal:
    fn is_final(it: &Refusal) -> bool;
}
