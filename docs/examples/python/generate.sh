#!/bin/sh
# Generates the AuthService client and its type stubs into ./tidemark. grpcio-tools contains protoc.
set -eu
cd "$(dirname "$0")"

python3 -m grpc_tools.protoc --proto_path=../../../proto \
    --python_out=. --grpc_python_out=. --mypy_out=quiet:. --mypy_grpc_out=quiet:. \
    tidemark/auth/v1/auth_service.proto tidemark/account/v1/account.proto \
    tidemark/line/v1/line.proto tidemark/options/v1/options.proto
