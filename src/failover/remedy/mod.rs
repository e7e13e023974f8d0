//! The steps with which an operator can resolve a problem.

mod diagnosis;
mod patronictl;
mod postmaster;

use std::fmt;

use serde::{Serialize, Serializer};

pub use self::diagnosis::Diagnosis;
pub use self::patronictl::Patronictl;
pub(super) use self::postmaster::{revive_postmaster, stop_postmaster};
use crate::config::{RemedyAction, RemedyStep};

/// An operator's next step against a cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remedy {
    /// In words, without a full stop before a command.
    pub advice: String,
    /// A command that works when pasted, where there is one.
    pub action: Option<RemedyAction>,
}

impl Remedy {
    /// `advice`, followed by the step that it leads to, if there is one.
    pub fn new(advice: &str, step: Option<RemedyStep>) -> Self {
        let how = step.as_ref().map_or("", |step| &step.how);
        Self {
            advice: format!("{advice}{how}"),
            action: step.and_then(|step| step.action),
        }
    }

    /// `advice`, which ends where the command begins.
    pub fn running(advice: &str, action: RemedyAction) -> Self {
        Self {
            advice: advice.into(),
            action: Some(action),
        }
    }

    /// Returns the same remedy, preceded by a step that the operator should try first.
    #[must_use]
    pub fn after(&self, first: &str) -> Self {
        Self {
            advice: format!("{first}. {}", self.advice),
            action: self.action.clone(),
        }
    }
}

/// Advice without a command.
impl<T: Into<String>> From<T> for Remedy {
    fn from(advice: T) -> Self {
        Self {
            advice: advice.into(),
            action: None,
        }
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.action {
            Some(action) => write!(f, "{}: {}", self.advice, action.command),
            None => f.write_str(&self.advice),
        }
    }
}

/// As one string, in the words of [`fmt::Display`].
impl Serialize for Remedy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
