//! `jangada::net::tls` of release 0.1.0. Never edit this file to make it compile.

use std::error::Error;
use std::fmt::{Debug, Display};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jangada::net;
use jangada::net::tls::{
    Authority, CertError, CertificateInfo, IdentityFiles, Tls, TlsError, TlsFiles, Validity,
};
use uuid::Uuid;

use super::{Auto, Value};

structs! {
    CertificateInfo {
        subject: String, names: Vec<String>, issuer: String, is_authority: bool, not_before: String,
        not_after: String, days_left: i64,
    };
    IdentityFiles { certificate: PathBuf, key: PathBuf };
    TlsFiles { authority: PathBuf, identity: Option<IdentityFiles> };
    Validity(u32);
}

variants! {
    CertError {
        Exists(String), NoAuthority(TlsError, String), Read(TlsError), Foreign(String),
        Client(String), Host(String), Server, Write { path: String, error: io::Error },
        Make(rcgen::Error),
    }
    TlsError {
        Read { path: String, error: io::Error }, Content { path: String, what: &'static str },
        Unusable { path: String, error: tokio_rustls::rustls::Error },
        Outdated { path: String, from: String, to: String, make: String },
        Name { path: String, name: String, make: String },
    }
}

implements! {
    for Authority { Send + Sync + Unpin }
    for CertError { Debug + Error + From<rcgen::Error> + Send + Sync + Unpin }
    for CertificateInfo { Value + Display }
    for IdentityFiles { Value }
    for Tls { Auto + Debug }
    for TlsError { Debug + Error + Send + Sync + Unpin }
    for TlsFiles { Value }
    for Validity { Value + Copy + Default }
}

functions! { Authority:
    fn create(directory: &Path, cluster: Uuid) -> Result<Authority, CertError>;
    fn open(directory: &Path) -> Result<Authority, CertError>;
    fn cluster(it: &Authority) -> Uuid;
    fn issue(it: &Authority, role: &net::Role, hosts: &[String], validity: Validity)
        -> Result<IdentityFiles, CertError>;
}

functions! { CertificateInfo:
    fn of_file(path: &Path) -> Result<Vec<CertificateInfo>, TlsError>;
}

functions! { Tls:
    fn load(files: TlsFiles, cluster: Uuid, role: net::Role) -> Result<Arc<Tls>, TlsError>;
    fn reload(it: &Tls) -> Result<(), TlsError>;
}

functions! { TlsFiles:
    fn in_directory(directory: &Path, role: &net::Role) -> TlsFiles;
}
