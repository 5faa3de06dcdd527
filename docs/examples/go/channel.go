// The plumbing: a channel with mutual TLS and tidemark's service config, and request ids.

package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	_ "google.golang.org/grpc/health" // Without it, the service config's health check is ignored.
	"google.golang.org/grpc/keepalive"
)

// Connect opens a channel to a target such as dns:///login.example.com:7443. Keep it for all calls.
// serverName is the name in every node's certificate.
func Connect(target, serverName, serviceConfigFile, caFile, certFile, keyFile string) (*grpc.ClientConn, error) {
	serviceConfig, configErr := os.ReadFile(serviceConfigFile)
	ca, caErr := os.ReadFile(caFile)
	cert, certErr := tls.LoadX509KeyPair(certFile, keyFile)
	if err := errors.Join(configErr, caErr, certErr); err != nil {
		return nil, err
	}
	config := &tls.Config{ServerName: serverName, RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{cert}}
	config.RootCAs.AppendCertsFromPEM(ca)
	return grpc.NewClient(target,
		grpc.WithTransportCredentials(credentials.NewTLS(config)),
		grpc.WithDefaultServiceConfig(string(serviceConfig)),
		// A centre that loses power closes no connection. Pings notice that within a call's 30 s.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
	)
}

func newRequestID() string {
	return uuid.Must(uuid.NewV7()).String()
}
