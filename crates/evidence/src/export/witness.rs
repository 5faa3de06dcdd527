//! Verifies the witness's records, and the operations that depend on them, in an exported trail.
//!
//! The founding record and the operators' changes determine the witness in force. An export that
//! starts after them takes the witness from its first signed record.

use domain::access::approval::Act;
use domain::audit::{Facts, Kind, Row, Verdict};
use domain::topology::witness::{Change, Grant, Record, Settings, SignedRecord, WitnessKey};
use domain::{ClusterId, LogId};
use serde::Serialize;

use crate::detail;

/// The most records whose signatures can wait for the cluster's id.
const PENDING_MAX: usize = 100_000;

/// The part of a verified export that concerns the witness.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct WitnessSummary {
    /// The number of grants to degrade or to promote.
    pub grants: u64,
    /// The number of promotions under a standing order.
    pub automatic_promotions: u64,
    /// A witness that signed records, but whose appointment precedes the export.
    pub assumed_key: Option<String>,
}

/// The witness in force.
#[derive(Debug, Clone)]
struct CurrentWitness {
    key: WitnessKey,
    /// `None` if they precede the export.
    settings: Option<Settings>,
    last: Option<Record>,
    /// The sequence number of the last grant that the primary gave up.
    spent: Option<u64>,
}

impl CurrentWitness {
    fn new(key: WitnessKey) -> Self {
        Self {
            key,
            settings: None,
            last: None,
            spent: None,
        }
    }
}

/// Follows the witness through a trail, row by row.
#[derive(Debug, Clone, Default)]
pub(super) struct WitnessVerifier {
    current: Option<CurrentWitness>,
    /// Whether the export has shown if there is a witness.
    is_known: bool,
    epoch: Option<u64>,
    /// The log entry of the previous row, if that row overrode the witness.
    overridden_in: Option<LogId>,
    /// Records with unverified signatures, each with its row's sequence number. A signature covers
    /// the cluster's id, which only approvals and checkpoints name.
    pending: Vec<(u64, SignedRecord)>,
    summary: WitnessSummary,
}

impl WitnessVerifier {
    pub(super) fn into_summary(self) -> WitnessSummary {
        self.summary
    }

    /// Verifies the signatures of the records since the last call.
    ///
    /// # Errors
    /// The sequence number of the first row with an invalid signature.
    pub(super) fn verify_signatures(&mut self, cluster: ClusterId) -> Result<(), u64> {
        for (sequence, signed) in self.pending.drain(..) {
            if !credential::witness::verify(cluster, &signed) {
                return Err(sequence);
            }
        }
        Ok(())
    }

