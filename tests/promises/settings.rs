//! This test pins the settings of a server: their names in the file, their variables, and their
//! defaults.

use std::process::Command;

use crate::facts::Facts;
use crate::process::jangada;

#[test]
fn settings_stay() {
    let mut facts = Facts::default();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("server.toml");
    let defaults = shown(jangada(&["config", "show"]));
    for line in defaults.lines() {
        let name = line.trim_start_matches("# ").split(' ').next().unwrap();
        let default =
            value_of(name, line).map(|value| format!("default={}", value.replace(' ', "")));
        facts.add(name, default);
        let is_set = |command| value_of(name, &shown(command)) == Some("77");

        let variable = format!("JANGADA_{}", name.to_uppercase().replace('-', "_"));
        let mut command = jangada(&["config", "show"]);
        command.env(&variable, "77");
        facts.add(name, is_set(command).then(|| format!("env={variable}")));

        std::fs::write(&file, format!("{name} = 77\n")).unwrap();
        let command = jangada(&["config", "show", "--config", file.to_str().unwrap()]);
        facts.add(name, is_set(command).then(|| "file".to_owned()));
    }
    facts.assert_kept("settings.txt");
}

/// Settings are shown even if they are invalid.
fn shown(mut command: Command) -> String {
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

fn value_of<'a>(name: &str, shown: &'a str) -> Option<&'a str> {
    let rest = shown.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = "))?;
    Some(rest.split_once("  # ")?.0.trim_matches('"'))
}
