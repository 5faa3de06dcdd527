//! The read log: an audit trail of the reads at this node, hash-chained and signed like a line's.
//!
//! Each node keeps its own read log, because a Raft entry per read would cost a round of
//! replication and fail without a leader. A read that cannot be recorded is refused. Token checks
//! are not recorded. The log also counts the attempts that were refused because no session was
//! open, and the failed authentications of OpenID Connect clients.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use consensus::storage::audit::{self, Candidates, Selector, Trail};
use credential::keys::checkpoint;
use domain::audit::help_desk::Cause;
use domain::audit::{Facts, Head, Kind, Row, Verdict};
use domain::directory::account::Account;
use domain::primitives::id::{AccountId, ApplicationId, ParticipantId};
use domain::{Actor, LogId, State, UnixMs};

use crate::convert::status::Refusal;
use crate::edge::request::CallHead;
use crate::identity::Caller;

/// The read log of one node. Clones share it.
#[derive(Debug, Clone)]
pub struct ReadLog(Arc<ReadLogInner>);

#[derive(Debug)]
struct ReadLogInner {
    node: consensus::Node,
    trail: Trail,
    trail_id: checkpoint::Trail,
    /// The last record's time. It keeps the times in order if the clock steps back slightly.
    last: Mutex<UnixMs>,
    /// The clients that failed to authenticate in this minute, with their unrecorded failures.
    /// Unregistered ids share `None`, which bounds the map.
    client_failures: Mutex<BTreeMap<Option<ApplicationId>, u32>>,
}

/// The caller, person and RPC that a read is attributed to.
#[derive(Debug, Clone)]
struct Reader {
    actor: String,
    by: String,
    participant: Option<ParticipantId>,
    rpc: String,
}

impl Reader {
    fn from_call(call: &CallHead, state: &State) -> Self {
        let actor = call.caller.actor().to_string();
        let token = match &call.caller {
            Caller::FrontEnd(..) => call.token,
            Caller::BackEnd(_) | Caller::Operator(_) | Caller::Node(_) | Caller::Script(_) => None,
        };
        let person = token.and_then(|id| state.tokens().get(&id, state.header().clock));
        let path = call.rpc.path;
        Self {
            by: person.map_or_else(|| actor.clone(), |token| token.account.to_string()),
            participant: person.map(|token| token.participant.clone()),
            rpc: path.rsplit('/').next().unwrap_or(path).to_owned(),
            actor,
        }
    }

    fn row(&self, kind: Kind, account: Option<AccountId>, detail: &str) -> Row {
        let detail = format!("{} {}", self.rpc, detail.trim());
        Row {
            by: self.by.clone(),
            account,
            participant: self.participant.clone(),
            ..row(kind, &self.actor, detail)
        }
    }
}

/// Builds a row with no account. `append` fills in its sequence number, chain hash and time.
fn row(kind: Kind, actor: &str, detail: String) -> Row {
    Row {
        sequence: 0,
        previous: domain::Digest::ZERO,
        log: LogId::default(),
        at: UnixMs(0),
        session: None,
        kind,
        verdict: Verdict::Done,
        actor: actor.to_owned(),
        by: actor.to_owned(),
        account: None,
        participant: None,
        class: None,
        portal: None,
        method: None,
        repeat: None,
        removed: None,
        detail: Some(detail),
        access: None,
        approval: None,
        approved: None,
        facts: None,
        address: None,
        attempt: None,
        rules: None,
        reason: None,
        ordered_by: Vec::new(),
    }
}

/// Returns the number of refused attempts that the row records. It is 0 unless
/// `ReadLog::record_refused` wrote the row.
pub(crate) fn refused_count(row: &Row) -> u64 {
    match row.read_facts() {
        Some(Facts::RefusedAttempts { count }) => count,
        Some(_) | None => 0,
    }
}

/// Tracks a running watch stream. Dropping it records the end of the watch in the read log.
#[derive(Debug)]
pub struct WatchRecord {
    log: ReadLog,
    reader: Reader,
    count: usize,
}

impl WatchRecord {
    /// Adds to the number of events sent to the watcher.
    pub fn count(&mut self, sent: usize) {
        self.count = self.count.saturating_add(sent);
    }
}

