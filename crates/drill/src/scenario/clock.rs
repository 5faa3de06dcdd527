//! The cluster's clock. A drill advances a simulated clock, and waits for a real one.

use std::sync::Once;
use std::time::Duration;

use client::{Endpoint, RequestIds, rpc};
use domain::UnixMs;
use proto::operator::v1::clock_service_client::ClockServiceClient;
use proto::operator::v1::{AdvanceClockRequest, GetClockRequest};

use super::connections::pool;
use super::step::{POLL_INTERVAL, StepError};
use toolkit::exit::Failure;
use toolkit::render::wire;

/// How long a node may take to apply a clock change, including a restart.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(20);

/// The cluster's clock, read and set through operator endpoints.
pub struct Clock {
    endpoints: Vec<Endpoint>,
    ids: RequestIds,
    first_reading: Once,
}

impl Clock {
    /// Creates the clock. It shows this machine's time until it has been read.
    #[must_use]
    pub fn new(endpoints: Vec<Endpoint>) -> Self {
        Self {
            endpoints,
            ids: RequestIds::default(),
            first_reading: Once::new(),
        }
    }

    /// Returns a new request id that carries the cluster's time.
    pub fn request_id(&self) -> String {
        self.ids.mint().to_string()
    }

    /// Reads the cluster's time.
    pub async fn now(&self) -> Result<UnixMs, Failure> {
        self.read(&self.endpoints).await?;
        Ok(self.estimate())
    }

    /// Whether the cluster was initialised with a simulated clock, and so is not in production.
    ///
    /// # Errors
    /// If no node responds.
    pub async fn is_simulated(&self) -> Result<bool, Failure> {
        let (_, simulated) = self.read(&self.endpoints).await?;
        Ok(simulated)
    }

    /// Returns the latest reading plus the time since, without calling a node.
    #[must_use]
    pub fn estimate(&self) -> UnixMs {
        UnixMs(self.ids.now_ms())
    }

    /// Returns once every node's clock shows `at` or later.
    pub async fn until(&self, at: UnixMs) -> Result<(), Failure> {
        let simulated = self.is_simulated().await?;
        let now = self.estimate();
        if now >= at {
            return Ok(());
        }
        if !simulated {
            tokio::time::sleep(Duration::from_millis(at.since(now))).await;
            return Ok(());
        }
        let message = AdvanceClockRequest {
            request_id: self.request_id(),
            clock_time: Some(wire::timestamp(at)),
        };
        let advanced = pool(&self.endpoints)
            .send(message, rpc!(ClockServiceClient::advance_clock))
            .await;
        // A node refuses a time that has passed, as when a retry follows a lost response.
        if let Err(error) = advanced
            && !self
                .read(&self.endpoints)
                .await
                .is_ok_and(|(now, _)| now >= at)
        {
            return Err(StepError::from(error).into());
        }
        for endpoint in &self.endpoints {
            self.wait_for_node(endpoint, at).await?;
        }
        Ok(())
    }

    /// Waits until a node shows `at`. A node that rejects the read catches up before it serves.
    async fn wait_for_node(&self, endpoint: &Endpoint, at: UnixMs) -> Result<(), Failure> {
        let node = std::slice::from_ref(endpoint);
        let caught_up = async {
            while self.read(node).await.is_ok_and(|(now, _)| now < at) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(FOLLOW_TIMEOUT, caught_up)
            .await
            .map_err(|_| {
                Failure::pre_check(format!(
                    "the clock of node {} did not reach {at} within {} s",
                    endpoint.node,
                    FOLLOW_TIMEOUT.as_secs()
                ))
                .next("tidemark status --nodes")
            })
    }

    /// Returns a node's time, and whether it is simulated.
    async fn read(&self, endpoints: &[Endpoint]) -> Result<(UnixMs, bool), Failure> {
        let response = pool(endpoints)
            .send(GetClockRequest {}, rpc!(ClockServiceClient::get_clock))
            .await;
        let response = response.map_err(StepError::from)?;
        let now = wire::unix_ms(response.clock_time.as_ref());
        // A simulated clock may start in the past. After that it never goes back.
        self.first_reading
            .call_once(|| self.ids.set_cluster_time(now.0));
        self.ids.advance_to(now.0);
        Ok((now, response.simulated))
    }
}
