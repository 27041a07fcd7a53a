//! These tests simulate upgrades between two versions of a shop. The correct upgrade must pass, and
//! each careless one must be found.

use jangada_machine::{Context, DiskMachine, DiskResult, OnDisk, Since};
use serde::de::DeserializeOwned;

use super::*;

/// The new limit applies before the raise.
const UNGUARDED: u8 = 1;
/// The new discount, which no reply shows, applies before the raise.
const UNGUARDED_QUIETLY: u8 = 2;
/// A rule reads the total before the raise.
const READS_SINCE: u8 = 3;
const EARLY_STATUS: u8 = 4;
const EARLY_REPLY: u8 = 5;
const MIGRATION_PANICS: u8 = 6;
const MIGRATION_ITERATES: u8 = 7;
const MIGRATION_FORGETS: u8 = 8;
/// The total is taken from the new field, which is right until a restore loses that.
const TRUSTS_SINCE: u8 = 9;

mod old {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Shop<const VERSION: u32 = 1> {
        orders: BTreeMap<u8, (u64, Status)>,
    }

    #[derive(Serialize, Deserialize)]
    enum Status {
        Open,
    }

    #[derive(Serialize, Deserialize)]
    pub(super) enum Command {
        Order(u8, u64),
        Total,
    }

    #[derive(Serialize, Deserialize)]
    pub(super) enum Reply {
        Done,
        Refused,
        Total(u64),
    }

    impl<const VERSION: u32> Machine for Shop<VERSION> {
        const NAME: &str = "shop";
        const VERSION: u32 = VERSION;
        type Command = Command;
        type Reply = Reply;
        type Query = ();
        type Answer = usize;

        fn apply(&mut self, command: Command) -> Reply {
            match command {
                Command::Order(_, 0) => return Reply::Refused,
                Command::Order(key, price) => self.orders.insert(key, (price, Status::Open)),
                Command::Total => return Reply::Total(self.orders.values().map(|it| it.0).sum()),
            };
            Reply::Done
        }

        fn query(&self, (): ()) -> usize {
            self.orders.len()
        }
    }
}

/// `NEW` is the version that has the new rules and fields.
#[derive(Default, Serialize, Deserialize)]
struct Shop<const BUG: u8, const NEW: u32 = 2, const VERSION: u32 = NEW> {
    orders: BTreeMap<u8, (u64, Status)>,
    total: Since<NEW, u64>,
    favourite: Since<NEW, Option<u8>>,
}

#[derive(Serialize, Deserialize)]
enum Status {
    Open,
    Large,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Order(u8, u64),
    Total,
    Cancel(u8),
}

#[derive(Serialize, Deserialize)]
enum Reply {
    Done,
    Refused,
    Total(u64),
    TooDear,
}

impl<const BUG: u8, const NEW: u32, const VERSION: u32> Shop<BUG, NEW, VERSION> {
    fn sum(&self) -> u64 {
        self.orders.values().map(|(price, _)| price).sum()
    }
}

impl<const BUG: u8, const NEW: u32, const VERSION: u32> Machine for Shop<BUG, NEW, VERSION> {
    const NAME: &str = "shop";
    const VERSION: u32 = VERSION;
    const USES_TIME: bool = true;
    type Command = Command;
    type Reply = Reply;
    type Query = ();
    type Answer = usize;

    fn apply_with(&mut self, command: Command, context: &mut Context<Self>) -> Reply {
        let is_new = |bug| context.version() >= NEW || BUG == bug;
        let replaced = match command {
            Command::Order(_, 0) => return Reply::Refused,
            Command::Order(_, 19) if is_new(EARLY_REPLY) => return Reply::TooDear,
            Command::Order(_, 18) if is_new(UNGUARDED) => return Reply::Refused,
            Command::Order(..) if is_new(READS_SINCE) && *self.total > 40 => return Reply::Refused,
            Command::Order(key, price) => {
                let price = price - u64::from(price == 7 && is_new(UNGUARDED_QUIETLY));
                let is_large = price > 15 && is_new(EARLY_STATUS);
                *self.total += price;
                self.orders
                    .insert(key, (price, if is_large { Status::Large } else { Status::Open }))
            }
            Command::Total if is_new(TRUSTS_SINCE) => return Reply::Total(*self.total),
            Command::Total => return Reply::Total(self.sum()),
            Command::Cancel(key) => self.orders.remove(&key),
        };
        *self.total = self.total.saturating_sub(replaced.map_or(0, |(price, _)| price));
        Reply::Done
    }

