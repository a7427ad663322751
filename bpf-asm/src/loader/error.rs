//! The errors of a tool.

use std::error::Error;
use std::fmt;

use crate::builder::BuildError;
use crate::interpreter::{Fault, LoadError};
use crate::lang::AccessError;
use crate::object::ObjectError;
use crate::verifier::Explanation;

pub(super) type Cause = Box<dyn Error + Send + Sync>;

/// Why a tool couldn't be built, loaded, attached or run. `Debug` prints the message too, since `main` uses that.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ToolError {
    /// A program doesn't build.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// The programs contradict each other, or use a field or a function that the kernel lacks.
    #[error(transparent)]
    Object(#[from] ObjectError),
    /// The verifier rejects a program.
    #[error("the kernel rejects `{program}`: {explanation}")]
    Rejected {
        /// The program's name.
        program: String,
        /// The verifier's reason, with the lines of the source.
        explanation: Box<Explanation>,
    },
    /// The harness can't load a program.
    #[error(transparent)]
    Harness(#[from] LoadError),
    /// A program broke a rule in the harness.
    #[error(transparent)]
    Fault(#[from] Fault),
    /// A map can't be used.
    #[error(transparent)]
    Map(#[from] AccessError),
    /// Another step failed.
    #[error("can't {action}: {}{}", chain(&**cause), remedy(&**cause))]
    Failed {
        /// The step, with the names of the program and its place.
        action: String,
        /// The reason, often an error of aya.
        cause: Box<dyn Error + Send + Sync>,
    },
}

impl ToolError {
    pub(super) fn failed(action: impl Into<String>, cause: impl Into<Cause>) -> ToolError {
        ToolError::Failed {
            action: action.into(),
            cause: cause.into(),
        }
    }
}

impl fmt::Debug for ToolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn causes<'e>(error: &'e (dyn Error + 'static)) -> impl Iterator<Item = &'e (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}

/// An error with its causes.
pub fn chain(error: &(dyn Error + 'static)) -> String {
    let texts: Vec<_> = causes(error).map(ToString::to_string).collect();
    texts.join(": ")
}

fn remedy(error: &(dyn Error + 'static)) -> &'static str {
    let mut system_errors =
        causes(error).filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    if system_errors.any(|error| error.kind() == std::io::ErrorKind::PermissionDenied) {
        "; this needs root, and a kernel that allows the hook"
    } else if causes(error).any(|cause| cause.to_string() == "tracefs not found") {
        "; run `mount -t tracefs tracefs /sys/kernel/tracing`"
    } else {
        ""
    }
}
