//! These tests go through serde's attributes and the common types of fields. Each either works, or
//! is refused with its name and the remedy before it does harm.

#![expect(clippy::disallowed_types, reason = "applications use them")]

use std::collections::{HashMap, HashSet};
use std::time::SystemTime;

use jangada_machine::internal::check_encoding;
use serde::de::DeserializeOwned;

use super::table::sole;
use super::upgrades::{assert_has, failure, patient};
use super::*;

/// Keeps the values that it is given.
#[derive(Serialize, Deserialize)]
struct List<T>(Vec<T>);

impl<T> Default for List<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Serialize + DeserializeOwned + Clone + Send + 'static> Machine for List<T> {
    const NAME: &str = "list";
    type Command = T;
    type Reply = ();
    type Query = ();
    type Answer = Vec<T>;

    fn apply(&mut self, value: T) {
        self.0.push(value);
    }

    fn query(&self, (): ()) -> Vec<T> {
        self.0.clone()
    }
}

macro_rules! types {
    ($($item:item)*) => {$(
        #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
        $item
    )*};
}

types! {
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    struct Common {
        #[serde(rename = "n", alias = "number", default)]
        floats: (f32, f64),
        hashed: HashMap<String, HashSet<u8>>,
        ordered: BTreeMap<(u8, i128), Option<char>>,
        times: (SystemTime, Duration),
        ids: (uuid::Uuid, std::net::IpAddr, Transparent, Even),
        #[serde(skip)]
        cache: u8,
    }
    #[serde(transparent)]
    struct Transparent(String);
    #[serde(try_from = "u8")]
    struct Even(u8);

    struct User { id: u8, #[serde(default, skip_serializing_if = "Option::is_none")] mail: Option<String> }
    struct Fixed { id: u8, mail: Option<String> }
    struct Tags { #[serde(default, skip_serializing_if = "Vec::is_empty")] tags: Vec<u8> }
    struct Offer { #[serde(default, skip_serializing_if = "is_zero")] rebate: f64 }
    struct Address { #[serde(default = "https", skip_serializing_if = "is_https")] port: u16, id: u8 }
    struct Job { #[serde(default, skip_serializing_if = "is::<3>")] retries: i32, id: u8 }
    struct Lease { id: u8, #[serde(default, skip_serializing_if = "is::<3600>")] seconds: i32 }
    struct Quota { #[serde(default, skip_serializing_if = "is::<-1>")] limit: i32 }
    enum Deep { A, B(u8), C { even: Even, users: BTreeMap<u8, Option<Box<User>>> } }
    struct Flat { #[serde(flatten)] user: Fixed }
    #[serde(untagged)]
    enum Untagged { Number(u8), Text(String) }
    #[serde(tag = "kind")]
    enum Tagged { One { a: u8 } }
    #[serde(tag = "kind", content = "data")]
    enum Adjacent { One(u8) }
    struct Event { data: Option<serde_json::Value> }
    struct Unwritten { a: u8, #[serde(skip_serializing)] b: u8 }
    struct Unread { #[serde(skip_deserializing)] a: u8, b: u8 }
    enum Shifted { #[serde(skip)] _Local, First(u8), Second(u8) }
    struct Price { #[serde(deserialize_with = "number_or_text")] decimal: String }
}

impl TryFrom<u8> for Even {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        number.is_multiple_of(2).then_some(Self(number)).ok_or("it is odd")
    }
}

fn is<const NUMBER: i32>(number: &i32) -> bool {
    *number == NUMBER
}

/// Reads a decimal as `rust_decimal` and `bigdecimal` do by default.
fn number_or_text<'de, D: serde::Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    serde_json::Value::deserialize(input).map(|it| it.to_string())
}

#[test]
fn common_types_survive_the_log_and_a_snapshot() {
    let value = Common {
        floats: (f32::INFINITY, 0.1 + 0.2),
        hashed: (0..20).map(|n| (n.to_string(), (0..n).collect())).collect(),
        ordered: [((1, -1), Some('é'))].into(),
        times: (SystemTime::UNIX_EPOCH + TIMEOUT, Duration::from_nanos(1)),
        ids: (uuid::Uuid::max(), [10, 0, 0, 1].into(), Transparent("a".into()), Even(2)),
        cache: 0,
    };
    let site = Site::new();
    let node = sole::<List<Common>>(&site);
    patient(&node).propose(value.clone()).unwrap();
    wait(node.snapshot()).unwrap();
    patient(&node).propose(value.clone()).unwrap();
    node.stop_blocking().unwrap();
    assert_eq!(patient(&sole::<List<Common>>(&site)).query(()), Ok(vec![value; 2]));
}

#[test]
fn other_types_are_named_with_their_remedy() {
    macro_rules! refused {
        ($($type:ty: $($part:literal),*;)*) => {$(
            let why = check_encoding::<List<$type>>().expect_err(stringify!($type));
            assert_has(&why, &["the state of `list`", $($part),*]);
        )*};
    }
    refused! {
        User: "User", "`mail`", "remove its `skip_serializing_if`";
        Tags: "Tags", "`tags`";
        Offer: "Offer", "`rebate`";
        Address: "Address", "`port`";
        Job: "Job", "`retries`";
        Lease: "Lease", "`seconds`";
        Quota: "Quota", "`limit`";
        Deep: "Deep", "`mail`";
        Flat: "Flat", "use plain structs";
        Untagged: "Untagged", "use plain structs";
        Tagged: "Tagged", "use plain structs";
        Adjacent: "Adjacent", "use plain structs";
        Event: "`Event`", "serde_json::value::Value", "in a `String`";
        Price: "`Price`", "the decimal in a `String`";
        Unwritten: "Unwritten", "only one direction";
        Unread: "Unread", "only one direction";
        Shifted: "Shifted", "skipped variants last";
    }
}

/// Starts a node with a type that would be refused in a new cluster.
fn existing<M: AnyMachine>(site: &Site) -> Node<M> {
    sole::<List<Fixed>>(site).stop_blocking().unwrap();
    fs::remove_dir_all(site.path("1/applied")).unwrap();
    sole(site)
}

#[test]
fn a_new_cluster_is_refused_and_an_existing_one_refuses_single_values() {
    let site = Site::new();
    for _ in 0..2 {
        let why = site.alone::<List<User>>().start_blocking().unwrap_err().to_string();
        assert_has(&why, &["`mail`", "`.join(..)`"]);
    }
    let node = existing::<List<User>>(&site);
    let user = User { id: 1, mail: Some("ada@example.org".into()) };
    patient(&node).propose(user.clone()).unwrap();
    let refusal = patient(&node).propose(User { id: 2, mail: None });
    assert!(
        matches!(&refusal, Err(Error::Unsupported(why)) if why.contains("`mail`")),
        "{refusal:?}"
    );
    let new = site.builder::<List<User>>(2).join([(1, node.address())]).listen(ANY);
    let new = new.start_blocking().unwrap();
    wait(node.add_member(2, new.address())).unwrap();
    assert_eq!(patient(&new).query(()), Ok(vec![user]));

    // This command would be read as the next variant.
    let site = Site::new();
    let node = existing::<List<Shifted>>(&site);
    assert!(matches!(patient(&node).propose(Shifted::First(1)), Err(Error::Unsupported(_))));
}

macro_rules! directory {
    ($name:ident, $user:ident) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $name(Vec<$user>);
        impl Machine for $name {
            const NAME: &str = "list";
            type Command = Option<String>;
            type Reply = ();
            type Query = ();
            type Answer = Vec<$user>;
            fn apply(&mut self, mail: Option<String>) {
                self.0.push($user { id: self.0.len() as u8, mail });
            }
            fn query(&self, (): ()) -> Vec<$user> {
                self.0.clone()
            }
        }
    };
}

directory!(Users, User);
directory!(FixedUsers, Fixed);

#[test]
fn a_state_that_cannot_be_stored_keeps_serving_until_its_type_is_fixed() {
    let site = Site::new();
    let node = existing::<Users>(&site);
    patient(&node).propose(Some("ada@example.org".into())).unwrap();
    wait(node.snapshot()).unwrap();
    patient(&node).propose(None).unwrap();
    assert!(
        matches!(patient(&node).query(()), Err(Error::ResultLost(why)) if why.contains("`mail`"))
    );
    let why = wait(node.snapshot()).unwrap_err().to_string();
    assert_has(&why, &["change its type", "If the fixed binary is refused", "applied"]);
    patient(&node).propose(None).unwrap();
    node.stop_blocking().unwrap();
    assert_has(&failure(&sole::<FixedUsers>(&site)), &["would change the past"]);
    fs::remove_dir_all(site.path("1/applied")).unwrap();
    let node = sole::<FixedUsers>(&site);
    assert_eq!(patient(&node).query(()).unwrap().len(), 3);
    wait(node.snapshot()).unwrap();
}

/// Its snapshot has this many decimal places.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Total<const PLACES: usize>(f64);

impl<const PLACES: usize> Machine for Total<PLACES> {
    const NAME: &str = "total";
    type Command = f64;
    type Reply = ();
    type Query = ();
    type Answer = f64;

    fn apply(&mut self, price: f64) {
        self.0 += price;
    }

    fn query(&self, (): ()) -> f64 {
        self.0
    }

    fn snapshot(&self) -> Result<Vec<u8>, Box<dyn std::error::Error>> {
        Ok(format!("{:.PLACES$}", self.0).into())
    }

    fn restore(text: &[u8]) -> Result<Self, Box<dyn std::error::Error>> {
        Ok(Self(str::from_utf8(text)?.parse()?))
    }
}

#[test]
fn an_inexact_snapshot_is_refused_while_the_log_is_whole() {
    let site = Site::new();
    for (price, builder) in [(0.1 + 0.2, site.alone()), (0.0, site.alone().clone_for_snapshots())] {
        let node: Node<Total<15>> = builder.start_blocking().unwrap();
        patient(&node).propose(price).unwrap();
        assert_has(&wait(node.snapshot()).unwrap_err().to_string(), &["another hash", "a float"]);
        node.stop_blocking().unwrap();
    }
    let node = sole::<Total<30>>(&site);
    wait(node.snapshot()).unwrap();
    assert_eq!(patient(&node).query(()), Ok(0.1 + 0.2));
}

fn https() -> u16 {
    443
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_https(port: &u16) -> bool {
    *port == https()
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(number: &f64) -> bool {
    *number == 0.0
}
