//! Tests passkeys, several authenticators and recovery codes over gRPC, with a software passkey.

mod allow_list;
mod boundary;
pub(crate) mod branch_writes;
pub(crate) mod front_end;
mod logins;
mod openid;
pub(crate) mod recovery;
