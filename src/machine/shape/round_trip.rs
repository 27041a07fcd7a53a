//! This module finds types that do not survive their encoding, before any real value shows it. It
//! makes up values of a type, encodes them, and reads them back.
//!
//! The values are pseudo-random, and the same in every run. They have empty and filled options and
//! collections, the defaults of fields, and common numbers, because `skip_serializing_if` tests for
//! those.

use std::any::type_name;
use std::marker::PhantomData;

use jangada_engine::internal::catch_panics;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::sample::{Dice, Sample};
use crate::value::{NOT_SELF_DESCRIBING, encode, encode_checked};

/// How many values are attempted without defaults, and as many with them. After `MAX_REFUSALS` in a
/// row, a value is given up.
const ATTEMPTS: usize = 1000;
const MAX_REFUSALS: usize = 200;
/// The numbers that are tried besides those from -1 to 255, and how many values each of them gets.
/// None is huge, because a type may allocate that many elements.
const COMMON: [i64; 14] =
    [256, 300, 443, 500, 512, 600, 1000, 1024, 3600, 4096, 8080, 10_000, 65_535, 86_400];
const ATTEMPTS_PER_NUMBER: usize = 16;

/// Checks that made-up values of a type are read back unchanged.
pub(crate) fn check_type<T: Serialize + DeserializeOwned>() -> Result<(), String> {
    let dice = Dice::default();
    check_values::<T>(&dice, ATTEMPTS)?;
    dice.omits_fields.set(true);
    check_values::<T>(&dice, ATTEMPTS)?;
    dice.omits_fields.set(false);
    (-1..=255).chain(COMMON).try_for_each(|number| {
        dice.favorite.set(Some(number));
        check_values::<T>(&dice, ATTEMPTS_PER_NUMBER)
    })
}

fn check_values<T: Serialize + DeserializeOwned>(
    dice: &Dice,
    attempts: usize,
) -> Result<(), String> {
    let mut refusals = 0;
    dice.begin_anew();
    for _ in 0..attempts {
        let attempt = || {
            let value = Sample::rolled(dice).give_to(PhantomData::<T>).ok()?;
            // A made-up value may break an invariant on which a hand-written `Serialize` relies.
            let is_made_up = encode(&value).is_err_and(|reason| reason != NOT_SELF_DESCRIBING);
            (!is_made_up).then(|| encode_checked(&value))
        };
        let checked = catch_panics(true, attempt).0.flatten().transpose()?;
        if let Some((owner, part)) = dice.self_describing.get() {
            let owner = if owner.is_empty() { type_name::<T>() } else { owner };
            let is_named = !part.contains("::__") && part != type_name::<T>();
            let part = if is_named { format!(", at `{part}`") } else { String::new() };
            return Err(format!("in `{owner}`{part}, {NOT_SELF_DESCRIBING}"));
        }
        refusals = if checked.is_some() { 0 } else { (refusals + 1) % MAX_REFUSALS };
        if refusals == 0 { dice.begin_anew() } else { dice.retry_last() }
    }
    Ok(())
}
