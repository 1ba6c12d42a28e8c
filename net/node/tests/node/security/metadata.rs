//! Tests of security: metadata.
