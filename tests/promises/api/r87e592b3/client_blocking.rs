//! `jangada_client::blocking` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_client::blocking: { Client, Watch }
}

implements! {
    for Watch { Iterator<Item = Result<client::Change, client::Error>> }
}

functions! { Client:
    fn with_timeout(it: &Client, timeout: Duration) -> Client;
    fn put(it: &Client, name: &str, content: &client::Content, precondition: client::Precondition)
        -> Result<client::FileInfo, client::Error>;
    fn put_bytes(it: &Client, name: &str, content: impl Into<Bytes>, attributes: files::Attributes)
        -> Result<client::FileInfo, client::Error>;
    fn append_bytes(it: &Client, name: &str, content: impl Into<Bytes>)
        -> Result<client::Appended, client::Error>;
    fn read_bytes(it: &Client, name: &str) -> Result<Bytes, client::Error>;
    fn stat(it: &Client, name: &str) -> Result<client::FileInfo, client::Error>;
    fn details(it: &Client, name: &str) -> Result<client::FileDetails, client::Error>;
    fn list(it: &Client, prefix: &str) -> Result<Vec<client::FileInfo>, client::Error>;
    fn copy(it: &Client, from: &str, to: &str, precondition: client::Precondition)
        -> Result<client::FileInfo, client::Error>;
    fn set_attributes(it: &Client, name: &str, attributes: &files::Attributes,
        precondition: client::Precondition) -> Result<client::FileInfo, client::Error>;
}

functions! { Watch:
    fn next_within(it: &mut Watch, wait: Duration) -> Result<Option<client::Change>, client::Error>;
}
