//! In these tests, the only server that is left has lost contents of every kind.

use bytes::Bytes;
use jangada::files::{Attributes, PartLabel};
use jangada_actors::internal::prelude::*;

use super::*;

/// The numbers of the contents of a part, and of a write that is never finished.
const PART: usize = 100;
const STAGED: usize = 101;

#[test]
fn all_corruption_is_named_and_others_can_join() {
    let mut cluster = Cluster::alone(OFTEN);
    load(&cluster, 0..1);
    let upload = with_runtime(async {
        let client = patient(&cluster).await;
        let upload = client.begin_multipart("an upload", Attributes::default()).await.unwrap();
        let part = client.upload_part(0, None, &mut Bytes::from(content(PART))).await.unwrap();
        client.put_part(&upload, PartLabel::new(3, "tag"), part).await.unwrap();
        let stage =
            jangada::files::Command::Stage { upload: client.new_uuid(), offset: 0, onto: None };
        client.change(stage, content(STAGED).as_bytes()).await.unwrap();
        upload
    });
    load(&cluster, 1..MANY);
    until_first_segment_is_retained(&cluster, 1);
    // A copy before the first snapshot would have the content stored a second time.
    with_runtime(async { patient(&cluster).await.copy("f0", "copy", None).await.unwrap() });
    // The header of a later segment records on the disk that the log does not need the first one.
    load(&cluster, MANY..MANY + SEGMENT);
    cluster.signal(1, "TERM");
    assert!(cluster.wait(1).0.success());
    for number in [0, PART, STAGED] {
        let (segment, at) = find(&cluster, 1, "log", number);
        rot(&segment, at + 1000);
    }

    let paths = [cluster.data(1), cluster.path("old"), cluster.data(2)];
    let [data, old, second] = paths.each_ref().map(|path| path.to_str().unwrap());
    fs::rename(data, old).unwrap();
    let uuid = uuid::Uuid::new_v4().to_string();
    let corruption = format!(
        "\ndamaged upload: an upload (part 3)\n  abort it with DELETE /v1/upload/{}/an%20upload\n\
         damaged: copy\ndamaged: f0\n",
        upload.id
    );
    for (command, expected) in
        [(&["log", "verify", old][..], 1), (&["salvage", old, data, "--cluster", &uuid], 0)]
    {
        let (code, output, error) = run(command);
        assert!(code == expected && output.ends_with(&corruption), "{output}{error}");
        assert!(output.contains("\nstaged contents lost: 1\n"), "{output}");
        let advice = "\nif alone    start the server, which corrects flipped bits";
        assert_eq!(output.contains(advice), command[0] == "log", "{output}");
    }

    let clocks = |directory: &Path| fs::read_to_string(directory.join("clocks")).unwrap();
    assert_eq!(clocks(&paths[0]), clocks(&paths[1]));

    cluster.serve(1, &[]);
    let endpoint = format!("http://{}", cluster.http(1));
    let ask = |command: &[&str]| {
        let (code, _, error) = run(&[command, &["--endpoints", &endpoint]].concat());
        assert_eq!(code, 0, "{command:?}: {error}");
    };
    assert_eq!(run(&["join", "--id", "2", "--data", second, "--cluster", &uuid]).0, 0);
    cluster.serve(2, &[]);
    // A leader changes the members only after it has committed an entry, which a read waits for.
    ask(&["ls"]);
    ask(&["member", "add", "2"]);
    until("the new server votes", || {
        (cluster.status(1)?["members"][1]["membership"] == "voter").then_some(())
    });
    assert!(cluster.get(2, "/v1/files/f1").unwrap() == (200, content(1)));
}

/// The log still needs the corrupted segment.
#[test]
fn corrupted_log_costs_only_the_files_in_its_bad_records() {
    let mut cluster = Cluster::alone(&[]);
    load(&cluster, 0..3);
    let index = |name: &str| cluster.status(1).and_then(|status| status[name].as_u64());
    let last = until("the server answers", || index("last_log_index"));
    let (code, _, error) =
        run(&["snapshot", "--endpoints", &format!("http://{}", cluster.http(1))]);
    assert_eq!(code, 0, "{error}");
    until("the snapshot is saved", || index("snapshot_index").filter(|it| *it >= last));
    load(&cluster, 3..5);
    // An orderly stop would take another snapshot.
    cluster.kill(1);
    let [covered, uncovered] = [1, 3].map(|file| find(&cluster, 1, "log", file));
    rot(&covered.0, covered.1 + 1000);
    rot(&uncovered.0, uncovered.1 + 1000);
    cluster.spawn(1, &[]);
    assert_eq!(cluster.wait(1).0.code(), Some(3));
    let log = cluster.log(1);
    assert!(log.contains("unless `jangada log verify` suggests a simpler fix"), "{log}");

    let paths = [cluster.data(1), cluster.path("old"), cluster.path("partial")];
    let [data, old, partial] = paths.each_ref().map(|path| path.to_str().unwrap());
    for (command, expected) in [(["log", "verify", data], 1), (["salvage", data, partial], 0)] {
        let (code, output, error) = run(&command);
        let said = output + &error;
        assert!(code == expected && said.contains("\nlog entries lost: "), "{said}");
        assert!(said.contains("\nuncertain: f4\n") && !said.contains("uncertain: f3"), "{said}");
    }
    // One of the two bytes is right again, and the other can be corrected.
    flip(&uncovered.0, uncovered.1 + 1000);

    fs::rename(data, old).unwrap();
    let (code, output, _) = run(&["log", "verify", old]);
    assert!(code == 1 && output.contains("\nsnapshot    up to "), "{output}");
    assert!(output.contains("\nnext        start the server: "), "{output}");
    assert!(output.ends_with("\ndamaged: f1\n"), "{output}");
    let (code, output, error) = run(&["salvage", old, data]);
    assert!(code == 0 && output.ends_with("\ndamaged: f1\n"), "{output}{error}");
    cluster.serve(1, &[]);
    assert_eq!(cluster.leader(), 1);
    for file in [0, 2, 3] {
        assert!(cluster.get(1, &format!("/v1/files/f{file}")).unwrap() == (200, content(file)));
    }
}

#[test]
fn flipped_bit_in_a_recent_write_costs_nothing_after_a_crash() {
    let mut cluster = Cluster::alone(&[]);
    load(&cluster, 0..2);
    cluster.kill(1);
    let (segment, at) = find(&cluster, 1, "log", 0);
    flip(&segment, at + 1000);

    cluster.serve(1, &[]);
    assert_eq!(cluster.leader(), 1);
    assert!(cluster.get(1, "/v1/files/f0").unwrap() == (200, content(0)));
    let warning = format!("corrected the corrupted byte {} of 00000001.log", at + 1000);
    assert!(cluster.log(1).contains(&warning), "{}", cluster.log(1));
    let (_, findings, _) = run(&["doctor", "--endpoints", &format!("http://{}", cluster.http(1))]);
    assert!(findings.contains("has lost data, which was repaired"), "{findings}");
}
