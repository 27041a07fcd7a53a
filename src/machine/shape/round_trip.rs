//! This module finds types that do not survive their encoding, before any real value shows it. It
//! makes up values of a type, encodes them, and reads them back.
//!
//! The values are pseudo-random, and the same in every run. They have empty and filled options and
//! collections, and the defaults of fields, because `skip_serializing_if` tests for those.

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

/// Checks that made-up values of a type are read back unchanged.
pub(crate) fn check_type<T: Serialize + DeserializeOwned>() -> Result<(), String> {
    let (dice, mut refusals) = (Dice::default(), 0);
    for number in 0..2 * ATTEMPTS {
        if number == ATTEMPTS {
            dice.omits_fields.set(true);
            dice.begin_anew();
        }
        let attempt = || {
            let value = Sample::rolled(&dice).give_to(PhantomData::<T>).ok()?;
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