    fn migrate(&mut self, _: &mut Context<Self>) {
        assert!(BUG != MIGRATION_PANICS || self.orders.len() < 2, "one order at most");
        *self.total = if BUG == MIGRATION_FORGETS { 0 } else { self.sum() };
        *self.favourite = match BUG {
            MIGRATION_ITERATES => {
                HashSet::<u8>::from_iter(self.orders.keys().copied()).into_iter().next()
            }
            _ => self.orders.keys().next().copied(),
        };
    }

    fn query(&self, (): ()) -> usize {
        self.orders.len()
    }
}

fn order(rng: &mut Random) -> Command {
    match rng.range(0..6) {
        0 => Command::Total,
        1 => Command::Cancel(rng.range(0..5)),
        _ => Command::Order(rng.range(0..5), rng.range(0..20)),
    }
}

fn shop<const BUG: u8, const NEW: u32, const VERSION: u32>() -> Simulation<Shop<BUG, NEW, VERSION>>
{
    let is_summed = |shop: &Shop<BUG, NEW, VERSION>| *shop.total == shop.sum();
    Simulation::new(order).queries(|_| ()).invariant("the total is the sum", is_summed)
}

fn upgrade<const BUG: u8>() -> Simulation<Shop<BUG>> {
    shop().upgrade_from::<old::Shop>()
}

/// Requires that a mistake is found, and shrunk to a short file that fails alike. Returns the
/// report.
fn find_mistake(faulty: &Simulation<impl AnyMachine>) -> String {
    let found = faulty.check().unwrap_err();
    println!("{found}");
    assert!(found.orders() <= 8, "{found}");
    let again = faulty.check_file(found.file().unwrap(), None).unwrap().unwrap_err();
    assert!(again.violation().is_like(found.violation()), "{again}");
    fs::remove_file(found.file().unwrap()).unwrap();
    found.to_string()
}

#[test]
fn correct_upgrade_passes_with_calls_on_both_sides_of_the_raise() {
    let versions = Arc::new(Mutex::new([0; 2]));
    let counted = versions.clone();
    let simulation = upgrade::<CORRECT>().property("nothing is cancelled early", move |step| {
        lock(&counted)[step.version as usize - 1] += 1;
        step.version == 2 || !matches!(step.command, Command::Cancel(_))
    });
    let coverage = simulation.coverage().unwrap();
    assert_eq!(coverage.warnings(), [""; 0]);
    assert!(lock(&versions).iter().all(|count| *count > 200), "{versions:?}");
}

#[test]
fn correct_upgrade_from_a_later_version_passes() {
    shop::<CORRECT, 3, 3>().upgrade_from::<old::Shop<2>>().seeds(0..4).check().unwrap();
}

#[test]
fn same_program_passes_as_its_own_upgrade() {
    shop::<CORRECT, 2, 2>().upgrade_from::<Shop<CORRECT>>().seeds(0..2).check().unwrap();
}

#[test]
fn worlds_replace_servers_in_every_way() {
    let generators = upgrade::<CORRECT>().generators();
    let options = upgrade::<CORRECT>().options;
    let worlds = SEEDS.map(|seed| World::expand_for(Some(&generators), seed, options).scenario);
    let text = String::from_iter(worlds.map(|scenario| scenario.to_string()));
    let ways =
        ["try stop 2\ntry for 1s install new 2\n", "try crash 2\ntry for 1s install new 2\n"];
    assert_has(&text, &ways);
    assert_has(&text, &["install old all\n", "install old 2\n", "install new 1,2,3", "\nraise\n"]);
}

#[test]
fn finds_a_rule_that_no_version_guards() {
    let report = find_mistake(&upgrade::<UNGUARDED>());
    let difference = ",18]}` returns \"Done\" in the old program, and \"Refused\" in the new one";
    assert_has(&report, &["no version guards", difference, "`context.version()`", "to 2 orders"]);
}

#[test]
fn finds_a_changed_rule_that_only_the_state_shows() {
    let report = find_mistake(&upgrade::<UNGUARDED_QUIETLY>());
    assert_has(&report, &["no version guards", ",7]}`, the two programs have different states"]);
}

#[test]
fn finds_a_rule_that_reads_a_new_field() {
    assert_has(&find_mistake(&upgrade::<READS_SINCE>()), &["relies on a `Since` field before"]);
    assert_has(&find_mistake(&upgrade::<TRUSTS_SINCE>()), &["`Since`", "before the raise"]);
}

