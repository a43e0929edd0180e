//! Tests of single modules, through `dashboard::internals`.

mod access_listing;
mod apps_environment_draft;
mod apps_environment_notes;
mod apps_examples;
mod apps_settings;
mod apps_source;
mod clients;
mod config;
mod logs_level;
mod logs_names;
mod logs_stream;
mod manual_markdown;
mod manual_search;
mod navigation;
mod security;
mod terminal_command;
mod ui_ansi;
mod ui_chart;
mod ui_command;
mod ui_text;
