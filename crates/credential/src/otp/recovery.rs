//! Generates, parses and hashes recovery codes. `domain` enforces their single use.

use zeroize::Zeroizing;

use domain::{AccountId, Digest};

use super::code::{CROCKFORD, in_groups, parse_crockford, random_symbols};
use crate::digest::sha256;
use crate::entropy::Entropy;
use crate::statement::Statement;

/// Twenty base-32 symbols hold 100 bits.
const SYMBOLS: usize = 20;

/// A code that, with the password, lets a person replace a lost authenticator.
pub struct RecoveryCode(Zeroizing<String>);

impl RecoveryCode {
    /// Generates a random code.
    #[must_use]
    pub fn random(entropy: &dyn Entropy) -> Self {
        Self(random_symbols(CROCKFORD, SYMBOLS, entropy))
    }

    /// Parses typed input. Ignores case, spaces and hyphens, and reads O as 0, and I and L as 1.
    #[must_use]
    pub fn parse(typed: &str) -> Option<Self> {
        parse_crockford(typed, SYMBOLS).ok().map(Self)
    }

    /// Formats the code for display: `7K3QD-0M2XA-91BZT-C4HNW`.
    #[must_use]
    pub fn text(&self) -> Zeroizing<String> {
        in_groups(&self.0)
    }

    /// Returns the hash under which the account stores the code. A fast hash is enough for 100
    /// random bits, and the salt prevents one search from covering every account.
    #[must_use]
    pub fn hash(&self, account: &AccountId) -> Digest {
        let statement = Statement::new("tidemark recovery code v1").text(account.as_str());
        let bytes = Zeroizing::new(statement.text(&self.0).finish());
        sha256(&bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SeededEntropy;

    const CODE: &str = "7K3QD-0M2XA-91BZT-C4HNW";

    fn hash(typed: &str, account: &str) -> Digest {
        let code = RecoveryCode::parse(typed).unwrap();
        code.hash(&AccountId::parse(account).unwrap())
    }

    #[test]
    fn recovery_code_has_four_groups_of_five_random_symbols() {
        let entropy = SeededEntropy::new(3);
        let [one, other] = [(); 2].map(|()| RecoveryCode::random(&entropy).text());
        assert_eq!(one.split('-').map(str::len).collect::<Vec<_>>(), [5; 4]);
        assert_ne!(*one, *other);
        assert_eq!(*RecoveryCode::parse(&one).unwrap().text(), *one);
    }

    #[test]
    fn recovery_code_parsing_tolerates_case_separators_width_and_lookalike_letters() {
        for typed in [
            "7k3qd0m2xa91bztc4hnw",
            " 7K3QD OM2XA\u{a0}9IBZT\u{2013}C4HNW\r\n",
            "７ｋ３ＱＤ－ｏｍ２ｘａ－９ｌＢＺＴ－Ｃ４ＨＮＷ",
        ] {
            assert_eq!(hash(typed, "C1U1"), hash(CODE, "C1U1"), "{typed:?}");
        }
        for typed in [
            "",
            "7K3QD-0M2XA",
            "7K3QD-0M2XA-91BZT-C4HNW0",
            "7K3QD-0M2XA-91BZT-C4HNU",
        ] {
            assert!(RecoveryCode::parse(typed).is_none(), "{typed:?}");
        }
    }

    #[test]
    fn recovery_code_hash_is_stable_and_salted_with_the_account() {
        assert_eq!(
            data_encoding::HEXLOWER.encode(&hash(CODE, "c1u1").0),
            "210b52aaa10c85fad07acedc83b7026de8f616e993838b52d8f40d1174c15cdb"
        );
        assert_ne!(hash(CODE, "C1U1"), hash(CODE, "C1U2"));
    }
}
