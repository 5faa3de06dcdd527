//! The table of RPCs that the portal calls, keyed by request type.

use client::RequestIds;
use proto::admin::v1 as admin;
use proto::admin::v1::account_service_client::AccountServiceClient as Accounts;
use proto::admin::v1::change_request_service_client::ChangeRequestServiceClient as Requests;
use proto::admin::v1::readiness_service_client::ReadinessServiceClient as Readiness;
use proto::audit::v1 as audit;
use proto::audit::v1::audit_service_client::AuditServiceClient as Audit;
use proto::auth::v1 as auth;
use proto::auth::v1::auth_service_client::AuthServiceClient as Auth;
use proto::auth::v1::authenticator_service_client::AuthenticatorServiceClient as Authenticators;
use proto::oidc::v1 as oidc;
use proto::oidc::v1::provider_service_client::ProviderServiceClient as Provider;
use proto::token::v1 as token;
use proto::token::v1::token_service_client::TokenServiceClient as Tokens;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

/// The most that a node sends. A large firm's results of a session come near it.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

type Pending<T> = std::pin::Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send>>;

/// A request message that knows its RPC.
pub(crate) trait Rpc: Clone + Send + Sync + 'static {
    type Response: Send;

    /// Set for calls that spend a code or return a secret. They are not repeated after a timeout.
    const AT_MOST_ONCE: bool = false;

    /// Fills in the request id and the person's address, if the message has them.
    fn stamp(&mut self, _ids: &RequestIds, _client_address: &str) {}

    fn send(channel: Channel, request: Request<Self>) -> Pending<Self::Response>;
}

macro_rules! rpcs {
    ($($kind:ident $service:ident.$method:ident($request:ty) -> $response:ty;)*) => {$(
        impl Rpc for $request {
            type Response = $response;

            rpcs!(@$kind);

            fn send(channel: Channel, request: Request<Self>) -> Pending<Self::Response> {
                let mut client = $service::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
                Box::pin(async move { client.$method(request).await })
            }
        }
    )*};
    (@read) => {};
    (@write) => {
        fn stamp(&mut self, ids: &RequestIds, client_address: &str) {
            self.request_id = ids.mint().to_string();
            client_address.clone_into(&mut self.client_address);
        }
    };
    (@once) => {
        const AT_MOST_ONCE: bool = true;
        rpcs!(@write);
    };
}

