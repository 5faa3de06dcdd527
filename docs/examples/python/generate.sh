#!/bin/sh
# Generates the clients and their type stubs into ./tidemark. grpcio-tools contains protoc.
set -eu
cd "$(dirname "$0")"

"${TIDEMARK_BIN:-tidemark}" protos --dir proto
python3 -m grpc_tools.protoc --proto_path=proto \
    --python_out=. --grpc_python_out=. --mypy_out=quiet:. --mypy_grpc_out=quiet:. \
    proto/tidemark/*/v1/*.proto
