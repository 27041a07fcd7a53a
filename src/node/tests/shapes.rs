//! These tests check that a node notices changes of types that show only in a real value, or only
//! against the program before the last.

use serde::de::DeserializeOwned;

use super::upgrades::{assert_has, patient};
use super::*;

/// Refuses every value that tracing makes up.
#[derive(Serialize, Deserialize)]
#[serde(try_from = "String")]
struct Account(String);

impl TryFrom<String> for Account {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, &'static str> {
        text.starts_with("acct_").then_some(Self(text)).ok_or("no account")
    }
}

macro_rules! roles {
    ($($name:ident { $($variant:ident),* })*) => {$(
        #[derive(Serialize, Deserialize)]
        enum $name { $($variant),* }
    )*};
}

roles!(Single { User } Role { User, Admin } Swapped { Admin, User } Inserted { User, Guest, Admin });

/// A command in which nothing is hidden behind the account.
#[derive(Serialize, Deserialize)]
struct Grant {
    account: Account,
}

impl From<Grant> for (Account, Role) {
    fn from(grant: Grant) -> Self {
        (grant.account, Role::Admin)
    }
}

impl From<Grant> for (Account, Swapped) {
    fn from(grant: Grant) -> Self {
        (grant.account, Swapped::Admin)
    }
}

/// Stores each command `C` as a `T`.
#[derive(Serialize, Deserialize)]
struct List<T, C = T, const VERSION: u32 = 1>(Vec<T>, std::marker::PhantomData<C>);

impl<T, C, const V: u32> Default for List<T, C, V> {
    fn default() -> Self {
        Self(Vec::new(), std::marker::PhantomData)
    }
}

impl<T, C, const V: u32> Machine for List<T, C, V>
where
    T: Serialize + DeserializeOwned + 'static,
    C: Serialize + DeserializeOwned + Send + Into<T> + 'static,
{
    const NAME: &str = "list";
    const VERSION: u32 = V;
    type Command = C;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, command: C) {
        self.0.push(command.into());
    }

    fn query(&self, (): ()) {}
}

const SWAPPED: &str = "`Swapped` has the variant `Admin` where `User` was";

fn refusal<M: Machine>(site: &Site) -> String {
    site.alone::<M>().start_blocking().unwrap_err().to_string()
}

#[test]
fn a_command_shows_what_is_behind_a_validated_type() {
    let site = Site::new();
    let old = site.alone::<List<(Account, Role)>>().start_blocking().unwrap();
    patient(&old).propose((Account("acct_1".into()), Role::User)).unwrap();
    old.stop_blocking().unwrap();
    assert_has(&refusal::<List<(Account, Swapped)>>(&site), &[SWAPPED]);
}

#[test]
fn a_snapshot_shows_it_and_so_does_a_backup() {
    type Granted<R> = List<(Account, R), Grant>;
    let site = Site::new();
    let other = Site::new();
    let old = site.alone::<Granted<Role>>().start_blocking().unwrap();
    patient(&old).propose(Grant { account: Account("acct_1".into()) }).unwrap();
    wait(old.snapshot()).unwrap();
    let noted = fs::read_to_string(site.0.path().join("1/applied/program-1.json")).unwrap();
    assert_has(&noted, &["Admin"]);
    let backup = site.0.path().join("backup");
    wait(old.export(&backup)).unwrap();
    old.stop_blocking().unwrap();
    assert_has(&refusal::<Granted<Swapped>>(&site), &[SWAPPED]);
    let new = other.alone::<Granted<Swapped>>().start_blocking().unwrap();
    assert_has(&wait(new.import(&backup)).unwrap_err().to_string(), &[SWAPPED]);
}

#[test]
fn a_variant_of_a_version_that_is_not_in_force_keeps_its_place() {
    let site = Site::new();
    let first = site.alone::<List<Single>>().start_blocking().unwrap();
    patient(&first).propose(Single::User).unwrap();
    first.stop_blocking().unwrap();
    let second = site.alone::<List<Role, Role, 2>>().start_blocking().unwrap();
    patient(&second).propose(Role::User).unwrap();
    second.stop_blocking().unwrap();
    assert_has(&refusal::<List<Inserted, Inserted, 2>>(&site), &["`Guest` where `Admin` was"]);
}
