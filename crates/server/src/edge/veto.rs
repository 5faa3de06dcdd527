//! Lets the main line block logins and tokens in a shadow drill, whose branch runs beside
//! production and does not see later changes such as a suspension.

use std::sync::Arc;

use domain::auth::factor::Method;
use domain::schedule::session::shadow;
use domain::{AccountId, State, UnixMs};

use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::CallHead;

/// The main line's latest state, if the call is for a shadow drill. Other calls need no such check.
#[derive(Default)]
pub(crate) struct MainLineVeto(Option<Arc<State>>);

impl MainLineVeto {
    /// Reads the main line if the call is for a shadow drill. Refuses the call if the read fails.
    pub(crate) async fn read(edge: &Edge, call: &CallHead) -> Result<Self, Refusal> {
        if !call.is_shadow {
            return Ok(Self(None));
        }
        let (_, main) = edge.router().read_main().await?;
        Ok(Self(Some(main)))
    }

    /// The main line's latest state, if the call is for a shadow drill.
    pub(crate) fn main_state(&self) -> Option<&Arc<State>> {
        self.0.as_ref()
    }

    /// Whether the main line lets the account log in with this method. `served` is the state of the
    /// line that serves the call.
    pub(crate) fn allows(&self, served: &State, login: (&AccountId, Method), now: UnixMs) -> bool {
        let main = self.0.as_deref();
        main.is_none_or(|main| shadow::main_line_allows(main, served, login, now))
    }
}