#[test]
fn finds_new_variants_before_the_raise() {
    let mistake = "uses a new variant before the raise";
    assert_has(&find_mistake(&upgrade::<EARLY_STATUS>()), &[mistake, "has `Status::Large`"]);
    assert_has(&find_mistake(&upgrade::<EARLY_REPLY>()), &[mistake, "\"TooDear\" in the new"]);
}

#[test]
fn finds_faulty_migrations() {
    let parts = ["`shop` panics at ", "one order at most", "`migrate` would stop every server"];
    assert_has(&find_mistake(&upgrade::<MIGRATION_PANICS>()), &parts);
    let parts = ["\n    raise\n", "`migrate` gives different results"];
    assert_has(&find_mistake(&upgrade::<MIGRATION_ITERATES>()), &parts);
    let parts = ["\"the total is the sum\" is broken", "`migrate` produces this state"];
    assert_has(&find_mistake(&upgrade::<MIGRATION_FORGETS>()), &parts);
}

/// A machine of any types, which adds 1 to a count, or 2 from version `DOUBLES` on.
#[derive(Default, Serialize, Deserialize)]
struct Plain<S, C, const VERSION: u32, const DOUBLES: u32 = 9>(S, u64, std::marker::PhantomData<C>);

impl<S, C, const VERSION: u32, const DOUBLES: u32> Machine for Plain<S, C, VERSION, DOUBLES>
where
    S: Default + Serialize + DeserializeOwned + 'static,
    C: Default + Serialize + DeserializeOwned + Send + 'static,
{
    const NAME: &str = "plain";
    const VERSION: u32 = VERSION;
    type Command = C;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply_with(&mut self, _: C, context: &mut Context<Self>) {
        self.1 += if context.version() >= DOUBLES { 2 } else { 1 };
    }

    fn query(&self, (): ()) {}
}

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Default, Serialize, Deserialize)] $item)* };
}

types! {
    struct Pair { a: u8, b: u8 }
    struct Swapped { b: u8, a: u8 }
    struct Triple { a: u8, b: u8, c: u8 }
    enum Two { #[default] A, B }
    enum Three { A, B, #[default] C }
    enum Inserted { #[default] A, C, B }
}

fn plain<Old: AnyMachine, New: AnyMachine<Command: Default>>() -> Simulation<New> {
    Simulation::new(|_| Default::default()).upgrade_from::<Old>()
}

#[test]
fn types_that_would_be_misread_are_refused_before_any_world() {
    fn report<New: AnyMachine<Command: Default>>() -> String {
        let found = plain::<Plain<Pair, Two, 2>, New>().check().unwrap_err();
        assert_eq!((found.seed(), found.file(), found.orders()), (None, None, 0));
        found.to_string()
    }
    let misread = "the upgrade of `plain` would misread";
    assert_has(&report::<Plain<Swapped, Two, 3>>(), &[misread, "the field `b` where `a` was"]);
    assert_has(&report::<Plain<Triple, Two, 3>>(), &[misread, "new field `c`", "`Since<3, _>`"]);
    assert_has(&report::<Plain<Pair, Inserted, 3>>(), &[misread, "the variant `C` where `B` was"]);
    assert_has(&report::<Plain<Pair, Two, 1>>(), &["needs a higher `VERSION`", "has version 2"]);
    let dropped = plain::<Plain<(), Three, 1>, Plain<(), Two, 2>>().check().unwrap_err();
    assert_has(&dropped.to_string(), &["lacks `Three::C`"]);
    let renamed = shop::<CORRECT, 2, 2>().upgrade_from::<Plain<(), (), 1>>().check().unwrap_err();
    assert_has(&renamed.to_string(), &["has the `NAME` `plain`"]);
}

#[test]
fn finds_that_the_version_is_not_raised() {
    let higher = "needs a higher `VERSION`";
    let field = shop::<CORRECT, 2, 1>().upgrade_from::<old::Shop>().check().unwrap_err();
    assert_has(&field.to_string(), &[higher, "names a version above 1"]);
    let rule = find_mistake(&plain::<Plain<(), (), 1>, Plain<(), (), 1, 1>>());
    assert_has(&rule, &[higher, "different states"]);
    let guarded = find_mistake(&plain::<Plain<(), (), 1>, Plain<(), (), 1, 2>>());
    assert_has(&guarded, &[higher, "something else in version 2"]);
    let command = find_mistake(&plain::<Plain<(), Two, 1>, Plain<(), Three, 1>>());
    assert_has(&command, &[higher, "cannot read `propose \"C\"`"]);
}

#[test]
fn a_use_of_the_version_that_both_programs_have_is_no_mistake() {
    plain::<Plain<(), (), 1, 2>, Plain<(), (), 1, 2>>().seeds(0..1).check().unwrap();
}

#[test]
fn finds_swapped_fields_behind_a_type_that_validates_its_input() {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(try_from = "String")]
    struct Blank(String);
    impl TryFrom<String> for Blank {
        type Error = &'static str;
        fn try_from(text: String) -> Result<Self, &'static str> {
            text.is_empty().then_some(Self(text)).ok_or("it is not blank")
        }
    }
    let simulation = plain::<Plain<(Blank, Pair), (), 1>, Plain<(Blank, Swapped), (), 2>>();
    assert_has(&find_mistake(&simulation), &["the field `b` where `a` was"]);
}

#[test]
fn orders_of_an_upgrade_are_refused_out_of_turn() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("upgrade.jangada");
    for (lines, refusal) in [
        ("install old\ninstall new 1,2\nraise", "S3 has the old program"),
        ("install old\ninstall new\nraise\ninstall old 1", "only before `raise`"),
        ("propose Total\ninstall old", "has begun with `install old`"),
        ("install old\npropose Total\ninstall new\npropose Cancel 1", "raise the version in force"),
    ] {
        fs::write(&file, format!("servers 3\n{lines}")).unwrap();
        let found = upgrade::<CORRECT>().check_file(&file, None).unwrap().unwrap_err();
        assert_has(&found.to_string(), &[refusal]);
    }
    let found = shop::<CORRECT, 2, 2>().check_file(&file, None).unwrap().unwrap_err();
    assert_has(&found.to_string(), &["`Simulation::upgrade_from`"]);
}

