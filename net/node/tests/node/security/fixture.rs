//! Tests of security: fixture.
