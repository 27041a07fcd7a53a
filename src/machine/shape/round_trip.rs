//! This module finds types that fail a round trip through postcard, before any real value does. It
//! makes up values of a type, encodes them, and decodes them again.
//!
//! The values are pseudo-random, and the same in every run. They include empty and filled options
//! and collections, the defaults of fields, and common numbers, because those are what a
//! `skip_serializing_if` usually tests for. `Dice` makes and records the random choices, and
//! `Sample` is the deserializer that turns them into a value.

use std::any::type_name;
use std::marker::PhantomData;

use jangada_engine::internal::catch_panics;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::sample::{Dice, Sample};
use crate::value::{NOT_SELF_DESCRIBING, encode, encode_checked};

/// How many values are attempted in each of two rounds. The first round fills in all fields, and
/// the second leaves some fields at their defaults.
const ATTEMPTS: usize = 1000;
/// When a type rejects a made-up value, the next attempt varies that value. After this many
/// rejections in a row, the next attempt starts from scratch instead.
const MAX_REFUSALS: usize = 200;
/// Numbers that a field may well have as its default. They are tried in addition to all numbers
/// from -1 to 255. None is huge, because a type may allocate that many elements.
const COMMON: [i64; 14] =
    [256, 300, 443, 500, 512, 600, 1000, 1024, 3600, 4096, 8080, 10_000, 65_535, 86_400];
/// How many values are attempted for each of those numbers.
const ATTEMPTS_PER_NUMBER: usize = 16;

/// Checks that made-up values of a type are read back unchanged.
pub(crate) fn check_type<T: Serialize + DeserializeOwned>() -> Result<(), String> {
    let dice = Dice::default();
    check_values::<T>(&dice, ATTEMPTS)?;

    // Leave out fields, so that they get their defaults.
    dice.omits_fields.set(true);
    check_values::<T>(&dice, ATTEMPTS)?;
    dice.omits_fields.set(false);

    // For each common number in turn, make values in which about half of all numbers equal it.
    (-1..=255).chain(COMMON).try_for_each(|number| {
        dice.favorite.set(Some(number));
        check_values::<T>(&dice, ATTEMPTS_PER_NUMBER)
    })
}

/// Makes `attempts` attempts to generate a value of `T`, and checks the round trip of each value.
fn check_values<T: Serialize + DeserializeOwned>(
    dice: &Dice,
    attempts: usize,
) -> Result<(), String> {
    let mut refusals = 0;
    dice.begin_anew();
    for _ in 0..attempts {
        // Make up a value, and check its round trip. The closure returns the result of the check,
        // or `None` if there is no usable value because the type has rejected it.
        let attempt = || {
            let value = Sample::rolled(dice).give_to(PhantomData::<T>).ok()?;
            // A made-up value may break an invariant on which a hand-written `Serialize` relies. So
            // a failure to encode it is not the type's fault, and the value is discarded. The
            // exception is a type that needs a self-describing format such as JSON, as
            // `#[serde(flatten)]` does. postcard can store no value of such a type.
            let is_invalid = encode(&value).is_err_and(|reason| reason != NOT_SELF_DESCRIBING);
            (!is_invalid).then(|| encode_checked(&value))
        };
        // `attempted` is `None` after a panic, which `true` keeps from being printed.
        let (attempted, _) = catch_panics(true, attempt);
        let is_accepted = match attempted {
            Some(Some(Ok(_))) => true,
            Some(Some(Err(reason))) => return Err(reason),
            // The type has rejected the value, or has panicked on it.
            Some(None) | None => false,
        };

        // Fail if a part of the type has asked for a self-describing format. `owner` is the struct
        // or enum that contains that part, if there is one. The message also names the part, unless
        // it is `T` itself or a helper of serde's derive, whose name begins with `__`.
        if let Some((owner, part)) = dice.self_describing.get() {
            let owner = if owner.is_empty() { type_name::<T>() } else { owner };
            let is_named = !part.contains("::__") && part != type_name::<T>();
            let part = if is_named { format!(", at `{part}`") } else { String::new() };
            return Err(format!("in `{owner}`{part}, {NOT_SELF_DESCRIBING}"));
        }

        // After a rejection, vary only the last random choice, which is probably what the type has
        // rejected. After a success, or too many rejections, go on to a new value.
        if !is_accepted {
            refusals += 1;
        }
        if is_accepted || refusals == MAX_REFUSALS {
            refusals = 0;
            dice.begin_anew();
        } else {
            dice.retry_last();
        }
    }
    Ok(())
}
