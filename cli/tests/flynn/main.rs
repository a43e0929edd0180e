//! What `flynn` prints and asks for, against a controller that answers from a script.

mod answers;
mod certificates;
mod changes;
mod clusters;
mod controller;
mod databases;
mod golden;
mod images;
mod invocation;
mod mistakes;
mod registry;
mod volumes;
mod wrong_app;