impl Drop for WatchRecord {
    fn drop(&mut self) {
        let detail = format!("told {}", self.count);
        let row = self.reader.row(Kind::WatchEnded, None, &detail);
        if let Err(error) = self.log.append(row) {
            tracing::error!(%error, "cannot record the end of a watch in the read log; check the data disk");
        }
    }
}

impl ReadLog {
    /// Opens the trail in the node's data folder. Blocks.
    ///
    /// # Errors
    /// `Damaged`, with the file and row.
    pub fn open(node: &consensus::Node) -> Result<Self, audit::Error> {
        let trail = node.audit().read_log()?;
        let head = trail.head();
        let last = trail.rows(head.sequence.saturating_sub(1)..head.sequence, 1)?;
        Ok(Self(Arc::new(ReadLogInner {
            node: node.clone(),
            trail,
            trail_id: checkpoint::Trail::Reads {
                cluster: node.cluster(),
                node: node.id(),
            },
            last: Mutex::new(last.first().map_or(UnixMs(0), |row| row.at)),
            client_failures: Mutex::default(),
        })))
    }

    /// The id by which signed checkpoints refer to this audit trail.
    #[must_use]
    pub fn trail(&self) -> checkpoint::Trail {
        self.0.trail_id.clone()
    }

    /// The head of the hash chain.
    #[must_use]
    pub fn head(&self) -> Head {
        self.0.trail.head()
    }

    /// The damage that the background verification found, if any.
    #[must_use]
    pub fn damage(&self) -> Option<audit::Error> {
        self.0.trail.damage()
    }

    /// Fsyncs the appended records. Blocks.
    ///
    /// # Errors
    /// If the fsync fails.
    pub fn sync(&self) -> Result<(), audit::Error> {
        self.0.trail.sync()
    }

    /// Returns up to `rows_max` records, starting at sequence number `from`.
    ///
    /// # Errors
    /// `LOG_DAMAGED`.
    pub async fn page(&self, from: u64, rows_max: u32) -> Result<Vec<Row>, Refusal> {
        Ok(self.search(from, Selector::default(), rows_max).await?.rows)
    }

    /// As `page`, but uses the trail's index to skip records that cannot match `selector`.
    ///
    /// # Errors
    /// `LOG_DAMAGED`.
    pub async fn search(
        &self,
        from: u64,
        selector: Selector,
        rows_max: u32,
    ) -> Result<Candidates, Refusal> {
        let trail = self.0.trail.clone();
        let rows_max = usize::try_from(rows_max).unwrap_or(usize::MAX);
        tokio::task::spawn_blocking(move || {
            trail.search(selector.remaining(from), &selector, rows_max)
        })
        .await
        .map_err(Refusal::internal)?
        .map_err(|error| Refusal::DataLoss {
            reason: proto::ErrorReason::LogDamaged,
            what: error.to_string(),
        })
    }

    /// Appends a record. The OS has it when this function returns, and it is fsynced within a
    /// second.
    fn append(&self, mut row: Row) -> Result<(), audit::Error> {
        let state = self.0.node.main().state();
        row.rules = (state.rules().records_reasons()).then_some(state.header().rules_version);
        let now = self.0.node.time();
        let mut last = self.0.last.lock().unwrap_or_else(PoisonError::into_inner);
        let head = self.0.trail.head();
        row.sequence = head.sequence;
        row.previous = head.hash;
        // Keep record times in order, although concurrent calls may arrive slightly out of order.
        // After a larger step back, assume that the clock was corrected, and use the new time.
        let was_ahead = last.since(now) > domain::schedule::clock_repair::TOLERANCE_MS;
        row.at = if was_ahead { now } else { now.max(*last) };
        self.0.trail.append(std::slice::from_ref(&row))?;
        *last = row.at;
        Ok(())
    }

    /// Records a read that found `count` items for `filter`. Call it before sending the response.
    ///
    /// # Errors
    /// `Internal` if the record cannot be written. The data must then not be returned.
    pub fn record(
        &self,
        call: &CallHead,
        state: &State,
        filter: &str,
        count: usize,
    ) -> Result<(), Refusal> {
        self.record_for_account(call, state, filter, count, None)
    }

