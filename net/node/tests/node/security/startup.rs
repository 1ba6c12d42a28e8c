//! Tests of security: startup.
