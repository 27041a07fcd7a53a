//! These tests check which state machine may start from which data directory, and what the offline
//! tools do with the machine's name.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::Bytes;
use jangada::actors::StartError;
use jangada::files::{Command, Request, open_session};
use jangada::raft::{Entry, Index, Payload, Term};
use jangada::storage::{DataDir, ExpectedIdentity};

use super::program::{Kind, Program, name_in, remove_name};
use crate::levels::released;
use crate::load::{patient, with_runtime};
use crate::process::{Cluster, ClusterOptions, run};

const BANK: Kind = Kind::Named("bank");

/// Returns a cluster whose S1 has a directory, and does not run.
pub(super) fn founded(voters: &str) -> (Cluster, PathBuf) {
    let cluster = Cluster::with_options(ClusterOptions::default());
    cluster.make("init", 1, &["--voters", voters]);
    let data = cluster.data(1);
    (cluster, data)
}

/// Starts `jangada serve`, which must refuse the directory. Returns its last words.
fn refusal(cluster: &mut Cluster) -> String {
    cluster.spawn(1, &[]);
    assert_eq!(cluster.wait(1).0.code(), Some(3), "{}", cluster.log(1));
    cluster.log(1).lines().last().unwrap().to_owned()
}

/// Returns when each file below a folder was written last.
fn written(folder: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let of_entry = |path: PathBuf| {
        if path.is_dir() {
            written(&path)
        } else {
            [(path.clone(), path.metadata().unwrap().modified().unwrap())].into()
        }
    };
    fs::read_dir(folder).unwrap().flat_map(|entry| of_entry(entry.unwrap().path())).collect()
}

/// Runs `jangada` with `DIR` for the directory. Returns the exit code and all output, as one text.
fn tool(data: &Path, line: &str) -> String {
    let data = data.to_str().unwrap();
    let words: Vec<_> = line.split(' ').map(|word| word.replace("DIR", data)).collect();
    let (code, output, error) = run(&words.iter().map(String::as_str).collect::<Vec<_>>());
    format!("{code} {output}{error}").replace(data, "DIR")
}

/// It would take a snapshot of no files, from which the bank could never start.
#[test]
fn serve_does_not_touch_the_directory_of_another_machine() {
    for (kind, name) in [(BANK, "`bank`"), (Kind::Unnamed, "`unnamed`")] {
        let (mut cluster, data) = founded("1");
        Program::start(&data, kind).unwrap().deposit();
        let before = written(&data);
        let checked = tool(&data, "serve --check --id 1 --data DIR --insecure");
        assert!(checked.starts_with("3 "), "{checked}");
        for why in [refusal(&mut cluster), checked] {
            let facts = [name, "the file store", "start the binary that it belongs to"];
            assert!(facts.iter().all(|fact| why.contains(fact)), "{why}");
        }
        assert_eq!(written(&data), before);
        assert_eq!(Program::start(&data, kind).unwrap().deposits(), 1);
    }
}

#[test]
fn an_old_bank_is_recognised_by_its_data_and_named_only_on_request() {
    let (mut cluster, data) = founded("1");
    for has_snapshot in [false, true] {
        let bank = Program::start(&data, Kind::Unnamed).unwrap();
        bank.deposit();
        if has_snapshot {
            bank.take_snapshot();
        }
        drop(bank);
        remove_name(&data);
        let why = refusal(&mut cluster);
        assert!(why.contains("its data is that of a custom state machine"), "{why}");
        assert!(!data.join("blackbox").exists() && name_in(&data).is_none());
    }
    let why = Program::start(&data, BANK).err().expect("it is refused").to_string();
    let advice = why.split('`').find_map(|part| part.strip_prefix("jangada ")).expect(&why);
    assert_eq!(tool(&data, advice), "0 DIR belongs to the state machine `bank`\n");
    assert_eq!(Program::start(&data, BANK).unwrap().deposits(), 2);
}

