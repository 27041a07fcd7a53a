//! These tests give nodes another program. A careless change must stop them without losing data,
//! and a proper new version must work.

use std::path::PathBuf;

use super::*;

/// Adds numbers up to `MAX`. Each `MAX` is another program.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Jobs<const MAX: u64>(u64);

impl<const MAX: u64> Machine for Jobs<MAX> {
    const NAME: &str = "jobs";
    type Command = u64;
    type Reply = bool;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, number: u64) -> bool {
        self.0 += if number <= MAX { number } else { 0 };
        number <= MAX
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

/// The directories of three founders, the addresses at which they have run last, and after how many
/// entries they take a snapshot.
pub(super) struct Trio(pub(super) Site, BTreeMap<u64, String>, u64);

impl Trio {
    pub(super) fn new() -> Self {
        Self(Site::new(), (1..=3).map(|id| (id, ANY.to_owned())).collect(), 40)
    }

    pub(super) fn start<M: AnyMachine>(&mut self, id: u64) -> Node<M> {
        self.try_start(id).unwrap()
    }

    /// Stops a node, starts it with another program, and waits until it is ready.
    pub(super) fn replace<O: AnyMachine, M: AnyMachine>(&mut self, old: &Node<O>) -> Node<M> {
        old.stop_blocking().unwrap();
        let new = self.start(old.id().0);
        until(|| unready(&new).is_none());
        new
    }

    fn try_start<M: AnyMachine>(&mut self, id: u64) -> Result<Node<M>, NodeError> {
        self.1.insert(id, ANY.to_owned());
        let builder = self.0.builder(id).members(self.1.clone()).snapshot_after(self.2, 1 << 20);
        builder.start_blocking().inspect(|node| drop(self.1.insert(id, node.address().to_owned())))
    }
}

pub(super) fn patient<M: AnyMachine>(node: &Node<M>) -> BlockingClient<M> {
    node.client().with_timeout(TIMEOUT).blocking()
}

/// Returns the body of `/readyz`, unless the node is ready.
pub(super) fn unready<M: AnyMachine>(node: &Node<M>) -> Option<String> {
    Some(admin_page(node, "/readyz")).filter(|answer| !answer.contains(" 200 "))
}

/// Returns the whole response to a request for a path of the admin port.
pub(super) fn admin_page<M: AnyMachine>(node: &Node<M>, path: &str) -> String {
    use std::io::{Read, Write};
    let mut socket = TcpStream::connect(node.admin_address()).unwrap();
    write!(socket, "GET {path} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n").unwrap();

    let mut answer = String::new();
    socket.read_to_string(&mut answer).unwrap();
    answer
}

pub(super) fn until(mut holds: impl FnMut() -> bool + Send) {
    std::thread::scope(|scope| {
        let checking = scope.spawn(|| {
            let began = tokio::time::Instant::now();
            while !holds() {
                assert!(began.elapsed() < TIMEOUT, "it takes too long");
                std::thread::yield_now();
            }
        });
        checking.join().unwrap();
    });
}

/// Waits until a node serves, and has applied all that the other has.
pub(super) fn catch_up<M: AnyMachine, O: AnyMachine>(node: &Node<M>, other: &Node<O>) {
    let applied = wait(other.status()).unwrap().last_applied;
    until(|| unready(node).is_none() && wait(node.status()).unwrap().last_applied >= applied);
}

pub(super) fn failure<M: AnyMachine>(node: &Node<M>) -> String {
    wait(node.failed()).to_string()
}

pub(super) fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
}

pub(super) fn journal(site: &Site, id: u64) -> PathBuf {
    site.0.path().join(format!("{id}/applied/hashes-1"))
}

