//! The operations that one step-up covers, as the console and the step-up's pages both need them.
//!
//! This file reads the requests that one upload created, and finds those that a checker approves.

pub(crate) mod codes;
pub(crate) mod suspension;

use proto::admin::v1::change_act::Act;
use proto::admin::v1::{
    AccessConfirmation, ChangeRequest, ChangeRequestState, ListChangeRequestsRequest,
};
use serde::{Deserialize, Serialize};

use crate::i18n::ConsoleTexts;
use crate::keys::fingerprint;
use crate::web::{Failure, Login, Visit};

/// The most requests that the cluster takes in one batch. They also fit one page of a list.
pub(crate) const BATCH_MAX: usize = 500;

/// Reads the batch of the request with this id.
pub(crate) async fn read(
    v: &Visit,
    login: &Login,
    id: &str,
) -> Result<Vec<ChangeRequest>, Failure> {
    let request = ListChangeRequestsRequest {
        parent: login.participant(),
        batch: format!("changeRequests/{id}"),
        page_size: i32::try_from(BATCH_MAX).unwrap_or_default(),
        ..Default::default()
    };
    Ok(v.call_as(&login.token, request).await?.change_requests)
}

pub(crate) fn is_open(request: &ChangeRequest) -> bool {
    request.state() == ChangeRequestState::Open
}

/// Returns the access that the request confirms, if it is part of an access review.
pub(crate) fn confirmation(request: &ChangeRequest) -> Option<&AccessConfirmation> {
    let Act::ConfirmAccess(access) = request.act.as_ref()?.act.as_ref()? else {
        return None;
    };
    Some(access)
}

/// The names of the requests that the reader could approve. They include a review's changed accounts,
/// which the cluster leaves out, so that a change during the step-up does not waste it.
pub(crate) fn approvable(batch: &[ChangeRequest]) -> Vec<String> {
    let open = batch.iter().filter(|it| is_open(it));
    let approvable = open.filter(|it| {
        it.approval_refusal.is_empty() || confirmation(it).is_some_and(|one| one.left_out)
    });
    approvable.map(|it| it.name.clone()).collect()
}

/// The requests that a checker was shown. A cookie has no room for their names.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Shown {
    /// The id of one request of the batch.
    pub(crate) batch: String,
    pub(crate) fingerprint: String,
}

impl Shown {
    pub(crate) fn fingerprint_of(names: &[String]) -> String {
        fingerprint(&[names.join(" ").as_bytes()])
    }

    /// Returns the requests' names, unless the batch has changed since it was shown.
    pub(crate) async fn names(&self, v: &Visit, login: &Login) -> Result<Vec<String>, Failure> {
        let names = approvable(&read(v, login, &self.batch).await?);
        if Self::fingerprint_of(&names) != self.fingerprint {
            let t = ConsoleTexts::get(v.language());
            return Err(Failure::Invalid(t.batch_changed));
        }
        Ok(names)
    }
}