rpcs! {
    read Auth.list_landing_options(auth::ListLandingOptionsRequest) -> auth::ListLandingOptionsResponse;
    write Auth.begin_login(auth::BeginLoginRequest) -> auth::BeginLoginResponse;
    once Auth.verify_factor(auth::VerifyFactorRequest) -> auth::VerifyFactorResponse;
    write Auth.resend_code(auth::ResendCodeRequest) -> auth::ResendCodeResponse;
    write Auth.logout(auth::LogoutRequest) -> auth::LogoutResponse;
    write Auth.request_activation(auth::RequestActivationRequest) -> auth::RequestActivationResponse;
    once Auth.begin_initiation(auth::BeginInitiationRequest) -> auth::BeginInitiationResponse;
    once Auth.confirm_initiation(auth::ConfirmInitiationRequest) -> auth::ConfirmInitiationResponse;
    write Auth.begin_step_up(auth::BeginStepUpRequest) -> auth::BeginStepUpResponse;
    once Auth.verify_step_up(auth::VerifyStepUpRequest) -> auth::VerifyStepUpResponse;
    write Auth.change_password(auth::ChangePasswordRequest) -> auth::ChangePasswordResponse;
    once Auth.begin_replace_channel(auth::BeginReplaceChannelRequest) -> auth::BeginReplaceChannelResponse;
    once Auth.confirm_replace_channel(auth::ConfirmReplaceChannelRequest) -> auth::ConfirmReplaceChannelResponse;
    read Auth.list_own_tokens(auth::ListOwnTokensRequest) -> auth::ListOwnTokensResponse;
    write Auth.end_own_tokens(auth::EndOwnTokensRequest) -> auth::EndOwnTokensResponse;

    read Authenticators.get_passkey_challenge(auth::GetPasskeyChallengeRequest) -> auth::GetPasskeyChallengeResponse;
    once Authenticators.log_in_with_passkey(auth::LogInWithPasskeyRequest) -> auth::LogInWithPasskeyResponse;
    read Authenticators.list_own_authenticators(auth::ListOwnAuthenticatorsRequest) -> auth::ListOwnAuthenticatorsResponse;
    once Authenticators.begin_add_authenticator(auth::BeginAddAuthenticatorRequest) -> auth::BeginAddAuthenticatorResponse;
    once Authenticators.confirm_add_authenticator(auth::ConfirmAddAuthenticatorRequest) -> auth::ConfirmAddAuthenticatorResponse;
    write Authenticators.rename_authenticator(auth::RenameAuthenticatorRequest) -> auth::RenameAuthenticatorResponse;
    write Authenticators.remove_authenticator(auth::RemoveAuthenticatorRequest) -> auth::RemoveAuthenticatorResponse;
    once Authenticators.create_recovery_codes(auth::CreateRecoveryCodesRequest) -> auth::CreateRecoveryCodesResponse;
    once Authenticators.begin_recovery(auth::BeginRecoveryRequest) -> auth::BeginRecoveryResponse;

    read Accounts.get_account(admin::GetAccountRequest) -> admin::GetAccountResponse;
    read Accounts.list_accounts(admin::ListAccountsRequest) -> admin::ListAccountsResponse;
    read Accounts.search_accounts(admin::SearchAccountsRequest) -> admin::SearchAccountsResponse;
    write Accounts.suspend_account(admin::SuspendAccountRequest) -> admin::SuspendAccountResponse;
    write Accounts.disable_method(admin::DisableMethodRequest) -> admin::DisableMethodResponse;
    read Accounts.list_roles(admin::ListRolesRequest) -> admin::ListRolesResponse;
    write Accounts.remove_role(admin::RemoveRoleRequest) -> admin::RemoveRoleResponse;
    write Accounts.update_account(admin::UpdateAccountRequest) -> admin::UpdateAccountResponse;
    write Accounts.report_account_stolen(admin::ReportAccountStolenRequest) -> admin::ReportAccountStolenResponse;
    write Accounts.revoke_card(admin::RevokeCardRequest) -> admin::RevokeCardResponse;
    write Accounts.revoke_authenticator(admin::RevokeAuthenticatorRequest) -> admin::RevokeAuthenticatorResponse;
    once Accounts.issue_activation_code(admin::IssueActivationCodeRequest) -> admin::IssueActivationCodeResponse;
    read Accounts.list_account_tokens(admin::ListAccountTokensRequest) -> admin::ListAccountTokensResponse;
    write Accounts.end_account_tokens(admin::EndAccountTokensRequest) -> admin::EndAccountTokensResponse;

    write Requests.create_change_request(admin::CreateChangeRequestRequest) -> admin::CreateChangeRequestResponse;
    read Requests.get_change_request(admin::GetChangeRequestRequest) -> admin::GetChangeRequestResponse;
    read Requests.list_change_requests(admin::ListChangeRequestsRequest) -> admin::ListChangeRequestsResponse;
    write Requests.approve_change_request(admin::ApproveChangeRequestRequest) -> admin::ApproveChangeRequestResponse;
    write Requests.reject_change_request(admin::RejectChangeRequestRequest) -> admin::RejectChangeRequestResponse;
    write Requests.withdraw_change_request(admin::WithdrawChangeRequestRequest) -> admin::WithdrawChangeRequestResponse;
    write Requests.create_email_requests(admin::CreateEmailRequestsRequest) -> admin::CreateEmailRequestsResponse;
    write Requests.create_role_requests(admin::CreateRoleRequestsRequest) -> admin::CreateRoleRequestsResponse;
    write Requests.decide_change_requests(admin::DecideChangeRequestsRequest) -> admin::DecideChangeRequestsResponse;
    read Requests.list_act_reviews(admin::ListActReviewsRequest) -> admin::ListActReviewsResponse;
    write Requests.review_act(admin::ReviewActRequest) -> admin::ReviewActResponse;

    read Readiness.get_readiness_report(admin::GetReadinessReportRequest) -> admin::GetReadinessReportResponse;
    write Readiness.send_reminders(admin::SendRemindersRequest) -> admin::SendRemindersResponse;
    read Audit.list_audit_events(audit::ListAuditEventsRequest) -> audit::ListAuditEventsResponse;
    read Audit.list_dropped_changes(audit::ListDroppedChangesRequest) -> audit::ListDroppedChangesResponse;
    read Audit.list_secondary_sessions(audit::ListSecondarySessionsRequest) -> audit::ListSecondarySessionsResponse;
    read Audit.get_completion_matrix(audit::GetCompletionMatrixRequest) -> audit::GetCompletionMatrixResponse;
    read Tokens.introspect_token(token::IntrospectTokenRequest) -> token::IntrospectTokenResponse;

    // None of these has a request id, although some of them write.
    read Provider.get_key_set(oidc::GetKeySetRequest) -> oidc::GetKeySetResponse;
    read Provider.authorize(oidc::AuthorizeRequest) -> oidc::AuthorizeResponse;
    read Provider.call_endpoint(oidc::CallEndpointRequest) -> oidc::CallEndpointResponse;
    read Provider.batch_call_endpoint(oidc::BatchCallEndpointRequest) -> oidc::BatchCallEndpointResponse;
    read Provider.check_logout(oidc::CheckLogoutRequest) -> oidc::CheckLogoutResponse;
    read Provider.continue_login(oidc::ContinueLoginRequest) -> oidc::ContinueLoginResponse;
    read Provider.list_own_applications(oidc::ListOwnApplicationsRequest) -> oidc::ListOwnApplicationsResponse;
}
