//! These tests check the behaviour of the client commands that shells and scripts rely on.

use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Stdio;

use crate::helpers::{all_endpoints, client_command, run_anywhere};
use crate::process::{Cluster, output_of, run as plain, shell};

#[test]
fn a_closed_pipe_is_no_failure() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    run_anywhere(&endpoints, &["put", "-", "a"], &vec![b'x'; 4 << 20]).good();
    let mut child = client_command(&endpoints, &["cat", "a"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut first = [0; 10];
    child.stdout.take().unwrap().read_exact(&mut first).unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!((output.status.code(), output.stderr.len()), (Some(0), 0));
}

/// These are links to the log here, and `get` replaces the files that it writes.
#[test]
fn get_to_dev_stdout_keeps_what_the_output_file_has() {
    let cluster = Cluster::insecure(1);
    let endpoints = all_endpoints(&cluster);
    run_anywhere(&endpoints, &["put", "-", "a"], b"content\n").good();
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    for dest in ["/dev/stdout", "/dev/fd/1"] {
        std::fs::write(&log, "before\n").unwrap();
        let output = std::fs::File::options().append(true).open(&log).unwrap();
        let get = client_command(&endpoints, &["get", "a", dest]).stdout(output).status();
        assert!(get.unwrap().success());
        assert_eq!(std::fs::read_to_string(&log).unwrap(), "before\ncontent\n", "{dest}");
    }
}

#[test]
fn shells_and_manuals_are_told_of_every_command() {
    for shell in ["bash", "zsh", "fish"] {
        let (code, script, _) = plain(&["completions", shell]);
        assert_eq!(code, 0);
        for word in ["put", "backup", "if-revision"] {
            assert!(script.contains(word), "{shell} is not told of {word}");
        }
    }
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("man");
    assert_eq!(plain(&["man", dir.to_str().unwrap()]).0, 0);
    let page = std::fs::read_to_string(dir.join("jangada-put.1")).unwrap();
    assert!(page.contains("endpoints") && page.contains("JANGADA_ENDPOINTS"), "{page}");
    assert!(dir.join("jangada-member-add.1").exists());
}

/// After `jangada put `, with the function that bash calls for it.
#[test]
fn bash_completes_an_empty_word_to_files() {
    let script = r#"
        eval "$(jangada completions bash)"
        function=$(complete -p jangada | sed 's/.* -F \([^ ]*\) .*/\1/')
        COMP_WORDS=(jangada "$@") COMP_CWORD=$#
        $function jangada "${!#}" "${COMP_WORDS[COMP_CWORD - 1]}"
        echo "${COMPREPLY[*]}"
    "#;
    let complete = |words: &[&str]| {
        let mut command = shell(script, Path::new("/"));
        command.arg("bash").args(words);
        output_of(command)
    };
    assert_eq!(complete(&["put", ""]), "\n", "then bash offers files");
    assert_eq!(complete(&["put", "--no-r"]), "--no-replace\n");
    assert!(complete(&[""]).contains(" put "));
}

/// As under `xargs -P`. Each datagram is one write.
#[test]
fn messages_of_parallel_commands_do_not_mix() {
    let (reader, stderr) = UnixDatagram::pair().unwrap();
    reader.set_nonblocking(true).unwrap();
    let put = client_command("", &["put", "no-such-file"]).stderr(OwnedFd::from(stderr)).status();
    assert_eq!(put.unwrap().code(), Some(1));
    let mut line = [0; 256];
    let length = reader.recv(&mut line).unwrap();
    assert!(line[..length].ends_with(b"\n"), "{:?}", str::from_utf8(&line[..length]));
}

/// They would have no effect there.
#[test]
fn options_of_the_prompt_are_refused_before_a_command() {
    let (code, _, error) = plain(&["--servers", "3", "completions", "bash"]);
    assert_eq!((code, error.contains("for the prompt")), (2, true), "{error}");
}

#[test]
fn help_tells_the_exit_codes() {
    for verb in ["put", "get", "cat", "ls", "append", "rm", "mv", "stat", "watch", "backup"] {
        let (code, help, _) = plain(&[verb, "--help"]);
        assert!(code == 0 && help.contains("Exit codes: 0 done"), "{verb}: {help}");
    }
}
