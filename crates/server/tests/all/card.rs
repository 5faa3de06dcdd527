//! A card login does the same work for every user id (S23): the certificate chain and the signature
//! are verified even if the account does not exist.

use std::fmt;
use std::sync::{Arc, Mutex};

use crate::world::{Shape, world};
use tonic_types::StatusExt;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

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

#[tokio::test(flavor = "multi_thread")]
async fn card_is_fully_verified_even_for_an_unknown_user_id_s23() {
    let log = Log::default();
    tracing::subscriber::set_global_default(log.clone()).unwrap();
    let world = world(Shape::TwoCentres).await;
    let (_, response) = world
        .log_in_by_card("C00001U9", "low tide at noon", "K11")
        .await;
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
    world.stop().await;
}
