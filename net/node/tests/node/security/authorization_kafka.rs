//! Tests of security: authorization kafka.
