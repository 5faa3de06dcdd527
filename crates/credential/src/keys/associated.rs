//! Associated data (AES-GCM) that ties each encrypted secret to the row of the state that stores it
//! (S22, S39).
//!
//! A secret that is copied to another row, such as another account's, fails to decrypt. The data
//! does not name the line, because a branch must decrypt the rows that it inherits from the main
//! line.

use domain::access::keys::SecretLocation;
use domain::auth::factor::Method;
use domain::primitives::id::{AccountId, ClusterId, LoginId, NodeId, ProcedureId};

use crate::statement::Statement;

const PURPOSE: &str = "tidemark sealed row v1";

/// Associated data that identifies a row. Each kind of row has its own constructor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssociatedData(Vec<u8>);

/// One half of an activation code. A person needs this code for initiation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActivationHalf {
    /// The half that is mailed to the account's registered e-mail address.
    Mailed,
    /// The half that an administrator gives to the person by voice.
    Spoken,
}

impl AssociatedData {
    /// Returns the associated data for an account's password hash. Each login method has its own
    /// password.
    #[must_use]
    pub fn verifier(account: &AccountId, method: Method) -> Self {
        let method = match method {
            Method::Smartcard => "smartcard",
            Method::Otp => "otp",
        };
        Self::row("verifier", account, method.as_bytes())
    }

    /// Returns the associated data for an account's TOTP seed. It is the same during and after
    /// set-up.
    #[must_use]
    pub fn seed(account: &AccountId) -> Self {
        Self::row("seed", account, &[])
    }

    /// Returns the associated data for a mailed login code, so that the code works only for that
    /// login (S10).
    #[must_use]
    pub fn login_code(account: &AccountId, login: LoginId) -> Self {
        Self::row("login code", account, &login.0)
    }

    /// Returns the associated data for a mailed code that confirms an initiation, a new OTP channel
    /// or a step-up. `procedure` identifies that operation (S10).
    #[must_use]
    pub fn procedure_code(account: &AccountId, procedure: ProcedureId) -> Self {
        Self::row("procedure code", account, &procedure.0)
    }

    /// Returns the associated data for one half of an account's activation code (S24).
    #[must_use]
    pub fn activation(account: &AccountId, half: ActivationHalf) -> Self {
        let half = match half {
            ActivationHalf::Mailed => "mailed",
            ActivationHalf::Spoken => "spoken",
        };
        Self::row("activation", account, half.as_bytes())
    }

    /// Returns the associated data for the secret that is stored at `location`.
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

    /// Returns the associated data for a card ticket: the encrypted token that a browser takes to
    /// the smartcard listener.
    #[must_use]
    pub fn card_ticket() -> Self {
        Self(Statement::new("tidemark card ticket v1").finish())
    }

    /// Returns the associated data for a card proof: the encrypted token with which the smartcard
    /// listener confirms that a browser presented a valid card.
    #[must_use]
    pub fn card_proof() -> Self {
        Self(Statement::new("tidemark card proof v1").finish())
    }

    /// Returns the associated data for a node's own signing key, so that a copy of the data folder
    /// is of no use to another node.
    #[must_use]
    pub fn node_key(cluster: ClusterId, node: NodeId) -> Self {
        let statement = Statement::new("tidemark stored node key v1");
        Self(statement.bytes(&cluster.0).number(node.0).finish())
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
    fn s22_aead_associated_data_differs_for_every_account_and_kind_of_secret() {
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