#[test]
fn a_changed_rule_stops_a_sole_node_and_loses_nothing() {
    let site = Site::new();
    let old = site.alone::<Jobs<1000>>().start_blocking().unwrap();
    assert_eq!([2, 99, 3].map(|it| patient(&old).propose(it)), [Ok(true), Ok(true), Ok(true)]);
    // As a node that is killed leaves it.
    let left = fs::read(journal(&site, 1)).unwrap();
    old.stop_blocking().unwrap();
    fs::write(journal(&site, 1), left).unwrap();

    for _ in 0..2 {
        let new = site.alone::<Jobs<5>>().setting("snapshot-entries", 1).start_blocking().unwrap();
        assert!(patient(&new).query_with((), Consistency::Stale).is_err());
        assert_has(
            &failure(&new),
            &["change the past of `jobs` by replaying the log: after entry 4 (99)", "`VERSION`"],
        );
    }
    let harmless = site.alone::<Jobs<100>>().start_blocking().unwrap();
    assert_eq!(patient(&harmless).query(()), Ok(104));
    harmless.stop_blocking().unwrap();

    fs::remove_dir_all(journal(&site, 1).parent().unwrap()).unwrap();
    assert_eq!(patient(&site.alone::<Jobs<5>>().start_blocking().unwrap()).query(()), Ok(5));
}

/// Its replies show nothing, and its state is hashed for the other servers only every 1,250
/// commands.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Quiet<const FACTOR: u32>(Vec<u32>);
impl<const FACTOR: u32> Machine for Quiet<FACTOR> {
    const NAME: &str = "quiet";
    type Command = u32;
    type Reply = ();
    type Query = ();
    type Answer = ();
    fn apply(&mut self, number: u32) {
        self.0.resize(10_000, 0);
        self.0[0] += number * FACTOR;
    }
    fn query(&self, (): ()) {}
}

#[test]
fn a_change_that_no_reply_shows_stops_an_upgraded_follower_without_further_commands() {
    let mut trio = Trio::new();
    let [one, _two, three] = [1, 2, 3].map(|id| trio.start::<Quiet<1>>(id));
    patient(&one).propose(0).unwrap();
    catch_up(&three, &one);
    wait(one.transfer_leadership(1)).unwrap();
    three.stop_blocking().unwrap();
    let three = trio.start::<Quiet<2>>(3);
    catch_up(&three, &one);
    patient(&one).propose(7).unwrap();
    assert_has(&failure(&three), &["differ from those of S1, which runs the previous binary"]);
}

#[test]
fn a_change_that_no_reply_shows_is_found_in_a_large_state() {
    let site = Site::new();
    let old = site.alone::<Quiet<1>>().start_blocking().unwrap();
    // The running hash covers the state as of the first command.
    for number in [0, 7, 0] {
        patient(&old).propose(number).unwrap();
    }
    old.stop_blocking().unwrap();
    let new = site.alone::<Quiet<2>>().start_blocking().unwrap();
    assert_has(&failure(&new), &["change the past of `quiet`"]);
}

#[test]
fn a_node_that_has_missed_the_command_is_refuted_by_the_others() {
    let mut trio = Trio::new();
    let [one, two, three] = [1, 2, 3].map(|id| trio.start::<Jobs<1000>>(id));
    assert_eq!(patient(&one).propose(1), Ok(true));
    catch_up(&three, &one);
    three.stop_blocking().unwrap();
    assert_eq!(patient(&two).propose(99), Ok(true));
    assert_has(&failure(&trio.start::<Jobs<5>>(3)), &["change the past", "that S"]);
    let three = trio.start::<Jobs<1000>>(3);
    catch_up(&three, &one);
    assert_eq!(patient(&three).query(()), Ok(100));
}

#[test]
fn a_majority_waits_for_the_only_node_that_knows_what_was_acknowledged() {
    let mut trio = Trio::new();
    let old = [1, 2, 3].map(|id| trio.start::<Jobs<1000>>(id));
    assert_eq!(patient(&old[0]).propose(1), Ok(true));
    assert_eq!(patient(&old[0]).query(()), Ok(1));
    for node in &old {
        for other in &old {
            catch_up(node, other);
        }
    }
    let before = [2, 3].map(|id| (id, fs::read(journal(&trio.0, id)).unwrap()));
    assert_eq!(patient(&old[0]).propose(99), Ok(true));
    for node in &old {
        for other in &old {
            catch_up(node, other);
        }
    }
    for node in &old {
        node.stop_blocking().unwrap();
    }
    // As if all were killed when only S1 had applied the command.
    for (id, bytes) in &before {
        fs::write(journal(&trio.0, *id), bytes).unwrap();
    }

    trio.2 = 1;
    let new = [2, 3].map(|id| trio.start::<Jobs<5>>(id));
    for node in &new {
        until(|| unready(node).expect("it is ready").contains("waits to hear from S1 what was"));
        let hasty = node.client().with_timeout(Duration::from_millis(200)).blocking();
        assert!(matches!(hasty.query_with((), Consistency::Stale), Err(Error::NotDone(_))));
        assert!(matches!(hasty.propose(1), Err(Error::NotDone(_))));
        assert_eq!(wait(node.status()).unwrap().snapshot_index, 0, "the log is kept to go back");
    }
    let _one = trio.start::<Jobs<1000>>(1);
    // The first that stops may take the majority with it.
    let failed = wait(async {
        tokio::select! { it = new[0].failed() => it, it = new[1].failed() => it }
    });
    assert_has(&failed.to_string(), &["(99)", "that S1 had acknowledged"]);
}

