//! TLS configuration for nodes and clients: certificates, keys, and diagnostics for both.

#![forbid(unsafe_code)]
