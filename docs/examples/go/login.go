// The calls of a front end and a back end. The channel retries them, with the same request id.

package main

import (
	"context"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	accountv1 "tidemark/account/v1"
	authv1 "tidemark/auth/v1"
	tokenv1 "tidemark/token/v1"
)

// FrontEnd logs people in and out. An address is the person's IP address, which the rate limits count by.
type FrontEnd struct{ client authv1.AuthServiceClient }

// BeginLogin succeeds for a wrong password too. Only VerifyFactor gives the result.
func (f FrontEnd) BeginLogin(ctx context.Context, userID, option, password, address string) (*authv1.BeginLoginResponse, error) {
	return f.client.BeginLogin(ctx, &authv1.BeginLoginRequest{
		RequestId:     newRequestID(),
		UserId:        userID,
		Option:        option,
		Password:      password,
		ClientAddress: address,
	})
}

// VerifyFactor returns the token. After ALREADY_DONE or LINE_CHANGED, let the person start again.
func (f FrontEnd) VerifyFactor(ctx context.Context, loginID, code, address string) (*authv1.VerifyFactorResponse, error) {
	return f.client.VerifyFactor(ctx, &authv1.VerifyFactorRequest{
		RequestId:     newRequestID(),
		LoginId:       loginID,
		Factor:        &authv1.VerifyFactorRequest_Code{Code: code},
		ClientAddress: address,
	})
}

// Logout ends the token.
func (f FrontEnd) Logout(ctx context.Context, token, address string) error {
	ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
	_, err := f.client.Logout(ctx, &authv1.LogoutRequest{RequestId: newRequestID(), ClientAddress: address})
	return err
}

// BackEnd checks tokens. Its channel goes to the back listener, with a back end's certificate.
type BackEnd struct{ client tokenv1.TokenServiceClient }

// CheckToken returns no error for a token that has ended or lacks the scope: it is not Active.
func (b BackEnd) CheckToken(ctx context.Context, token, scope string) (*tokenv1.Introspection, error) {
	response, err := b.client.IntrospectToken(ctx, &tokenv1.IntrospectTokenRequest{
		AccessToken: token,
		Portal:      accountv1.Portal_PORTAL_CCMS,
		Scope:       scope,
		Activity:    true,
	})
	return response.GetIntrospection(), err
}

// Reason returns a reason such as CREDENTIALS_REJECTED, or "" if no node responded.
func Reason(err error) string {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			return info.Reason
		}
	}
	return ""
}
