//! The simulation checks named *properties*, which are guarantees that the manual makes. A run ends
//! at its first [`Violation`] of a property.

use std::fmt;

/// A property that has not held.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The name of the property. When the simulation shrinks a failed run to fewer steps, it
    /// accepts only runs that violate the same property.
    pub property: &'static str,
    /// A description of what the check observed.
    pub text: String,
}

/// The result of anything that checks a property.
pub(crate) type Check<T = ()> = Result<T, Violation>;

impl Violation {
    /// Creates a violation of the property with this name.
    pub fn new(property: &'static str, text: impl Into<String>) -> Self {
        Self { property, text: text.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.text)
    }
}

/// Unless the condition holds, makes the calling function return a violation of the property, with
/// a formatted text.
macro_rules! ensure {
    ($condition:expr, $property:expr, $($text:tt)+) => {
        if !$condition {
            return Err($crate::violation::Violation::new($property, format!($($text)+)));
        }
    };
}
pub(crate) use ensure;