#[test]
fn a_directory_without_a_name_is_judged_by_its_commands() {
    let open = open_session();
    let deposit = Bytes::from("deposit 100");
    let command = Command::Delete { file: "a".to_owned() };
    let request = |session| {
        Request { session, serial: 1, acknowledged: 1, command: command.clone() }.encode(&[])
    };
    let junk_and_files = [&deposit, &deposit, &deposit, &open, &request(4)].map(Bytes::clone);
    // What becomes of the file store, an unnamed machine and the bank: `-` leaves no name.
    let cases: [(&[Bytes], _); 5] = [
        (&[], ["files", "unnamed", "bank"]),
        (&junk_and_files, ["files", "refused", "refused"]),
        (&[deposit.clone(), deposit.clone(), open.clone()], ["refused", "unnamed", "refused"]),
        (&[deposit.clone(), deposit.clone(), request(1)], ["refused", "unnamed", "refused"]),
        (&[open.clone(), deposit.clone()], ["-", "-", "refused"]),
    ];
    for (commands, expected) in cases {
        let (_cluster, data) = founded("1,2,3");
        let directory = DataDir::open(&data, ExpectedIdentity::default()).unwrap();
        let entry = |it: &Bytes| Entry { term: Term(1), payload: Payload::Command(it.clone()) };
        if !commands.is_empty() {
            directory.storage().save_vote(Term(1), None);
            directory.storage().append(Index(1), commands.iter().map(entry).collect());
        }
        directory.close().unwrap();
        let found = [Kind::Files, Kind::Unnamed, BANK].map(|kind| {
            remove_name(&data);
            match Program::start(&data, kind).map(drop) {
                Ok(()) => name_in(&data).unwrap_or_else(|| "-".to_owned()),
                Err(StartError::Machine(_)) if name_in(&data).is_none() => "refused".to_owned(),
                Err(error) => panic!("{error}"),
            }
        });
        assert_eq!(found, expected, "{commands:?}");
    }
}

#[test]
fn a_file_store_is_recognised_by_its_snapshot_and_in_a_wrapper() {
    let (_cluster, data) = founded("1");
    Program::start(&data, Kind::Wrapped(false)).unwrap().write("a");
    assert_eq!(name_in(&data), None);
    let wrapped = Program::start(&data, Kind::Wrapped(true)).unwrap();
    wrapped.write("b");
    wrapped.take_snapshot();
    drop(wrapped);
    assert_eq!(name_in(&data).as_deref(), Some("files"));
    for kind in [BANK, Kind::Unnamed, BANK] {
        let why = Program::start(&data, kind).err().expect("it is refused").to_string();
        assert!(why.contains("the file store (`files`), but this binary runs"), "{why}");
        remove_name(&data);
    }
}

#[test]
fn offline_tools_show_the_name_and_keep_it() {
    let (cluster, data) = founded("1");
    let bank = Program::start(&data, BANK).unwrap();
    bank.deposit();
    assert!(tool(&data, "adopt DIR --machine shop").contains("in use by another process"));
    bank.take_snapshot();
    drop(bank);
    let shows = |line: &str, text: &str| {
        let said = tool(&data, line);
        assert!(said.contains(text), "{line}: {said}");
    };
    shows("log verify DIR", "\nmachine     bank\n");
    shows("replay DIR", "0 state machine `bank`\n");
    shows("init --id 1 --data DIR --voters 1 --if-missing", "(state machine `bank`)");
    shows("salvage DIR DIR-new", "DIR-new (state machine `bank`) is now the only member");
    assert_eq!(Program::start(&cluster.path("1-new"), BANK).unwrap().deposits(), 1);

    let pack = fs::read_dir(data.join("log")).unwrap().map(|entry| entry.unwrap().path());
    for path in pack.filter(|it| it.extension().unwrap() == "pack") {
        fs::remove_file(path).unwrap();
    }
    shows("salvage DIR DIR-lost", "A server needs it to restore its state");
    let rejoin = format!("join --id 1 --data DIR --cluster {} --damaged", cluster.uuid);
    shows(&rejoin, "(state machine `bank`); its old log");

    for other in [Kind::Named("shop"), Kind::Unnamed, Kind::Wrapped(false)] {
        assert!(matches!(Program::start(&data, other), Err(StartError::Machine(_))), "{other:?}");
    }
    let invalid = Program::start(&data, Kind::Named("my bank"));
    assert!(matches!(invalid, Err(StartError::MachineName { .. })));
    shows("adopt DIR --machine a/b", "1 to 32 ASCII letters");
    shows("adopt DIR --machine shop", "3 jangada adopt: DIR already belongs to");
    shows("adopt DIR --machine shop --replace bank", "0 DIR belongs to the state machine `shop`");
}

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn the_released_program_refuses_a_bank_and_gets_its_files_back() {
    let (mut cluster, data) = founded("1");
    Program::start(&data, BANK).unwrap().deposit();
    let before = written(&data);
    cluster.install(1, Some(released()));
    assert!(refusal(&mut cluster).contains("has format 1001"));
    assert_eq!(written(&data), before);

    fs::remove_dir_all(&data).unwrap();
    cluster.make("init", 1, &["--voters", "1"]);
    for (count, program) in [Some(released()), None, Some(released())].into_iter().enumerate() {
        cluster.install(1, program);
        cluster.serve(1, &[]);
        with_runtime(async {
            let client = patient(&cluster).await;
            if count > 0 {
                assert_eq!(client.read_bytes("f0").await.unwrap(), "set sail");
            }
            client.load_bytes(&format!("f{count}"), "set sail").await.unwrap();
        });
        cluster.kill(1);
        assert_eq!(name_in(&data).as_deref(), (count > 0).then_some("files"));
    }
}
