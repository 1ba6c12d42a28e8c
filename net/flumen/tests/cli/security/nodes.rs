//! Tests of security: nodes.
