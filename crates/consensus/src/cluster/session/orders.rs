//! Stores this node's Paxos votes on orders to open a session without the primary.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use domain::schedule::session::unplanned::Order;
use domain::{LineId, SessionId};

use crate::cluster::{Error, LocalNode, blocking};
use crate::runtime::locks::lock;
use crate::storage::{files, identity, layout};

const CONTEXT: &[u8] = b"unplanned";

const EXTENSION: &str = "unplanned";

/// A node's durable Paxos votes on opening one session without the primary.
pub(crate) type Record = paxos_rules::Acceptor<Order>;

/// Stores this node's Paxos votes and decisions on opening a session without the primary.
pub struct OrderStore {
    local: Arc<LocalNode>,
    records: Mutex<BTreeMap<SessionId, Record>>,
    /// Locked while a Paxos record changes, and while its session's genesis is written or deleted.
    pub(super) change: tokio::sync::Mutex<()>,
}

impl OrderStore {
    pub(crate) fn new(local: &Arc<LocalNode>, records: BTreeMap<SessionId, Record>) -> Self {
        Self {
            local: Arc::clone(local),
            records: Mutex::new(records),
            change: tokio::sync::Mutex::default(),
        }
    }

    /// The order to open this session without the primary, if the centre's nodes have agreed on
    /// one.
    #[must_use]
    pub fn order(&self, session: &SessionId) -> Option<Order> {
        lock(&self.records).get(session)?.decided().cloned()
    }

    pub(crate) fn acceptor(&self, session: &SessionId) -> Record {
        lock(&self.records)
            .get(session)
            .cloned()
            .unwrap_or_default()
    }

    /// Whether the session may have been opened without the primary, so that its genesis must be
    /// kept. A vote in this epoch is enough: a majority may have agreed without this node learning
    /// of it.
    pub(crate) fn may_be_ordered(&self, session: &SessionId) -> bool {
        let epoch = self.local.main().reference().epoch;
        lock(&self.records).get(session).is_some_and(|record| {
            let accepted = record.accepted();
            record.decided().is_some() || accepted.is_some_and(|(_, order)| order.epoch == epoch)
        })
    }

    /// The revision of the session that this node has voted to open, if any.
    pub(crate) fn voted_revision(&self, session: &SessionId) -> Option<u64> {
        let records = lock(&self.records);
        let (_, order) = records.get(session)?.accepted()?;
        Some(order.revision)
    }

    /// Every agreed order to open a session without the primary.
    #[must_use]
    pub fn orders(&self) -> Vec<Order> {
        let records = lock(&self.records);
        records
            .values()
            .filter_map(Record::decided)
            .cloned()
            .collect()
    }

    pub(crate) async fn store_record(
        &self,
        session: &SessionId,
        record: Record,
    ) -> Result<(), Error> {
        let (path, written) = (path(self.local.data(), session), record.clone());
        blocking(move || Ok(identity::write_record(&path, CONTEXT, &written)?)).await?;
        lock(&self.records).insert(session.clone(), record);
        Ok(())
    }

    /// Deletes the Paxos record of a session whose branch was dropped. The caller holds `change`.
    pub(crate) async fn forget_order(&self, session: &SessionId) -> Result<(), Error> {
        let path = path(self.local.data(), session);
        blocking(move || Ok(layout::remove_file(&path)?)).await?;
        lock(&self.records).remove(session);
        Ok(())
    }

    /// Whether the line is the branch of a session that was opened without the primary, and that
    /// the main line has not ended yet.
    #[must_use]
    pub fn runs_unplanned(&self, line: &LineId) -> bool {
        let LineId::Branch { session, genesis } = line else {
            return false;
        };
        let order = self.order(session);
        let main = self.local.main();
        // After a promotion, an order to open a session no longer counts if it is from an earlier
        // epoch.
        let is_own = order.is_some_and(|order| {
            order.genesis == *genesis && order.epoch == main.reference().epoch
        });
        let state = main.state();
        is_own
            && state.plan(session).is_none_or(|plan| {
                (plan.is_replaceable_by_order() && !plan.was_never_opened())
                    || plan.is_unplanned_and_unfinished()
            })
    }
}

fn path(data: &Path, session: &SessionId) -> PathBuf {
    layout::genesis(data, session).with_extension(EXTENSION)
}

/// Reads all Paxos records from disk. Blocks.
///
/// # Errors
/// `Damaged`. The node must not start then, because it could contradict its earlier votes.
pub(crate) fn read(data: &Path) -> Result<BTreeMap<SessionId, Record>, Error> {
    let mut records = BTreeMap::new();
    let files = files::read_dir(data.join("genesis")).into_iter().flatten();
    for file in files.flatten().map(|file| file.path()) {
        let session = file
            .file_stem()
            .filter(|_| file.extension().is_some_and(|kind| kind == EXTENSION))
            .and_then(|name| SessionId::parse(name.to_str()?).ok());
        let Some(session) = session else { continue };
        if let Some(record) = identity::read_record(&file, CONTEXT)? {
            records.insert(session, record);
        }
    }
    Ok(records)
}
