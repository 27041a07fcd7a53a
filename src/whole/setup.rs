//! A [`Setup`] is the configuration of a simulated cluster: its size, how it is bootstrapped, and
//! the settings of its servers. This module draws a random setup, and writes it to the servers'
//! drives.

use std::fmt;
use std::time::Duration;

use jangada_host::hash_token;
use jangada_raft::ServerId;
use jangada_raft::internal::NEWEST_LEVEL;
use uuid::Uuid;

use crate::drive::Drive;
use crate::network::ip_of;
use crate::random::Rng;

/// An archive schedule so short that restore points are written and deleted within a run.
pub(crate) const ARCHIVE_SETTINGS: [(&str, &str); 3] = [
    ("archive-interval", "400ms"),
    ("archive-keep", "all for 2s, 3s for 6s"),
    ("archive-grace", "1s"),
];

/// The location of the archive.
pub(crate) const URL: &str = "file:///archive";

/// The file that holds `KEY` on each server's drive.
pub(crate) const KEY_FILE: &str = "/etc/jangada/archive-key";

/// The encryption key of the archive.
pub(crate) const KEY: &str = "the-same-key-for-every-cluster-of-a-run";

/// The token with all roles.
pub(crate) const TOKEN: &str = "token-of-the-operator";
/// A token that may only read.
pub(crate) const READ_TOKEN: &str = "token-of-a-reader";

// The paths of files on each server's drive.
pub(crate) const SETTINGS: &str = "/etc/jangada/jangada.toml";
pub(crate) const TOKENS: &str = "/etc/jangada/tokens";
pub(crate) const REPLICAS: &str = "/etc/jangada/replicas";
pub(crate) const AUDIT_LOG: &str = "/var/log/jangada/audit";
const S3_SECRET: &str = "/etc/jangada/s3-secret";
const NEW_S3_SECRET: &str = "/etc/jangada/new-s3-secret";

pub(crate) const API_PORT: u16 = 3000;
pub(crate) const S3_PORT: u16 = 3500;
pub(crate) const PEER_PORT: u16 = 4000;

/// A value of the setting `scrub` that is so short that a server finishes checking all its stored
/// data within a run.
pub(crate) const FREQUENT_SCRUB: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) uuid: Uuid,
    /// The initial members.
    pub(crate) founders: Vec<ServerId>,
    /// The feature level with which `jangada init` creates the data directories. With `None`, the
    /// servers bootstrap by themselves from the setting `founders`.
    pub(crate) init_level: Option<u32>,
    /// Whether the members follow the setting `replicas-file`, as they do on Kubernetes.
    pub(crate) has_replicas_file: bool,
    pub(crate) has_archive: bool,
    /// Whether restore points are written only on request, and when a server stops.
    pub(crate) archives_rarely: bool,
    /// Whether the servers have a new `s3-secret`, as after a disaster. The secret of the run's
    /// first cluster is then their `s3-previous-secret`.
    pub(crate) has_rotated_secret: bool,
    /// The lines of the settings that are the same on all servers.
    tuning: Vec<String>,
}

impl Setup {
    pub(crate) fn random(rng: &mut Rng) -> Self {
        let founders = (1..=*rng.pick(&[1, 1, 2, 3, 3, 3, 3, 3, 3, 5])).map(ServerId).collect();
        let uses_init = rng.chance(0.3);
        let init_level =
            if uses_init { Some(1 + rng.below(NEWEST_LEVEL.into()) as u32) } else { None };

        // Pick one value for each setting. A value that is listed twice is twice as likely.
        let choices: [(&str, &[&str]); 9] = [
            ("heartbeat", &["50ms", "100ms"]),
            ("leases", &["false", "false", "true"]),
            ("snapshot-entries", &["16", "100", "131072"]),
            ("snapshot-bytes", &["1MiB", "24MiB"]),
            ("snapshot-keep", &["1", "20", "4096"]),
            ("scrub", &[&format!("{FREQUENT_SCRUB:?}"), "7d"]),
            ("blackbox", &["off", "off", "8MiB"]),
            ("http-workers", &["1", "1", "2"]),
            ("http-silence", &["2s", "15s"]),
        ];
        let tuning = choices.map(|(key, values)| format!("{key} = {:?}", rng.pick(values))).into();

        let has_replicas_file = init_level.is_none() && rng.chance(0.2);
        Self {
            uuid: rng.uuid(),
            founders,
            init_level,
            has_replicas_file,
            has_archive: rng.chance(0.4),
            archives_rarely: false,
            has_rotated_secret: false,
            tuning,
        }
    }

    /// Resets `snapshot-keep` to its default. The servers then keep enough of their logs for a
    /// server that was down to catch up without a snapshot.
    pub(crate) fn keep_long_log(&mut self) {
        self.tuning.retain(|line| !line.starts_with("snapshot-keep"));
    }

