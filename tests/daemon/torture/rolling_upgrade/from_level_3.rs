//! A cluster of release cfe76432 or later is upgraded, rolled back and upgraded again, while it is
//! used for all that feature level 3 has: locks, attributes, copies, multipart uploads, and S3.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use jangada::client::{self, Content, Part, Precondition, Upload};
use jangada::files::{Attributes, FeatureLevel};

use super::{NEW, Run};
use crate::levels::endpoints;
use crate::process::{Cluster, ClusterOptions, PATIENCE, output_of, shell, until};
use crate::released::Release;
use crate::signer::{Key, Request, connect};
use crate::torture::clients::{BUCKET, Clients, client_of, endpoint};
use crate::torture::s3::S3;

const PRESENT: &str = env!("CARGO_BIN_EXE_jangada");

/// Stores the folder `$NAME` with the program `$JANGADA`.
const WRITE: &str = r#"
    mkdir "$NAME" && cd "$NAME"
    echo "$NAME" > note && chmod 750 note && touch -d 2026-05-01T12:00:00Z note
    seq 200000 > large
    "$JANGADA" put -p note "$NAME/note" --type text/x-note --meta by=me
    "$JANGADA" put large "$NAME/large" --part-size 1MiB
    "$JANGADA" cp "$NAME/large" "$NAME/copy" && cp large copy
    "$JANGADA" lock "$NAME.lock" -- sh -c '"$JANGADA" put note "$NAME/fenced" --if-lock "$JANGADA_LOCK"'
    cp note fenced
"#;

/// Fetches that folder, and compares it.
const READ: &str = r#"
    "$JANGADA" sync --down "$NAME" "$NAME.fetched"
    diff -r "$NAME" "$NAME.fetched"
    [[ $(stat -c '%a %Y' "$NAME.fetched/note") == '750 1777636800' ]]
    [[ $("$JANGADA" stat "$NAME/note" -o json) == *'"text/x-note"'*'"by":"me"'* ]]
    for command in status limits uploads upgrade 'key list' 'member list'; do "$JANGADA" $command; done
"#;

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn a_cluster_of_cfe76432_is_upgraded_and_rolled_back_without_downtime() {
    upgrade_and_roll_back(&Release::Second.program(), 3);
}

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn a_cluster_of_87e592b3_is_upgraded_and_rolled_back_without_downtime() {
    upgrade_and_roll_back(&Release::Third.program(), 4);
}

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn a_cluster_of_52a9c40a_is_upgraded_and_rolled_back_without_downtime() {
    upgrade_and_roll_back(&Release::Fourth.program(), 5);
}

fn upgrade_and_roll_back(old: &Path, old_level: u64) {
    let flags = &["--snapshot-entries", "200", "--snapshot-keep", "20"];
    let mut cluster =
        Cluster::with_options(ClusterOptions { flags, s3: true, ..Default::default() });
    for id in 1..=3 {
        cluster.install(id, Some(old));
        cluster.make("init", id, &["--voters", "1,2,3"]);
    }
    for id in 1..=3 {
        cluster.serve(id, &[]);
    }
    cluster.leader();
    let clients = Clients::start(&cluster, Some(&S3::prepare(&cluster)), 1);
    let mut run = Run { cluster, clients };
    let holder = run.hold_a_lock(old);
    let mut upload = SlowUpload::begin(&run.cluster);

    // A new follower, with a snapshot of an old leader.
    run.restart_from_snapshot(1, NEW, 2);
    run.cluster.transfer_leadership(2, 2);
    run.use_both_clients("old-leader", old, Servers { old: 2, new: 1 });
    upload.add_part(&run.cluster, 2);
    run.clients.wait_for_all_kinds_over_s3();
    run.clients.next_round();

    // An old follower, with a snapshot of a new leader.
    run.restart(2, NEW);
    run.restart_from_snapshot(3, Some(old), 1);
    run.cluster.transfer_leadership(1, 1);
    run.use_both_clients("new-leader", old, Servers { old: 3, new: 1 });
    upload.add_part(&run.cluster, 1);
    run.clients.next_round();

    // All are new. Then all go back, with the logs and snapshots that the new program wrote.
    run.restart(3, NEW);
    for id in 1..=3 {
        run.restart(id, Some(old));
    }
    upload.add_part(&run.cluster, 3);
    for id in 1..=3 {
        run.restart(id, NEW);
    }
    assert_eq!(run.cluster.metric(1, "jangada_feature_level"), Some(old_level));

    run.raise_to_the_newest_level();
    run.use_old_clients(old, "after");
    run.use_program(old, 2, "raised", &format!("({WRITE}); {READ}"));
    upload.complete(&run.cluster);
    assert!(holder.wait_with_output().unwrap().status.success(), "the lock was held all the time");
    run.finish();
}

