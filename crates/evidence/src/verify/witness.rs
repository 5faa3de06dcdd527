//! Checks and describes the witness's grant in the bundle of a promotion.

use data_encoding::HEXLOWER;
use domain::ClusterId;
use domain::audit::Row;
use domain::topology::promotion::Terms;
use serde::Serialize;

use super::claims::{Basis, Claim, LossList, signer};
use crate::detail;

/// A promotion under the witness's grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct WitnessedPromotion {
    /// Whether the secondary promoted itself under the standing order.
    pub automatic: bool,
    /// The operators who signed the standing order, or else the promotion order.
    pub signers: Vec<String>,
    /// The witness's public key.
    pub key: String,
    /// The grant's sequence number at the witness.
    pub sequence: u64,
    /// The epoch that the grant ends.
    pub epoch: u64,
    /// The number of the primary's tenure within that epoch.
    pub generation: u64,
    /// The primary that the grant replaces.
    pub old_primary: String,
    /// The witness's signature, in hexadecimal.
    pub signature: String,
    /// The reason why the grant proves nothing, if any.
    #[serde(skip)]
    problem: Option<&'static str>,
    #[serde(skip)]
    outcome: String,
}

impl WitnessedPromotion {
    /// Returns `None` unless the row is a promotion with a grant.
    pub(crate) fn new(
        cluster: ClusterId,
        promoted: &Row,
        terms: Option<&Terms>,
        loss: LossList,
    ) -> Option<Self> {
        let claim = detail::witness_claim(promoted)?;
        let (grant, tenure) = (&claim.grant, claim.grant.record.tenure.as_ref());
        let ended = detail::ended_epoch(promoted).unwrap_or_default();
        let epoch = terms.map_or(ended.saturating_add(1), |terms| terms.epoch);
        let problem = if !credential::witness::verify(cluster, grant) {
            Some("the witness's signature is invalid for this cluster")
        } else if !detail::is_granted(promoted, epoch) {
            Some("the witness's grant does not allow this promotion")
        } else {
            None
        };
        let writes = match (problem, loss) {
            (None, LossList::NothingLost) => "No acknowledged write was lost",
            (Some(_), _) => "The grant proves nothing about the loss",
            (None, LossList::NotListed | LossList::Provisional | LossList::Final) => {
                "The old primary degraded despite the grant, or the secondary had lost data, so \
                 acknowledged writes may be missing"
            }
        };
        let tokens = promoted.disruption().map_or_else(
            || "no token".to_owned(),
            |one| {
                format!(
                    "every token: {} on the main line, and any of a branch",
                    one.tokens_ended
                )
            },
        );
        let approvals = promoted.approved.iter().flat_map(|approved| &approved.by);
        let signers = approvals.filter_map(|signed| signer(cluster, signed).ok());
        Some(Self {
            automatic: claim.standing_order.is_some(),
            signers: signers.collect(),
            key: grant.witness.to_string(),
            sequence: grant.record.sequence,
            epoch: tenure.map_or(0, |tenure| tenure.epoch),
            generation: tenure.map_or(0, |tenure| tenure.generation),
            old_primary: tenure.map_or_else(String::new, |tenure| tenure.primary.to_string()),
            signature: HEXLOWER.encode(&grant.signature),
            problem,
            outcome: format!("{writes}. The promotion ended {tokens}."),
        })
    }

    pub(crate) fn claim(&self) -> Claim {
        // A standing order names the witness's key. Otherwise only the nodes link it to the cluster.
        let basis = match self.automatic {
            true => Basis::Recomputed,
            false => Basis::Nodes,
        };
        let found = match self.problem {
            Some(problem) => Err(problem.to_owned()),
            None => Ok(format!("grant {} of witness {}", self.sequence, self.key)),
        };
        let what = "The witness signed a grant for this promotion";
        Claim::new("witness-grant", what, basis, found)
    }

    /// The promotion as labelled values for people.
    #[must_use]
    pub fn lines(&self) -> Vec<(&'static str, String)> {
        let signers = self.signers.join(", ");
        let by = match self.automatic {
            true => format!("the secondary itself, under the standing order of {signers}"),
            false => format!("operators {signers}"),
        };
        let grant = format!(
            "number {}, to replace {} (epoch {}, generation {}); signature {}",
            self.sequence, self.old_primary, self.epoch, self.generation, self.signature
        );
        let fencing = "by the grant and the read lease, without contacting the old primary";
        vec![
            ("Promoted by", by),
            ("Witness", self.key.clone()),
            ("Witness's grant", grant),
            ("Fencing", fencing.to_owned()),
            ("Outcome", self.outcome.clone()),
        ]
    }
}
