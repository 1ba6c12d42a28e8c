//! Tests of security: certificates.
