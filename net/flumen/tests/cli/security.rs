//! Tests of security on the binary.

mod admin;
mod certificates;
mod clients;
mod company;
mod grants;
mod logins;
mod mirrors;
mod nodes;
mod quotas;
mod rights;
mod rotation;
