#!/bin/sh
# Generates the clients into ./tidemark, with protoc and the two plugins that go.mod names as tools.
set -eu
cd "$(dirname "$0")"

"${TIDEMARK_BIN:-tidemark}" protos --dir proto
go build -o bin/ tool
PATH=$PWD/bin:$PATH protoc --proto_path=proto --go_out=. --go-grpc_out=. proto/tidemark/*/v1/*.proto
