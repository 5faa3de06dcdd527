//! OpenID Connect clients over gRPC.

pub(crate) mod backchannel;
pub(crate) mod older_clients;
mod provider_batch;
pub(crate) mod provider_writes;
pub(crate) mod registry;
