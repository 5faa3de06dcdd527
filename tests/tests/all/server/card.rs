//! A card login does the same work for every user id (S23): the certificate chain and the signature
//! are verified even if the account does not exist.

use std::fmt;
use std::sync::{Arc, Mutex};

use tests::cluster::{Cluster, Shape};
use tonic_types::StatusExt;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

use super::support::{advance, at, issue_card, log_in_with};

/// Captures the edge's log lines about cards.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.push_str(&format!("{field}={value:?} "));
    }
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "server::edge::card"
    }
    fn new_span(&self, _span: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _span: &Id, _values: &Record<'_>) {}
    fn record_follows_from(&self, _span: &Id, _follows: &Id) {}
    fn event(&self, event: &Event<'_>) {
        let mut line = Line(String::new());
        event.record(&mut line);
        self.0.lock().unwrap().push(line.0);
    }
    fn enter(&self, _span: &Id) {}
    fn exit(&self, _span: &Id) {}
}

#[test]
fn card_signature_is_verified_even_for_an_unknown_user_id_s23() {
    let log = Log::default();
    let subscriber = log.clone();
    // Only this runtime's threads log here, because another test sets the global subscriber.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .on_thread_start(move || {
            std::mem::forget(tracing::subscriber::set_default(subscriber.clone()));
        })
        .build()
        .unwrap();
    let response = runtime.block_on(async {
        let cluster = Cluster::small(Shape::TwoCentres).await;
        advance(&cluster, at(18, 1)).await;
        let card = issue_card(&cluster, "K11");
        let response = log_in_with(&cluster, "C00001U9", "low tide at noon", &card).await;
        cluster.end().await;
        response
    });
    let refused = response.unwrap_err();
    let info = refused.get_details_error_info().unwrap();
    assert_eq!(info.reason, "CREDENTIALS_REJECTED");
    let lines = log.0.lock().unwrap().join("\n");
    assert!(lines.contains("card verification failed"), "{lines:?}");
    // The signature is the last check, so all other checks have run.
    assert!(
        lines.contains("the signature over the challenge"),
        "{lines:?}"
    );
}
