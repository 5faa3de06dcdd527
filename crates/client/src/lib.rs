//! A gRPC client for tidemark: connections, request ids, retries and typed errors.