/// Returns a node that leads with the old program, and two with a rule that no command has met yet.
fn mid_rollout(trio: &mut Trio) -> (Node<Jobs<1000>>, [Node<Jobs<5>>; 2]) {
    let [one, two, three] = [1, 2, 3].map(|id| trio.start::<Jobs<1000>>(id));
    assert_eq!(patient(&one).propose(1), Ok(true));
    for node in [&two, &three] {
        catch_up(node, &one);
    }
    wait(one.transfer_leadership(1)).unwrap();
    let new = [two, three].map(|old| {
        old.stop_blocking().unwrap();
        let new = trio.start::<Jobs<5>>(old.id().0);
        catch_up(&new, &one);
        new
    });
    assert_eq!(patient(&one).propose(2), Ok(true));
    (one, new)
}

#[test]
fn a_leader_acknowledges_nothing_that_a_majority_of_new_programs_would_undo() {
    let mut trio = Trio::new();
    let (one, new) = mid_rollout(&mut trio);
    assert_eq!(
        one.client().with_timeout(Duration::from_secs(2)).blocking().propose(99),
        Err(Error::Unknown)
    );
    for node in &new {
        assert_has(&failure(node), &["has changed a rule without a version"]);
    }
    let hashes = fs::read(journal(&trio.0, 2)).unwrap();
    assert!(hashes.iter().any(|byte| *byte != 0), "those of the old program are kept");
    // A supervisor starts them again, while the only node that is right is away.
    one.stop_blocking().unwrap();
    let again = [2, 3].map(|id| trio.start::<Jobs<5>>(id));
    until(|| unready(&again[0]).expect("it is ready").contains("waits to hear from S1"));
    for node in &again {
        node.stop_blocking().unwrap();
    }
    let back = [1, 2, 3].map(|id| trio.start::<Jobs<1000>>(id));
    assert_eq!(patient(&back[1]).query(()), Ok(102));
}

