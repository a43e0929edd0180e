//! Envelope encryption: master keys wrap data keys, and data keys encrypt values.
