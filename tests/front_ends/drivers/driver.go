// Makes the Go example's calls for the conformance run. client.py describes the protocol.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	authv1 "tidemark/auth/v1"
	tokenv1 "tidemark/token/v1"
)

// listResolver resolves ipv4:///IP:PORT,… to all those addresses, as DNS does in production.
type listResolver struct{}

func (listResolver) Scheme() string { return "ipv4" }

func (listResolver) Build(target resolver.Target, channel resolver.ClientConn, options resolver.BuildOptions) (resolver.Resolver, error) {
	var state resolver.State
	for node := range strings.SplitSeq(target.Endpoint(), ",") {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: node})
	}
	fixed := manual.NewBuilderWithScheme("ipv4")
	fixed.InitialState(state)
	return fixed.Build(target, channel, options)
}

func open(caller []string) *grpc.ClientConn {
	channel, err := Connect(caller[0], os.Args[1], os.Args[2], os.Args[3], caller[1], caller[2])
	if err != nil {
		log.Fatal(err)
	}
	return channel
}

func call(front FrontEnd, back BackEnd, method string, args []string) (string, error) {
	ctx := context.Background()
	switch method {
	case "BeginLogin":
		pending, err := front.BeginLogin(ctx, args[0], args[1], args[2], args[3])
		return fmt.Sprintf("OK\t%s\t%d", pending.GetLoginId(), pending.GetExpireTime().GetSeconds()), err
	case "VerifyFactor":
		login, err := front.VerifyFactor(ctx, args[0], args[1], args[2])
		return fmt.Sprintf("OK\t%s\t%s", login.GetAccessToken(), login.GetCarryForward()), err
	case "IntrospectToken":
		token, err := back.CheckToken(ctx, args[0], args[1])
		if !token.GetActive() {
			return "OK", err
		}
		return "OK\t" + token.UserId, err
	default:
		return "OK", front.Logout(ctx, args[0], args[1])
	}
}

func main() {
	resolver.Register(listResolver{})
	front := FrontEnd{authv1.NewAuthServiceClient(open(os.Args[4:7]))}
	back := BackEnd{tokenv1.NewTokenServiceClient(open(os.Args[7:10]))}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fields := strings.Split(lines.Text(), "\t")
		response, err := call(front, back, fields[0], fields[1:])
		if err != nil {
			response = fmt.Sprintf("%d\t%s\t%q", status.Code(err), Reason(err), status.Convert(err).Message())
		}
		fmt.Println(response)
	}
}
