//! Tests of single functions and types, one module for each module of the crate.

mod architecture;
mod client_path;
mod command_text;
mod consent;
mod database_engine;
mod deployment;
mod env_file;
mod failure;
mod failure_job;
mod failure_output;
mod files;
mod git_location;
mod group;
mod limits;
mod managed_variables;
mod references;
mod resource_variables;
mod restart_after;
mod scaling_text;
mod service;
mod variable_name;
mod volume_name;
mod write_only;
