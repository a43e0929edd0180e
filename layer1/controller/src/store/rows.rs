//! Reads columns into wire types. A column with an unexpected value is an internal error, logged with the
//! column's name.

use std::str::FromStr;

use chrono::{DateTime, Utc};
use controller_api::Timestamp;
use kit_pg::{Json, Row};
use serde::de::DeserializeOwned;

use crate::error::{Error, Result};

/// A column whose value has the wrong form.
#[derive(Debug, thiserror::Error)]
#[error("column {column} is not a valid {wanted}")]
struct Unreadable {
    column: &'static str,
    wanted: &'static str,
}

/// An id or a value of an enum.
pub(crate) fn parsed<T: FromStr>(row: &Row, column: &'static str) -> Result<T> {
    parse(column, row.try_get(column)?)
}

/// An id or a value of an enum that may be absent.
pub(crate) fn maybe<T: FromStr>(row: &Row, column: &'static str) -> Result<Option<T>> {
    let text: Option<&str> = row.try_get(column)?;
    text.filter(|text| !text.is_empty()).map(|text| parse(column, text)).transpose()
}

pub(super) fn parse<T: FromStr>(column: &'static str, text: &str) -> Result<T> {
    let wanted = std::any::type_name::<T>();
    text.parse().map_err(|_| Error::internal(&Unreadable { column, wanted }))
}

pub(crate) fn text(row: &Row, column: &'static str) -> Result<String> {
    Ok(row.try_get(column)?)
}

/// A jsonb column; null is the default value.
pub(crate) fn json<T: DeserializeOwned + Default>(row: &Row, column: &'static str) -> Result<T> {
    Ok(maybe_json(row, column)?.unwrap_or_default())
}

/// A jsonb column that may be null.
pub(crate) fn maybe_json<T: DeserializeOwned>(
    row: &Row,
    column: &'static str,
) -> Result<Option<T>> {
    let value: Option<Json<serde_json::Value>> = row.try_get(column)?;
    let wanted = std::any::type_name::<T>();
    let read = |value: Json<serde_json::Value>| {
        serde_json::from_value(value.0).map_err(|_| Error::internal(&Unreadable { column, wanted }))
    };
    value.map(read).transpose()
}

pub(crate) fn time(row: &Row, column: &'static str) -> Result<Timestamp> {
    let at: DateTime<Utc> = row.try_get(column)?;
    Ok(Timestamp(at))
}

/// A point in time that may be absent.
pub(crate) fn maybe_time(row: &Row, column: &'static str) -> Result<Option<Timestamp>> {
    let at: Option<DateTime<Utc>> = row.try_get(column)?;
    Ok(at.map(Timestamp))
}

/// Ids as texts, for a query's parameter.
pub(crate) fn texts<T: ToString>(ids: &[T]) -> Vec<String> {
    ids.iter().map(ToString::to_string).collect()
}

/// An optional id as text, for a query's parameter.
pub(crate) fn text_of<T: ToString>(id: Option<&T>) -> Option<String> {
    id.map(ToString::to_string)
}

/// The 32 digits of a UUID in lower-case hex, with or without dashes; none for other texts.
pub(crate) fn uuid_form(text: &str) -> Option<String> {
    let digits: String = text.chars().filter(|c| *c != '-').collect();
    let is_hex = digits.len() == 32
        && digits.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
    let first_eight = text.get(..8).is_some_and(|head| !head.contains('-'));
    if is_hex && first_eight && text.len() <= 36 { Some(digits) } else { None }
}