/// A sum on disk, with the versions of a `Plain`.
struct InFile<M> {
    file: PathBuf,
    checkpoint: Option<Vec<u8>>,
    sum: u64,
    machine: std::marker::PhantomData<M>,
}

impl<const VERSION: u32, const DOUBLES: u32> DiskMachine
    for InFile<Plain<(), (), VERSION, DOUBLES>>
{
    const NAME: &str = "sum-in-file";
    const VERSION: u32 = VERSION;
    type Command = u8;
    type Reply = ();
    type Query = ();
    type Answer = u64;
    type Record = u64;

    fn open(directory: &Path) -> DiskResult<Self> {
        let file = directory.join("sum.json");
        let saved = fs::read(&file).ok().map(|it| serde_json::from_slice(&it)).transpose()?;
        let (checkpoint, sum) = saved.unwrap_or_default();
        Ok(Self { file, checkpoint, sum, machine: std::marker::PhantomData })
    }

    fn apply_with(&mut self, amount: u8, context: &mut Context<OnDisk<Self>>) -> DiskResult {
        self.sum += u64::from(amount) * if context.version() >= DOUBLES { 2 } else { 1 };
        Ok(())
    }

    fn query(&self, (): ()) -> DiskResult<u64> {
        Ok(self.sum)
    }

    fn commit(&mut self, checkpoint: &[u8]) -> DiskResult {
        self.checkpoint = Some(checkpoint.to_vec());
        Ok(fs::write(&self.file, serde_json::to_vec(&(&self.checkpoint, self.sum))?)?)
    }

    fn checkpoint(&self) -> DiskResult<Option<Vec<u8>>> {
        Ok(self.checkpoint.clone())
    }

    fn export(&self) -> DiskResult<impl Iterator<Item = DiskResult<u64>> + 'static> {
        Ok((self.sum > 0).then_some(Ok(self.sum)).into_iter())
    }

    fn import(&mut self, sum: u64) -> DiskResult {
        self.sum = sum;
        Ok(())
    }
}

#[test]
fn machine_on_disk_is_upgraded_and_has_properties() {
    type Sum<const VERSION: u32, const DOUBLES: u32> =
        OnDisk<InFile<Plain<(), (), VERSION, DOUBLES>>>;
    fn sum<const DOUBLES: u32>() -> Simulation<Sum<2, DOUBLES>> {
        Simulation::<Sum<2, DOUBLES>>::new(|rng| rng.range(1..5)).upgrade_from::<Sum<1, 9>>()
    }
    let correct = sum::<2>().queries(|_| ()).property("version 2 doubles", |step| {
        step.after.sum == step.before.sum + u64::from(*step.command) * u64::from(step.version)
    });
    correct.seeds(0..3).check().unwrap();
    assert_has(&find_mistake(&sum::<1>()), &["no version guards", "different states"]);
}
