//! Tests of security on the binary.

mod admin;
mod certificates;
mod clients;
mod logins;
mod nodes;
