//! A run ends at its first [`Violation`]: something that the manual promises has not held.

use std::fmt;

/// A property that has not held.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The name of the property. Shrinking keeps it the same.
    pub property: &'static str,
    /// What was seen.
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

/// Returns a violation of a property, with a formatted text, unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $property:expr, $($text:tt)+) => {
        if !$condition {
            return Err($crate::violation::Violation::new($property, format!($($text)+)));
        }
    };
}
pub(crate) use ensure;
