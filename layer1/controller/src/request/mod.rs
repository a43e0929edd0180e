//! What handlers share to read requests and send responses: limits and checks of bodies, admission, and paged lists.

pub(crate) mod body_limit;
pub(crate) mod check;
mod from_0_6;
pub(crate) mod json_body;
pub(crate) mod pages;
pub(crate) mod removed_fields;

pub(crate) use self::json_body::{Decoding, JsonBody};

/// The team whose slot a request holds: an extension of the requests whose row of the route table names its work.
#[derive(Clone, Debug)]
pub(crate) struct AdmittedTeam(pub(crate) String);
