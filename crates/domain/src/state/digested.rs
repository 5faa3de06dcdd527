//! Caches the digest of a value that rarely changes.

use std::sync::Arc;

use serde::Serialize;

use crate::primitives::digest::Digest;
use crate::primitives::encoding;

/// A rarely changing value with its cached digest.
#[derive(Debug, Clone)]
pub(crate) struct Digested<T> {
    pub(super) value: Arc<T>,
    pub(super) digest: Digest,
}

impl<T: Serialize> Digested<T> {
    pub(crate) fn new(value: T) -> Self {
        Self {
            digest: Digest::of("held", &[&encoding::encode(&value)]),
            value: Arc::new(value),
        }
    }
}

impl<T> std::ops::Deref for Digested<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.value
    }
}
