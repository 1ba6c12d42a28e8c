//! Tests of security: tls.
