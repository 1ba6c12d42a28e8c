//! Tests of the security tables.