    /// Makes the servers send a snapshot to a server that has missed a few entries.
    pub(crate) fn keep_short_log(&mut self) {
        // Despite its name, this call only removes the current value of `snapshot-keep`.
        self.keep_long_log();
        self.tuning.push("snapshot-keep = \"1\"".to_owned());
    }

    /// Resets all snapshot settings to their defaults. With a small store, the servers then take a
    /// snapshot only when they are asked to.
    pub(crate) fn take_few_snapshots(&mut self) {
        self.tuning.retain(|line| !line.starts_with("snapshot-"));
    }

    pub(crate) fn scrub_often(&mut self) {
        self.tuning.retain(|line| !line.starts_with("scrub"));
        self.tuning.push(format!("scrub = \"{FREQUENT_SCRUB:?}\""));
    }

    /// Lists these buckets as public in the setting `buckets`.
    #[cfg(test)]
    pub(crate) fn declare_public<'a>(&mut self, buckets: impl Iterator<Item = &'a str>) {
        let buckets = Vec::from_iter(buckets.map(|name| format!("{name}:public")));
        self.tuning.push(format!("buckets = {buckets:?}"));
    }

    pub(crate) fn scrubs_often(&self) -> bool {
        self.tuning.contains(&format!("scrub = \"{FREQUENT_SCRUB:?}\""))
    }

    /// Writes the settings, tokens and secrets of server `id` to its drive. `data` is the path of
    /// its data directory, and `peers` are the servers whose addresses it knows.
    pub(crate) fn install(&self, drive: &Drive, id: ServerId, data: &str, peers: &[ServerId]) {
        // The `replicas-file` holds the number of servers. IDs start at 1, so that is the highest
        // ID.
        drive.write_text(REPLICAS, &peers.iter().max().unwrap_or(&id).0.to_string());

        let mut settings = self.basic_settings(id, data, peers);

        // Add the optional settings, and the files that they name. Only every third server (1, 4,
        // and so on) keeps an audit log.
        if id.0 % 3 == 1 {
            settings += &format!("audit-log = {AUDIT_LOG:?}\n");
        }
        drive.write_text(AUDIT_LOG, "");
        if self.has_archive {
            let schedule: &[_] = if self.archives_rarely {
                &[("archive-interval", "1h")]
            } else {
                &ARCHIVE_SETTINGS
            };
            let archive_settings = [("archive", URL), ("archive-key", KEY_FILE)]
                .into_iter()
                .chain(schedule.iter().copied());
            settings.extend(archive_settings.map(|(name, value)| format!("{name} = {value:?}\n")));
            drive.write_text(KEY_FILE, KEY);
        }
        if self.has_rotated_secret {
            settings += &format!("s3-previous-secret = {S3_SECRET:?}\n");
            drive.write_text(NEW_S3_SECRET, &blake3::hash(b"after a disaster").to_hex());
        }
        if self.has_replicas_file {
            settings += &format!("replicas-file = {REPLICAS:?}\n");
        }
        if self.init_level.is_none() {
            settings +=
                &format!("founders = {:?}", Vec::from_iter(self.founders.iter().map(|it| it.0)));
        }

        drive.write_text(SETTINGS, &settings);
        drive.write_text(TOKENS, &tokens());
        drive.write_text(S3_SECRET, &blake3::hash(b"the same in every era").to_hex());
    }

    /// Returns the part of the settings file that every server has. The parameters are those of
    /// `install`.
    fn basic_settings(&self, id: ServerId, data: &str, peers: &[ServerId]) -> String {
        let peers: Vec<_> =
            peers.iter().map(|it| format!("{}={}:{PEER_PORT}", it.0, ip_of(it.0))).collect();
        let id = id.0;
        let ip = ip_of(id);
        let uuid = self.uuid;
        let tuning = self.tuning.join("\n");
        let secret = if self.has_rotated_secret { NEW_S3_SECRET } else { S3_SECRET };
        format!(
            r#"
            id = {id}
            data = "{data}"
            cluster = "{uuid}"
            peers = {peers:?}
            insecure = true
            chaos = true
            http = "{ip}:{API_PORT}"
            http-origins = "https://example.org"
            tokens = "{TOKENS}"
            s3 = "{ip}:{S3_PORT}"
            s3-secret = "{secret}"
            s3-domains = "s3.example.org"
            {tuning}
            "#
        )
    }
}

/// Returns the content of a server's token file, which lists `TOKEN` and `READ_TOKEN`.
pub(crate) fn tokens() -> String {
    let [operator, reader] = [TOKEN, READ_TOKEN].map(hash_token);
    format!("operator read,write,admin,chaos {operator}\nreader read {reader}\n")
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "founders: {}, ", self.founders.len())?;
        if let Some(level) = self.init_level {
            write!(f, "made by `init` at level {level}, ")?;
        }
        if self.has_replicas_file {
            f.write_str("with a replicas-file, ")?;
        }
        if self.has_archive {
            f.write_str("with an archive, ")?;
        }
        f.write_str(&self.tuning.join(", "))
    }
}
