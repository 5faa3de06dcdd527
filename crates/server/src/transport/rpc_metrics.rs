//! Response counts and latencies per gRPC method.

use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use tonic::{Code, Status};

use crate::transport::method_table::Rpc;

/// The bounds of the latency histogram, in seconds. They range from below a password hash (about 20
/// ms) to the seconds that a call waits when the secondary stops responding.
const BOUNDS: [f64; 10] = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0];

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResponseLabels {
    call: Arc<String>,
    code: CodeLabel,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct CodeLabel(Code);

impl EncodeLabelValue for CodeLabel {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> fmt::Result {
        write!(encoder, "{:?}", self.0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MethodLabel {
    call: Arc<String>,
}

/// Counts and latencies of responses since the node started. Clones share them. Calls to unknown
/// methods are not recorded, so a caller cannot create unlimited metric series.
#[derive(Debug, Clone)]
pub struct RpcMetrics {
    counts: Family<ResponseLabels, Counter>,
    seconds: Family<MethodLabel, Histogram, fn() -> Histogram>,
}

impl Default for RpcMetrics {
    fn default() -> Self {
        Self {
            counts: Family::default(),
            seconds: Family::new_with_constructor(|| Histogram::new(BOUNDS)),
        }
    }
}

impl RpcMetrics {
    /// Counts a response. If its headers have no gRPC status, the call succeeded or started a
    /// stream, so it counts as `Ok`.
    pub(crate) fn record(&self, rpc: &Rpc, head: &HeaderMap, took: Duration) {
        let code = head
            .get(Status::GRPC_STATUS)
            .map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()));
        #[cfg(debug_assertions)]
        if code != Code::Ok {
            super::reason_record::append(&rpc.label, head);
        }
        let call = Arc::clone(&rpc.label);
        let method = MethodLabel { call: call.clone() };
        self.seconds
            .get_or_create(&method)
            .observe(took.as_secs_f64());
        let code = CodeLabel(code);
        self.counts
            .get_or_create(&ResponseLabels { call, code })
            .inc();
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Responses, by method and gRPC code";
        registry.register("answers", help, self.counts.clone());
        let help = "Time from request headers to response headers";
        registry.register("answer_seconds", help, self.seconds.clone());
    }
}
