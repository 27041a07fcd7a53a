//! These tests check what a node does when a query or a command makes its machine panic.

use super::upgrades::{Trio, assert_has, catch_up, failure, patient};
use super::*;

#[derive(Default, Serialize, Deserialize)]
struct Shares<const MIN: u64 = 0>(Vec<u64>);

impl<const MIN: u64> Machine for Shares<MIN> {
    const NAME: &str = "shares";
    type Command = u64;
    type Reply = usize;
    type Query = usize;
    type Answer = u64;

    fn apply(&mut self, among: u64) -> usize {
        self.0.push(100 / among.max(MIN));
        self.0.len()
    }

    fn query(&self, at: usize) -> u64 {
        self.0[at]
    }
}

#[test]
fn a_query_that_panics_is_an_error_and_ends_no_node() {
    let mut trio = Trio::new();
    let nodes = [1, 2, 3].map(|id| trio.start::<Shares>(id));
    assert_eq!(patient(&nodes[0]).propose(4), Ok(1));
    for node in &nodes {
        let Err(Error::Panicked(text)) = patient(node).query(7) else { panic!("no panic") };
        assert_has(&text, &["the index is 7"]);
        assert_eq!(patient(node).query(0), Ok(25));
    }
}

#[test]
fn a_binary_that_fixes_a_panic_applies_the_command() {
    let site = Site::new();
    let node = site.alone::<Shares>().start_blocking().unwrap();
    assert_eq!(patient(&node).propose(0), Err(Error::Unknown));
    assert_has(&failure(&node), &["start a binary that fixes the panic"]);
    let fixed = site.alone::<Shares<1>>().start_blocking().unwrap();
    assert_eq!(patient(&fixed).propose(4), Ok(2));
    assert_eq!(patient(&fixed).query(0), Ok(100));
}

#[test]
fn a_command_that_panics_is_named_and_can_be_left_out_on_all_nodes() {
    let site = Site::new();
    let node = site.alone::<Shares>().start_blocking().unwrap();
    assert_eq!(patient(&node).propose(4), Ok(1));
    assert_eq!(patient(&node).propose(0), Err(Error::Unknown));
    let why = failure(&node);
    let file = site.0.path().join("1/skip");
    assert_has(&why, &["divide by zero", "entry 4, the command 0.", file.to_str().unwrap()]);
    let line = why.split("the line `").nth(1).unwrap().split('`').next().unwrap();

    // A line of another log skips nothing.
    let check = u16::from_str_radix(&line[4..], 16).unwrap();
    fs::write(&file, format!("4.1.{:04x}\n", !check)).unwrap();
    let again =
        site.alone::<Shares>().start_blocking().map_or_else(|it| it.to_string(), |it| failure(&it));
    assert_has(&again, &[line, "has no such line"]);

    fs::write(&file, format!("{line}\n")).unwrap();
    let node = site.alone::<Shares>().start_blocking().unwrap();
    assert_eq!(patient(&node).propose(5), Ok(2));

    // A new member replays the same log, and learns what to leave out.
    let joining = site.builder::<Shares>(2).join([(1, node.address())]).listen(ANY);
    let new = joining.start_blocking().unwrap();
    wait(node.add_member(2, new.address())).unwrap();
    catch_up(&new, &node);

    // Both remember it without the file.
    fs::remove_file(file).unwrap();
    for node in [&new, &node] {
        node.stop_blocking().unwrap();
    }
    let node = site.alone::<Shares>().start_blocking().unwrap();
    let new = site.builder::<Shares>(2).join([(1, node.address())]).listen(ANY);
    let new = new.start_blocking().unwrap();
    assert_eq!([&node, &new].map(|it| patient(it).query(1)), [Ok(20), Ok(20)]);
    catch_up(&new, &node);
}