/// A server of each version.
#[derive(Clone, Copy)]
struct Servers {
    old: u64,
    new: u64,
}

impl Run {
    /// Starts a holder that renews a lock until its standard input is closed.
    fn hold_a_lock(&self, program: &Path) -> Child {
        let mut command = Command::new(program);
        command.args(["lock", "held", "--ttl=30s", "--endpoints", &endpoints(&self.cluster)]);
        let holder = command.args(["--", "cat"]).stdin(Stdio::piped()).spawn().unwrap();
        until("it holds the lock", || {
            self.cluster.get(1, "/v1/locks/held").filter(|it| it.0 == 200)
        });
        holder
    }

    /// Each client writes at a server of the other version, and the other client reads that.
    fn use_both_clients(&self, name: &str, old: &Path, servers: Servers) {
        let pairs = [(old, servers.new), (Path::new(PRESENT), servers.old)];
        for [(writer, write_at), (reader, read_at)] in [pairs, [pairs[1], pairs[0]]] {
            let name = format!("{name}-{write_at}");
            self.use_program(writer, write_at, &name, WRITE);
            self.use_program(reader, read_at, &name, READ);
            self.repeat_requests(&name, [write_at, read_at]);
        }
        self.use_old_clients(old, name);
    }

    fn use_program(&self, program: &Path, server: u64, name: &str, script: &str) {
        let mut command = shell(script, &self.cluster.path(""));
        command.env("JANGADA", program).env("NAME", name);
        command.env("JANGADA_ENDPOINTS", self.cluster.http(server));
        output_of(command);
    }

    /// Sends requests that can succeed only once, and retries each at the other server.
    fn repeat_requests(&self, name: &str, servers: [u64; 2]) {
        let [first, second] = servers.map(|id| {
            self.shell(&format!(
                "curl -fsS --retry 9 -X PUT -H 'Idempotency-Key: {name}' -d holder \
                 'http://{}/v1/locks/{name}.retried?ttl=1h'",
                self.cluster.http(id)
            ))
        });
        assert_eq!(first, second);

        let key = Key::create(&self.cluster, servers[0], &format!("{name} --write {BUCKET}"));
        let headers = &[("if-none-match", "*"), ("amz-sdk-invocation-id", name)];
        let target = &format!("/{BUCKET}/{name}");
        for id in servers {
            let request = Request { method: "PUT", target, headers, body: b"once" };
            let answer = until("the cluster answers", || {
                let stream = connect(&self.cluster.s3(id), PATIENCE).unwrap();
                key.send(stream, request).ok().filter(|answer| !matches!(answer.status, 503 | 504))
            });
            assert_eq!(answer.status, 200, "S{id}: {answer:?}");
        }
    }

    fn raise_to_the_newest_level(&self) {
        let newest = FeatureLevel::NEWEST.to_string();
        // It is refused until the leader has heard what each member understands.
        until("the level is raised", || {
            let said = self.shell("jangada upgrade --raise 2>&1 || true");
            said.trim_end().ends_with(&format!("is at feature level {newest}")).then_some(())
        });
    }
}

/// An upload in parts that lasts through the whole upgrade.
struct SlowUpload {
    upload: Upload,
    parts: Vec<Part>,
}

impl SlowUpload {
    fn begin(cluster: &Cluster) -> Self {
        let client = client_of(vec![endpoint(cluster, 1)]);
        let upload = client::run(client.begin_upload("slow", None, &Attributes::default()));
        Self { upload: upload.unwrap(), parts: Vec::new() }
    }

    fn add_part(&mut self, cluster: &Cluster, server: u64) {
        let client = client_of(vec![endpoint(cluster, server)]);
        let before = self.parts.len() as u32;
        let content = Content::from_bytes(format!("{before}\n"));
        let sent =
            client.put_part(&self.upload, before + 1, 2 * u64::from(before), &content, |_| {});
        self.parts.push(client::run(sent).unwrap());
    }

    fn complete(self, cluster: &Cluster) {
        let client = client_of(vec![endpoint(cluster, 1)]);
        client::run(client.complete_upload(&self.upload, self.parts, Precondition::Absent))
            .unwrap();
        assert_eq!(cluster.get(1, "/v1/files/slow"), Some((200, "0\n1\n2\n".to_owned())));
    }
}
