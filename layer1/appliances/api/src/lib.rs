//! Wire types of database drivers and providers.
