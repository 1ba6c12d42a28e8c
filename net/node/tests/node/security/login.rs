//! Tests of security: login.
