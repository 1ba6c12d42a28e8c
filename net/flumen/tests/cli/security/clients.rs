//! Tests of security: clients.
