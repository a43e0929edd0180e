//! Decodes the text files that users write.
