//! Associated data that binds an encrypted value to its row (S22, S39).
//!
//! A value copied to another row fails to decrypt. The line is not included, because a branch must
//! decrypt the rows that it inherits from the main line.

use domain::access::keys::SecretLocation;
use domain::auth::factor::Method;
use domain::primitives::id::{AccountId, LoginId, ProcedureId};

use crate::statement::Statement;

const PURPOSE: &str = "tidemark sealed row v1";

/// Associated data that identifies a row. Each kind of row has its own constructor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssociatedData(Vec<u8>);

/// One of the two halves of an activation code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActivationHalf {
    /// The half that is mailed to the registered address.
    Mailed,
    /// The half that the administrator passes on.
    Spoken,
}

impl AssociatedData {
    /// For one of an account's password hashes.
    #[must_use]
    pub fn verifier(account: &AccountId, method: Method) -> Self {
        let method = match method {
            Method::Smartcard => "smartcard",
            Method::Otp => "otp",
        };
        Self::row("verifier", account, method.as_bytes())
    }

    /// For an account's TOTP seed, both during and after set-up.
    #[must_use]
    pub fn seed(account: &AccountId) -> Self {
        Self::row("seed", account, &[])
    }

    /// For the code mailed for a login. Binds the code to that login (S10).
    #[must_use]
    pub fn login_code(account: &AccountId, login: LoginId) -> Self {
        Self::row("login code", account, &login.0)
    }

    /// For the code mailed for an initiation, a channel replacement or a step-up (S10).
    #[must_use]
    pub fn procedure_code(account: &AccountId, procedure: ProcedureId) -> Self {
        Self::row("procedure code", account, &procedure.0)
    }

    /// For one half of an account's activation code (S24).
    #[must_use]
    pub fn activation(account: &AccountId, half: ActivationHalf) -> Self {
        let half = match half {
            ActivationHalf::Mailed => "mailed",
            ActivationHalf::Spoken => "spoken",
        };
        Self::row("activation", account, half.as_bytes())
    }

    /// For the encrypted value stored at `location`.
    #[must_use]
    pub fn for_place(location: &SecretLocation) -> Self {
        match location {
            SecretLocation::Verifier { account, method } => Self::verifier(account, *method),
            SecretLocation::AskedFor { account, .. } => Self::verifier(account, Method::Smartcard),
            SecretLocation::Seed { account } | SecretLocation::ProcedureSeed { account, .. } => {
                Self::seed(account)
            }
            SecretLocation::MailedHalf { account } => {
                Self::activation(account, ActivationHalf::Mailed)
            }
            SecretLocation::IssuedHalf { account } => {
                Self::activation(account, ActivationHalf::Spoken)
            }
            SecretLocation::ProcedureCode { procedure, account } => {
                Self::procedure_code(account, *procedure)
            }
            SecretLocation::LoginCode { login, account } => Self::login_code(account, *login),
        }
    }

    /// For the ticket that sends a browser to the card listener.
    #[must_use]
    pub fn card_ticket() -> Self {
        Self(Statement::new("tidemark card ticket v1").finish())
    }

    /// For the proof that the card listener returns to a front end.
    #[must_use]
    pub fn card_proof() -> Self {
        Self(Statement::new("tidemark card proof v1").finish())
    }

    fn row(kind: &str, account: &AccountId, which: &[u8]) -> Self {
        Self(
            Statement::new(PURPOSE)
                .text(kind)
                .text(account.as_str())
                .bytes(which)
                .finish(),
        )
    }

    /// The bytes that are authenticated.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s22_each_row_has_distinct_associated_data() {
        let one = AccountId::parse("C001USER1").unwrap();
        let other = AccountId::parse("C001USER2").unwrap();
        let names = [
            AssociatedData::verifier(&one, Method::Otp),
            AssociatedData::verifier(&one, Method::Smartcard),
            AssociatedData::verifier(&other, Method::Otp),
            AssociatedData::seed(&one),
            AssociatedData::seed(&other),
            AssociatedData::login_code(&one, LoginId([1; 16])),
            AssociatedData::login_code(&one, LoginId([2; 16])),
            AssociatedData::procedure_code(&one, ProcedureId([1; 16])),
            AssociatedData::activation(&one, ActivationHalf::Mailed),
            AssociatedData::activation(&one, ActivationHalf::Spoken),
        ];
        for (index, name) in names.iter().enumerate() {
            let again = names.iter().position(|n| n == name);
            assert_eq!(again, Some(index));
        }
    }
}
