//! Tests of security: authorization native.
