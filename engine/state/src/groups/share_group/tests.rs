//! Members and settings.
