//! On Kubernetes, a server derives its ID, its addresses and its peers from the DNS name of its
//! pod. One manifest can therefore serve a whole StatefulSet.

use std::net::Ipv6Addr;
use std::path::Path;

use jangada_raft::ServerId;
use jangada_text::trim;

use super::file::read_text;
use super::layers::Layers;
use super::peers::{PeerAddresses, parse_address};
use super::values::path;
use super::{ConfigError, ConfigErrorExt};
use crate::environment::{Environment, FileSystem};

// Each pod has its own IP address, so all pods use the same ports.
const HTTP_PORT: u16 = 3000;
const PEER_PORT: u16 = 4000;

/// A pod's name in DNS, `SET-ORDINAL.DOMAIN`.
pub(super) struct Pod {
    /// The name of the StatefulSet.
    set: String,
    /// The server ID, which is the pod's ordinal plus one.
    id: ServerId,
    domain: String,
}

impl Pod {
    fn parse(text: &str) -> Result<Self, String> {
        let try_parse = || {
            // Check that the text is valid as the host of an address.
            parse_address(&format!("{}:{PEER_PORT}", trim(text))).ok()?;
            let (name, domain) = trim(text).split_once('.')?;
            let (set, ordinal) = name.rsplit_once('-')?;
            let id = ServerId::from_number(u64::from(ordinal.parse::<u8>().ok()?) + 1)?;
            Some(Self { set: set.to_owned(), id, domain: domain.to_owned() })
        };
        try_parse().ok_or_else(|| {
            format!(
                "expected the name of a StatefulSet's pod with an ordinal below {}, followed by \
                 the domain of its headless service, as in \
                 `store-0.peers.default.svc.cluster.local`",
                ServerId::MAX_NUMBER
            )
        })
    }

    /// Returns the address of the server `id` in the same StatefulSet.
    fn address_of(&self, id: ServerId, port: u16) -> String {
        format!("{}-{}.{}:{port}", self.set, id.0 - 1, self.domain)
    }
}

impl Layers {
    /// Returns the pod and the number of replicas, if `pod` is set.
    pub(super) fn pod(&self) -> Result<Option<(Pod, u64)>, ConfigError> {
        let Some(pod) = self.get("pod", Pod::parse)? else { return Ok(None) };
        let replicas =
            read_replicas(&*Environment::system().files, &self.required("replicas-file", path)?)?;
        if pod.id.0 > replicas {
            // The other servers would not know of this pod, and could bootstrap without asking it.
            return Err(ConfigError(format!(
                "this pod would be server {}, but `replicas-file` says that there are {replicas}: \
                 scale with the chart's value `replicas`, not with `kubectl scale`",
                pod.id.0
            )));
        }
        Ok(Some((pod, replicas)))
    }

    /// Adds the settings that follow from `pod`, if that is valid. Explicit values are kept.
    pub(super) fn add_pod_defaults(&mut self) {
        let Ok(Some((pod, replicas))) = self.pod() else { return };
        let peers = (1..=replicas).map(ServerId).map(|id| (id, pod.address_of(id, PEER_PORT)));
        let wildcard = everywhere();
        for (key, value) in [
            ("id", pod.id.0.to_string()),
            ("listen", format!("{wildcard}:{PEER_PORT}")),
            ("http", format!("{wildcard}:{HTTP_PORT}")),
            ("advertise", pod.address_of(pod.id, PEER_PORT)),
            ("advertise-http", pod.address_of(pod.id, HTTP_PORT)),
            ("peers", PeerAddresses(peers.collect()).to_string()),
        ] {
            if self.0.get(key).is_none_or(|(_, origin)| origin == "default") {
                self.0.insert(key, (value, "from `pod`".to_owned()));
            }
        }

        // An `s3` that is only a port number listens on all addresses.
        if let Some((value, _)) = self.0.get_mut("s3")
            && value.parse::<u16>().is_ok()
        {
            *value = format!("{wildcard}:{value}");
        }
    }
}

/// Returns the wildcard address for listening on all interfaces. `[::]` accepts IPv4 too, but some
/// kernels have no IPv6.
pub(super) fn everywhere() -> &'static str {
    let has_ipv6 = Environment::system().network.is_local((Ipv6Addr::UNSPECIFIED, 0).into());
    if has_ipv6 { "[::]" } else { "0.0.0.0" }
}

/// The maximum size of `replicas-file`.
const MAX_FILE_BYTES: u64 = 1 << 10;

/// Reads the desired number of servers from `replicas-file`. The servers are numbered from 1, so
/// the number must be a valid server ID.
pub(crate) fn read_replicas(files: &dyn FileSystem, file: &Path) -> Result<u64, ConfigError> {
    let number = jangada_text::trim(&read_text(files, file, MAX_FILE_BYTES)?).parse().ok();
    number.and_then(ServerId::from_number).map(|highest_id| highest_id.0).ok_or_else(|| {
        let wanted = format!("expected the number of replicas, from 1 to {}", ServerId::MAX_NUMBER);
        ConfigError::in_file(file, wanted)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::Settings;
    use super::*;

    fn settings(pod: &str, replicas: &str) -> Result<Settings, ConfigError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, replicas).unwrap();
        let file = file.path().to_str().unwrap();
        let flags = [
            ("pod", pod),
            ("replicas-file", file),
            ("data", "d"),
            ("insecure", "true"),
            ("http", "127.0.0.1:80"),
        ];
        let flags = BTreeMap::from(flags.map(|(key, value)| (key, value.to_owned())));
        Ok(Layers::new(&flags, |_| None, None)?.config()?.settings)
    }

    #[test]
    fn number_and_addresses_follow_from_the_name_unless_they_are_given() {
        let settings = settings("my-store-1.peers.a-2", "2\n").unwrap();
        assert_eq!(settings.id, ServerId(2));
        let peers = "1=my-store-0.peers.a-2:4000,2=my-store-1.peers.a-2:4000";
        assert_eq!(settings.peers.to_string(), peers);
        assert_eq!(settings.advertise_http.unwrap(), "my-store-1.peers.a-2:3000");
        assert_eq!(settings.http, "127.0.0.1:80");
    }

    #[test]
    fn what_is_no_pod_of_the_set_is_refused() {
        for (pod, replicas, why) in [
            ("store-0", "3", "its headless service"),
            ("store.peers-0", "3", "its headless service"),
            ("store-6d4cf56db6-x7k2p.peers", "3", "its headless service"),
            ("store-99.peers", "3", "below 99"),
            ("store-3.peers", "3", "not with `kubectl scale`"),
            ("store-0.peers", "0", "the number of replicas"),
            ("store-0.peers", "", "the number of replicas"),
        ] {
            let error = settings(pod, replicas).unwrap_err().to_string();
            assert!(error.contains(why), "{pod}: {error}");
        }
    }
}
