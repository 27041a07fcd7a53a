//! The table of unfinished procedures. A procedure is an operator's multi-step command, such as a
//! restore. Its record stays until it is removed, and does not expire.

use std::collections::BTreeMap;

use super::attributes::encode;
use crate::content::checksum;
use crate::protocol::limits::check_count;
use crate::protocol::recovery::Procedure;
use crate::protocol::refusal::Refusal;

/// The maximum number of records. A cluster has at most 1,000 API tokens, and each token that is
/// restricted to a scope can have one record. The rest of the limit is for all other procedures.
const MAX_PROCEDURES: usize = 2000;

/// The procedures, by name.
#[derive(Debug, Default)]
pub(crate) struct Procedures {
    procedures: BTreeMap<String, Procedure>,
    /// The sum of the checksums of all procedures.
    checksum: u64,
}

impl Procedures {
    pub(crate) fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Procedure> {
        self.procedures.values()
    }

    /// Validates a procedure and adds it, replacing any procedure with the same name.
    pub(crate) fn record(&mut self, procedure: Procedure) -> Result<(), Refusal> {
        procedure.check_fields()?;
        if !self.procedures.contains_key(&procedure.name) {
            check_count("unfinished procedures", self.procedures.len() + 1, MAX_PROCEDURES)?;
        }
        self.insert(procedure);
        Ok(())
    }

    /// Adds or replaces a procedure without validating it or checking the limit.
    pub(crate) fn insert(&mut self, procedure: Procedure) {
        self.remove(&procedure.name);
        self.checksum = self.checksum.wrapping_add(checksum::of(&encode(&procedure)));
        self.procedures.insert(procedure.name.clone(), procedure);
    }

    pub(crate) fn remove(&mut self, name: &str) {
        if let Some(procedure) = self.procedures.remove(name) {
            self.checksum = self.checksum.wrapping_sub(checksum::of(&encode(&procedure)));
        }
    }
}
