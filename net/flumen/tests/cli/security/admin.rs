//! Tests of security: admin.