    /// As `record`, and names the account if the read is about a single one.
    pub(crate) fn record_for_account(
        &self,
        call: &CallHead,
        state: &State,
        filter: &str,
        count: usize,
        account: Option<AccountId>,
    ) -> Result<(), Refusal> {
        let detail = format!("{}: {count}", filter.trim());
        let reader = Reader::from_call(call, state);
        self.append_or_refuse(reader.row(Kind::Read, account, &detail))
    }

    /// Records a dry run as a read, because its result can reveal stored data.
    pub(crate) fn record_dry_run(&self, call: &CallHead, state: &State) -> Result<(), Refusal> {
        self.record(call, state, "validate only", 1)
    }

    /// Records the start of a streaming read, such as a watch. Call it before sending the first
    /// event.
    ///
    /// # Errors
    /// As `record`.
    pub fn record_watch(
        &self,
        call: &CallHead,
        state: &State,
        filter: String,
    ) -> Result<WatchRecord, Refusal> {
        let reader = Reader::from_call(call, state);
        self.append_or_refuse(reader.row(Kind::WatchBegun, None, &filter))?;
        Ok(WatchRecord {
            log: self.clone(),
            reader,
            count: 0,
        })
    }

    /// Records the number of attempts per address that were refused while no session was open.
    ///
    /// # Errors
    /// If the record cannot be written.
    pub(crate) fn record_refused(
        &self,
        counts: &[(Option<IpAddr>, u32)],
    ) -> Result<(), audit::Error> {
        let per_address = counts.iter().map(|(address, count)| {
            let from = address.map_or_else(|| "other addresses".to_owned(), |at| at.to_string());
            format!("{count} from {from}")
        });
        let per_address: Vec<String> = per_address.collect();
        let detail = format!("outside a session: {}", per_address.join(", "));
        let node = Actor::Node(self.0.node.id()).to_string();
        let mut row = row(Kind::AttemptsUnheard, &node, detail);
        let count = counts.iter().map(|(_, count)| u64::from(*count)).sum();
        row.facts = Some(Box::new(Facts::RefusedAttempts { count }));
        self.append(row)
    }

    /// Records a client's first failed authentication of the minute, and counts the others.
    pub(crate) fn record_client_failure(&self, client: Option<&ApplicationId>, problem: &str) {
        let mut counts = self
            .0
            .client_failures
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let count = counts
            .entry(client.cloned())
            .and_modify(|count| *count = count.saturating_add(1));
        let is_first = *count.or_default() == 0;
        drop(counts);
        if is_first {
            self.append_client_failure(client.map(ApplicationId::as_str), problem);
        }
    }

    /// Records that a machine's assertion was refused. The caller limits how often.
    pub(crate) fn record_machine_failure(&self, machine: &Account, cause: Cause) {
        let client = format!("the machine {}", machine.id);
        self.append_client_failure(Some(&client), cause.name());
    }

    /// Records the counted failures, and starts the next minute.
    pub(crate) fn flush_client_failures(&self) {
        let counts = std::mem::take(
            &mut *self
                .0
                .client_failures
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        );
        for (client, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            self.append_client_failure(
                client.as_ref().map(ApplicationId::as_str),
                &format!("{count} more"),
            );
        }
    }

    fn append_client_failure(&self, client: Option<&str>, problem: &str) {
        let client = client.unwrap_or("an unknown client");
        tracing::warn!(client, problem, "client authentication failed");
        let node = Actor::Node(self.0.node.id()).to_string();
        let detail = format!("client authentication failed for {client}: {problem}");
        if let Err(error) = self.append(row(Kind::AttemptsUnheard, &node, detail)) {
            tracing::error!(%error, "cannot write to the read log; check the data disk");
        }
    }

    fn append_or_refuse(&self, row: Row) -> Result<(), Refusal> {
        let appended = self.append(row);
        appended.map_err(|error| {
            Refusal::Internal(format!(
                "cannot record the read in the read log: {error}; check the data disk"
            ))
        })
    }
}
