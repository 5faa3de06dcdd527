//! Holds the problems found with this node's secret keys, for health checks and the status.

use std::sync::{Mutex, PoisonError};

use credential::keys::keyring::Error;

/// The state of this node's keys.
#[derive(Debug, Default)]
pub(crate) struct KeyStatus {
    problem: Mutex<Option<String>>,
    fault: Mutex<Option<Error>>,
}

impl KeyStatus {
    /// The current problem with the key file or with a value that fails to decrypt, if any.
    pub(crate) fn problem(&self) -> Option<String> {
        let problem = self.problem.lock();
        problem.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The fatal error, if the cluster uses a key that this node does not hold.
    pub(crate) fn fault(&self) -> Option<Error> {
        let fault = self.fault.lock();
        fault.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_problem(&self, problem: Option<String>) {
        let mut current = self.problem.lock().unwrap_or_else(PoisonError::into_inner);
        if *current != problem {
            match &problem {
                Some(what) => tracing::warn!(what, "key problem; run tidemark key list"),
                None => tracing::info!("the key problem is resolved"),
            }
            *current = problem;
        }
    }

    pub(crate) fn set_fault(&self, fault: Error) {
        *self.fault.lock().unwrap_or_else(PoisonError::into_inner) = Some(fault);
    }
}
