//! Each forgery changes one call of a history, as a bug in a server would. The result may still be
//! linearizable, for example if nobody has read the file afterwards.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::history::{Call, Operation, Outcome};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Forgery {
    /// A read returns what the previous read of its file has returned.
    StaleRead,
    /// An acknowledged write has had no effect on the other calls.
    LostWrite,
    /// A write has had an effect, but was reported as failed.
    DeniedWrite,
    /// A write has had an effect, but its client did not learn that. This is never a violation.
    UnknownWrite,
    /// A call begins only when a later call has ended.
    LateCall,
}

impl Forgery {
    pub(crate) const ALL: [Self; 5] =
        [Self::StaleRead, Self::LostWrite, Self::DeniedWrite, Self::UnknownWrite, Self::LateCall];

    /// Applies the forgery to a random call. Returns `None` if that call does not lend itself to
    /// it.
    pub(crate) fn apply(self, calls: &[Call], rng: &mut ChaCha8Rng) -> Option<Vec<Call>> {
        let place = rng.random_range(0..calls.len());
        let mut call = calls[place].clone();
        let name = calls[place].names()[0];
        let answer = call.answer.as_mut()?;
        let mut forged = calls.to_vec();

        match (self, &answer.outcome) {
            (Self::StaleRead, Outcome::Observed(_)) => {
                let is_other_read = |other: &&Call| {
                    matches!(other.outcome(), Outcome::Observed(_)) && other.names() == [name]
                };
                answer.outcome = calls[..place].iter().rfind(is_other_read)?.outcome().clone();
            }
            (Self::LostWrite, Outcome::Done) => {
                // Nobody has seen this append, because it is not in the original history.
                let content = "lost\n".to_owned();
                call.operation = Operation::Append { name: name.clone(), content };
                forged.push(calls[place].clone());
            }
            (Self::DeniedWrite, Outcome::Done) => answer.outcome = Outcome::NotDone,
            (Self::UnknownWrite, Outcome::Done) => answer.outcome = Outcome::Unknown,
            (Self::LateCall, Outcome::Done | Outcome::Observed(_)) => {
                let later = calls.get(place + rng.random_range(1..10))?.answer.as_ref()?;
                call.invoked = later.at + 1;
                answer.at = answer.at.max(call.invoked);
            }
            _ => return None,
        }
        forged[place] = call;
        Some(forged)
    }
}