#[test]
fn a_node_that_has_gone_back_does_not_yield_to_the_program_that_it_has_left() {
    let mut trio = Trio::new();
    let (one, new) = mid_rollout(&mut trio);
    one.stop_blocking().unwrap();
    let one = trio.start::<Jobs<5>>(1);
    catch_up(&one, &new[0]);
    one.stop_blocking().unwrap();
    let one = trio.start::<Jobs<1000>>(1);
    catch_up(&one, &new[0]);
    let program = fs::read_to_string(journal(&trio.0, 1).with_file_name("program-1.json")).unwrap();
    assert_has(&program, &[r#""predecessor":null"#]);
}

#[test]
fn a_new_leader_that_no_majority_confirms_stops_without_a_reply() {
    let mut trio = Trio::new();
    let (one, [two, three]) = mid_rollout(&mut trio);
    wait(one.transfer_leadership(2)).unwrap();
    three.stop_blocking().unwrap();
    assert!(patient(&two).propose(99).is_err());
    assert_has(&failure(&two), &["differ from those of S1, which runs the previous binary"]);
    let _back = trio.start::<Jobs<1000>>(2);
    assert_eq!(patient(&one).query(()), Ok(102));
}

#[test]
fn a_new_leader_with_a_majority_stops_if_the_last_old_node_differs() {
    let mut trio = Trio::new();
    let (one, [two, three]) = mid_rollout(&mut trio);
    wait(one.transfer_leadership(2)).unwrap();
    assert!(patient(&two).propose(99).is_err());
    for node in [&two, &three] {
        assert_has(&failure(node), &["has changed a rule without a version"]);
    }
    let _back = trio.start::<Jobs<1000>>(2);
    assert_eq!(patient(&one).query(()), Ok(102));
}

#[test]
fn a_new_leader_with_a_majority_stops_for_a_change_that_no_reply_shows() {
    let mut trio = Trio::new();
    let [one, two, three] = [1, 2, 3].map(|id| trio.start::<Quiet<1>>(id));
    patient(&one).propose(0).unwrap();
    wait(one.transfer_leadership(1)).unwrap();
    let [two, _three] = [two, three].map(|old| {
        catch_up(&old, &one);
        old.stop_blocking().unwrap();
        let new = trio.start::<Quiet<2>>(old.id().0);
        catch_up(&new, &one);
        new
    });
    wait(one.transfer_leadership(2)).unwrap();
    let _ = patient(&two).propose(7);
    assert_has(&failure(&two), &["differ from those of S1, which runs the previous binary"]);
}

#[test]
fn what_was_acknowledged_while_the_last_old_node_was_away_stays() {
    let mut trio = Trio::new();
    let (one, [two, three]) = mid_rollout(&mut trio);
    wait(one.transfer_leadership(2)).unwrap();
    one.stop_blocking().unwrap();
    assert_eq!(patient(&two).propose(99), Ok(false));
    three.stop_blocking().unwrap();
    let one = trio.start::<Jobs<1000>>(1);
    catch_up(&one, &two);
    // One against one, neither gives way.
    assert!(two.client().with_timeout(Duration::from_secs(1)).blocking().propose(0).is_err());
    let _three = trio.start::<Jobs<5>>(3);
    assert_has(&failure(&one), &["its state differs"]);
    assert_eq!(patient(&two).query(()), Ok(3));
}

/// Adds numbers like [`Jobs`], and has another field.
#[derive(Default, Serialize, Deserialize)]
struct Careless<const VERSION: u32, T>(u64, T);

impl<const V: u32, T> Machine for Careless<V, T>
where
    T: Default + Serialize + serde::de::DeserializeOwned + 'static,
{
    const NAME: &str = "jobs";
    const VERSION: u32 = V;
    type Command = u64;
    type Reply = bool;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, number: u64) -> bool {
        self.0 += number;
        true
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

#[test]
fn a_field_of_a_version_that_the_machine_lacks_is_refused() {
    let site = Site::new();
    let refused = site.alone::<Careless<1, Since<2, u8>>>().start_blocking().unwrap_err();
    assert_has(&refused.to_string(), &["names a version above the state machine's `VERSION`"]);
    let node = site.alone::<Careless<2, Since<2, u8>>>().start_blocking().unwrap();
    assert_eq!(patient(&node).propose(1), Ok(true));
}

#[test]
fn a_program_that_cannot_read_an_old_directory_does_not_lock_out_the_one_that_can() {
    let site = Site::new();
    let old = site.alone::<Jobs<1000>>().start_blocking().unwrap();
    assert_eq!(patient(&old).propose(9), Ok(true));
    wait(old.snapshot()).unwrap();
    old.stop_blocking().unwrap();
    // As release 0.1.0 (2026-12-26) leaves it.
    fs::remove_dir_all(journal(&site, 1).parent().unwrap()).unwrap();
    assert_has(
        &failure(&site.alone::<Careless<1, u8>>().start_blocking().unwrap()),
        &["cannot read the state"],
    );
    assert_eq!(patient(&site.alone::<Jobs<1000>>().start_blocking().unwrap()).query(()), Ok(9));
}

#[test]
fn a_command_that_was_acknowledged_is_not_offered_for_skipping() {
    #[derive(Default, Serialize, Deserialize)]
    struct Panicky(u64);
    impl Machine for Panicky {
        const NAME: &str = "jobs";
        type Command = u64;
        type Reply = bool;
        type Query = ();
        type Answer = u64;
        fn apply(&mut self, _: u64) -> bool {
            panic!("there are too many")
        }
        fn query(&self, (): ()) -> u64 {
            self.0
        }
    }
    let site = Site::new();
    let old = site.alone::<Jobs<1000>>().start_blocking().unwrap();
    assert_eq!(patient(&old).propose(99), Ok(true));
    old.stop_blocking().unwrap();
    let why = failure(&site.alone::<Panicky>().start_blocking().unwrap());
    assert!(why.contains("may have acknowledged it") && !why.contains("skip"), "{why}");
    assert_eq!(patient(&site.alone::<Jobs<1000>>().start_blocking().unwrap()).query(()), Ok(99));
}

/// Directories outlive the program, so `JANGADA_BLESS=1` creates these files, but never changes
/// them.
#[test]
fn format_1_of_the_folder_applied_is_as_in_its_golden_files() {
    let site = Site::new();
    let node = site.alone::<First>().start_blocking().unwrap();
    assert_eq!(patient(&node).propose(FirstCommand::Add(7)), Ok(7));
    node.stop_blocking().unwrap();
    let program = journal(&site, 1).with_file_name("program-1.json");
    let mut described: serde_json::Value =
        serde_json::from_slice(&fs::read(&program).unwrap()).unwrap();
    described["fingerprint"] = "another".into();
    let hashes = fs::read(journal(&site, 1)).unwrap();
    for (path, bytes) in
        [(program, described.to_string().as_bytes()), (journal(&site, 1), &hashes[..128])]
    {
        let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/machine");
        let golden = folder.join(path.file_name().unwrap());
        if std::env::var_os("JANGADA_BLESS").is_some() && !golden.exists() {
            fs::write(&golden, bytes).unwrap();
        }
        assert!(fs::read(&golden).unwrap() == bytes, "{}", bytes.escape_ascii());
        fs::copy(golden, path).unwrap();
    }
    assert_eq!(
        patient(&site.alone::<Second>().start_blocking().unwrap()).query(()).unwrap(),
        "7 1"
    );
}

macro_rules! counts {
    ($name:ident { $($field:ident),* }) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $name { $($field: u64),* }
        impl Machine for $name {
            const NAME: &str = "counts";
            type Command = u64;
            type Reply = ();
            type Query = ();
            type Answer = u64;
            fn apply(&mut self, open: u64) { self.open += open }
            fn query(&self, (): ()) -> u64 { self.open }
        }
    };
}

#[test]
fn swapped_fields_are_refused_by_name_on_an_old_node_and_on_a_new_one() {
    counts!(Old { open, done });
    counts!(New { done, open });
    let site = Site::new();
    let old = site.alone::<Old>().start_blocking().unwrap();
    patient(&old).propose(99).unwrap();
    let swapped = "`New` has the field `done` where `open` was";

    let joining = site.builder::<New>(2).join([(1, old.address())]).listen(ANY);
    let new = joining.start_blocking().unwrap();
    let adding = wait(async {
        tokio::select! {
            failed = new.failed() => failed,
            () = async {
                let _ = old.add_member(2, new.address()).await;
                std::future::pending::<()>().await;
            } => unreachable!(),
        }
    });
    assert_has(&adding.to_string(), &["that S1 has", swapped]);

    old.stop_blocking().unwrap();
    let Err(NodeError::Start(why)) = site.alone::<New>().start_blocking() else {
        panic!("it starts")
    };
    assert_has(&why, &[swapped, "put the fields back"]);
    let old = site.alone::<Old>().start_blocking().unwrap();
    // The second node may have become a voter before it stopped.
    let joining = site.builder::<Old>(2).join([(1, old.address())]).listen(ANY);
    let second = joining.start_blocking().unwrap();
    assert_eq!(patient(&old).query(()), Ok(99));
    wait(old.add_member(2, second.address())).unwrap();
    catch_up(&second, &old);
}

#[derive(Default, Serialize, Deserialize)]
struct First {
    sum: u64,
    names: String,
}

#[derive(Serialize, Deserialize)]
enum FirstCommand {
    Add(u64),
}

impl Machine for First {
    const NAME: &str = "sum";
    type Command = FirstCommand;
    type Reply = u64;
    type Query = ();
    type Answer = String;

    fn apply(&mut self, FirstCommand::Add(number): FirstCommand) -> u64 {
        self.sum += number;
        self.names.push('x');
        self.sum
    }

    fn query(&self, (): ()) -> String {
        format!("{} {}", self.sum, self.names.len())
    }
}

/// Adds at most 5 at a time, counts in a number, and can be reset.
#[derive(Default, Serialize, Deserialize)]
struct Second {
    count: Since<2, usize>,
    sum: u64,
    names: Before<2, String>,
}

#[derive(Serialize, Deserialize)]
enum SecondCommand {
    Add(u64),
    Reset,
}

impl Machine for Second {
    const NAME: &str = "sum";
    const VERSION: u32 = 2;
    type Command = SecondCommand;
    type Reply = u64;
    type Query = ();
    type Answer = String;

    fn apply_with(&mut self, command: SecondCommand, context: &mut Context<Self>) -> u64 {
        match command {
            SecondCommand::Add(number) if context.version() == 1 => {
                self.sum += number;
                self.names.push('x');
            }
            SecondCommand::Add(number) => {
                self.sum += number.min(5);
                *self.count += 1;
            }
            SecondCommand::Reset => self.sum = 0,
        }
        self.sum
    }

    fn migrate(&mut self, _: &mut Context<Self>) {
        *self.count = self.names.len();
    }

    fn query(&self, (): ()) -> String {
        format!("{} {}", self.sum, *self.count + self.names.len())
    }
}

#[test]
fn a_cluster_takes_a_new_version_node_by_node_and_can_go_back_until_the_raise() {
    let mut trio = Trio::new();
    let [one, two, three] = [1, 2, 3].map(|id| trio.start::<First>(id));
    assert_eq!(patient(&one).propose(FirstCommand::Add(99)), Ok(99));
    for node in [&two, &three] {
        catch_up(node, &one);
    }
    let [one, two] = [one, two].map(|old| {
        old.stop_blocking().unwrap();
        let new = trio.start::<Second>(old.id().0);
        catch_up(&new, &three);
        new
    });
    wait(one.transfer_leadership(1)).unwrap();
    // Enough for a snapshot, which the earlier program must read.
    for round in 1..=50 {
        assert_eq!(patient(&one).propose(SecondCommand::Add(10)), Ok(99 + 10 * round));
    }
    assert_eq!(patient(&two).propose(SecondCommand::Reset), Err(Error::NotUnderstood));
    assert_has(
        &wait(two.raise_version()).unwrap_err().to_string(),
        &["stays at version 1", "S3 runs version 1"],
    );
    until(|| wait(one.status()).unwrap().snapshot_index > 0);

    one.stop_blocking().unwrap();
    let back = trio.start::<First>(1);
    wait(back.transfer_leadership(1)).unwrap();
    assert_eq!(patient(&back).query(()).unwrap(), "599 51");
    let [one, three] = [back, three].map(|old| {
        old.stop_blocking().unwrap();
        let new = trio.start::<Second>(old.id().0);
        catch_up(&new, &two);
        new
    });

    wait(three.raise_version()).unwrap();
    assert_eq!(patient(&one).propose(SecondCommand::Add(10)), Ok(604));
    assert_eq!(patient(&two).query(()).unwrap(), "604 52");
    assert_eq!(patient(&two).propose(SecondCommand::Reset), Ok(0));
    let versions = wait(two.versions()).unwrap();
    assert_eq!(
        (versions.in_force, versions.members.into_values().collect()),
        (2, vec![Some(2); 3])
    );
    for node in [&one, &two] {
        catch_up(&three, node);
    }
    three.stop_blocking().unwrap();
    let refused = trio.try_start::<First>(3).unwrap_err().to_string();
    assert_has(&refused, &["version 2 of `sum` is active, but this binary has version 1"]);
    catch_up(&trio.start::<Second>(3), &two);
}

#[test]
fn a_new_command_without_a_new_version_is_refused_while_an_old_node_runs() {
    #[derive(Default, Serialize, Deserialize)]
    struct Hasty(First);
    impl Machine for Hasty {
        const NAME: &str = "sum";
        type Command = SecondCommand;
        type Reply = u64;
        type Query = ();
        type Answer = String;
        fn apply(&mut self, command: SecondCommand) -> u64 {
            self.0.apply(FirstCommand::Add(if let SecondCommand::Add(it) = command {
                it
            } else {
                0
            }))
        }
        fn query(&self, (): ()) -> String {
            self.0.query(())
        }
    }
    let mut trio = Trio::new();
    let [one, two, _three] = [1, 2, 3].map(|id| trio.start::<First>(id));
    assert_eq!(patient(&one).propose(FirstCommand::Add(1)), Ok(1));
    catch_up(&one, &two);
    one.stop_blocking().unwrap();
    // The second time, its directory names the new program.
    for sum in [2, 3] {
        let one = trio.start::<Hasty>(1);
        catch_up(&one, &two);
        wait(one.transfer_leadership(1)).unwrap();
        assert_eq!(patient(&one).propose(SecondCommand::Add(1)), Ok(sum));
        assert_eq!(patient(&one).propose(SecondCommand::Reset), Err(Error::NotUnderstood));
        one.stop_blocking().unwrap();
    }
}

#[test]
fn a_new_cluster_begins_at_the_version_of_its_program_and_an_unused_one_does_not() {
    let new = Site::new();
    let node = new.alone::<Second>().start_blocking().unwrap();
    assert_eq!(patient(&node).propose(SecondCommand::Add(10)), Ok(5));

    let unused = Site::new();
    let old = unused.alone::<First>().start_blocking().unwrap();
    assert_eq!(patient(&old).query(()).unwrap(), "0 0");
    old.stop_blocking().unwrap();
    let node = unused.alone::<Second>().start_blocking().unwrap();
    assert_eq!(patient(&node).propose(SecondCommand::Add(10)), Ok(10));
}

#[test]
fn a_cluster_that_is_upgraded_before_its_first_command_has_the_time_and_its_first_version() {
    #[derive(Default, Serialize, Deserialize)]
    struct Clock<const VERSION: u32>;
    impl<const V: u32> Machine for Clock<V> {
        const NAME: &str = "clock";
        const VERSION: u32 = V;
        const USES_TIME: bool = true;
        type Command = ();
        type Reply = (u32, bool);
        type Query = ();
        type Answer = ();
        fn apply_with(&mut self, (): (), context: &mut Context<Self>) -> (u32, bool) {
            (context.version(), context.time() > Duration::ZERO)
        }
        fn query(&self, (): ()) {}
    }
    let site = Site::new();
    let old = site.alone::<Clock<2>>().start_blocking().unwrap();
    patient(&old).query(()).unwrap();
    old.stop_blocking().unwrap();
    assert_eq!(
        patient(&site.alone::<Clock<3>>().start_blocking().unwrap()).propose(()),
        Ok((2, true))
    );
}

#[test]
fn a_machine_gets_its_arguments_at_each_start_and_others_are_refused() {
    #[derive(Default, Serialize, Deserialize)]
    struct Capped {
        sum: u64,
        #[serde(skip)]
        cap: u64,
    }
    impl Machine for Capped {
        const NAME: &str = "capped";
        type Command = u64;
        type Reply = u64;
        type Query = ();
        type Answer = ();
        fn apply(&mut self, number: u64) -> u64 {
            self.sum += number.min(self.cap);
            self.sum
        }
        fn query(&self, (): ()) {}
    }
    let site = Site::new();
    let start = |cap, snapshot_entries| {
        let builder = site.alone::<Capped>().initial_state(|| Capped { sum: 100, cap: 0 });
        let builder = builder.setting("snapshot-entries", snapshot_entries);
        builder.setup(move |it| it.cap = cap).start_blocking().unwrap()
    };
    let node = start(5, 1000);
    assert_eq!(patient(&node).propose(9), Ok(105));
    node.stop_blocking().unwrap();
    assert_has(&failure(&start(6, 1000)), &["its arguments differ"]);
    let node = start(5, 1);
    until(|| wait(node.status()).unwrap().snapshot_index > 2);
    node.stop_blocking().unwrap();
    assert_eq!(patient(&start(5, 1)).propose(9), Ok(110));
}