    /// Checks a row, except for signatures. The caller has verified its approvals.
    ///
    /// # Errors
    /// A description of the violation.
    pub(super) fn verify_row(&mut self, row: &Row) -> Result<(), &'static str> {
        let is_overridden = self.overridden_in.take() == Some(row.log);
        if row.verdict != Verdict::Done {
            return Ok(());
        }
        let is_founding = !self.is_known && matches!(row.kind, Kind::Founded | Kind::Restored);
        if is_founding {
            (self.is_known, self.epoch) = (true, Some(1));
        }
        match (row.kind, row.facts.as_deref()) {
            (Kind::Founded, Some(Facts::WitnessChange(change))) if is_founding => {
                self.apply_change(change);
            }
            (Kind::Restored, Some(Facts::RestoredWitness { settings, .. })) if is_founding => {
                self.apply_change(&Change::Set(settings.clone()));
            }
            (Kind::WitnessChanged, Some(Facts::WitnessChange(change))) => {
                if !is_approved(row, &Act::Witness(change.clone())) {
                    return Err("its change of the witness differs from the approved one");
                }
                self.apply_change(change);
                self.overridden_in = change.fencing().map(|_| row.log);
            }
            (
                Kind::WitnessRecorded | Kind::ProtectionDegraded | Kind::ProtectionRecovered,
                Some(Facts::WitnessRecord(used)),
            ) => self.verify_record(row, &used.signed())?,
            (Kind::WitnessChanged | Kind::WitnessRecorded, _)
            | (
                _,
                Some(
                    Facts::WitnessChange(_)
                    | Facts::WitnessRecord(_)
                    | Facts::RestoredWitness { .. },
                ),
            ) => {
                return Err("its kind does not match its facts about the witness");
            }
            (Kind::ProtectionDegraded, _) if self.current.is_some() && !is_overridden => {
                return Err("replication degraded without the witness's grant or an override");
            }
            (Kind::Promoted, _) => self.verify_promotion(row)?,
            (Kind::NodesChanged, _) => self.verify_reinstatement(row)?,
            _ => {}
        }
        Ok(())
    }

    fn apply_change(&mut self, change: &Change) {
        match change {
            Change::Set(settings) => {
                let kept = self.current.take().filter(|old| old.key == settings.key);
                let mut witness = kept.unwrap_or_else(|| CurrentWitness::new(settings.key));
                witness.settings = Some(settings.clone());
                self.current = Some(witness);
            }
            Change::Remove(_) => self.current = None,
            Change::Override(_) => return,
        }
        self.is_known = true;
    }

    /// Checks that the record is from the witness in force and is not outdated, and queues it.
    fn accept(
        &mut self,
        row: &Row,
        signed: &SignedRecord,
    ) -> Result<&mut CurrentWitness, &'static str> {
        if !std::mem::replace(&mut self.is_known, true) {
            self.current = Some(CurrentWitness::new(signed.witness));
            self.summary.assumed_key = Some(signed.witness.to_string());
        }
        let witness = self.current.as_mut();
        let witness = witness.filter(|witness| witness.key == signed.witness);
        let witness = witness.ok_or("its record is not from the witness in force")?;
        let (record, last) = (&signed.record, witness.last.as_ref());
        if record.check_follows(last).is_err() {
            return Err("its record of the witness is older than an earlier row's");
        }
        if self.pending.len() >= PENDING_MAX {
            return Err("too many records of the witness precede the first checkpoint");
        }
        self.pending.push((row.sequence, signed.clone()));
        self.summary.grants += u64::from(record.grant.is_some() && last != Some(record));
        Ok(witness)
    }

    fn verify_record(&mut self, row: &Row, signed: &SignedRecord) -> Result<(), &'static str> {
        let (record, epoch) = (&signed.record, self.epoch);
        let witness = self.accept(row, signed)?;
        let granted_in = record.tenure.as_ref().map(|tenure| tenure.epoch);
        let is_usable = record.grant == Some(Grant::Degrade)
            && granted_in.is_some_and(|granted| epoch.is_none_or(|epoch| epoch == granted))
            && witness.spent != Some(record.sequence);
        if row.kind != Kind::WitnessRecorded && !is_usable {
            return Err("its record of the witness is not a current grant to degrade");
        }
        if row.kind == Kind::ProtectionRecovered {
            witness.spent = Some(record.sequence);
        }
        witness.last = Some(record.clone());
        Ok(())
    }

    fn verify_reinstatement(&self, row: &Row) -> Result<(), &'static str> {
        let Some(order) = detail::standing_order(row) else {
            return Ok(());
        };
        let is_in_force = self.current.as_ref().map_or(!self.is_known, |witness| {
            witness.key == order.key && witness.settings.as_ref().is_none_or(|known| known == order)
        });
        match order.unattended && is_in_force && is_approved(row, &order.act()) {
            true => Ok(()),
            false => Err("no standing order in force allows its reinstatement"),
        }
    }

    fn verify_promotion(&mut self, row: &Row) -> Result<(), &'static str> {
        let ended = self.epoch.or_else(|| detail::ended_epoch(row));
        self.epoch = ended.map(|ended| ended.saturating_add(1));
        let Some(claim) = detail::witness_claim(row) else {
            return Ok(());
        };
        if !self
            .epoch
            .is_some_and(|epoch| detail::is_granted(row, epoch))
        {
            return Err("the witness's grant does not allow this promotion");
        }
        let witness = self.accept(row, &claim.grant)?;
        let Some(order) = &claim.standing_order else {
            return Ok(());
        };
        let in_force = witness.settings.get_or_insert_with(|| order.clone());
        if *in_force != *order || !is_approved(row, &order.act()) {
            return Err("its standing order is not for the witness's settings in force");
        }
        self.summary.automatic_promotions += 1;
        Ok(())
    }
}

fn is_approved(row: &Row, act: &Act) -> bool {
    let approved = row.approved.as_ref();
    approved.is_some_and(|approved| approved.act == act.digest())
}
