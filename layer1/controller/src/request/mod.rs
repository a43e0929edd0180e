//! What handlers share to read requests and send responses: limits and checks of bodies, and paged lists.

pub(crate) mod body_limit;
pub(crate) mod check;
pub(crate) mod json_body;
pub(crate) mod pages;

pub(crate) use self::json_body::{Decoding, JsonBody};
