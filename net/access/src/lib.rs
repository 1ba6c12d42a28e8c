//! Access control for client connections: sessions, logins, authorization, quotas and the audit log.

#![forbid(unsafe_code)]
