//! SASL mechanisms for clients and nodes, free of I/O.

#![forbid(unsafe_code)]
