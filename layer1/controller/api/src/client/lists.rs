//! Reads lists of any length, so that the objects of one team cannot fail a list of all teams' objects.

use futures_util::TryStreamExt as _;
use kit_http::{ClientError, Request};
use serde::de::{DeserializeOwned, Error as _};

use super::Client;

/// How long the controller may send nothing.
const SILENCE: std::time::Duration = std::time::Duration::from_secs(60);

/// Tells the structure of JSON text from its strings, one byte at a time.
#[derive(Clone, Copy, Debug, Default)]
pub struct JsonScanner {
    is_in_string: bool,
    is_escaped: bool,
}

impl JsonScanner {
    /// Whether the next byte is outside of all strings.
    pub fn is_structure(&mut self, byte: u8) -> bool {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'\\' if self.is_in_string => self.is_escaped = true,
            b'"' => self.is_in_string = !self.is_in_string,
            _ => return !self.is_in_string,
        }
        false
    }
}

impl Client {
    /// Requests a JSON array. If it exceeds the client's limit for a response, it is requested again and decoded item by
    /// item, and the limit applies to each item.
    pub async fn list<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>, ClientError> {
        self.reread_if_too_large(path, self.http.get_json(path).await).await
    }

    /// Like [`Self::list`], for a caller that has made the first attempt itself.
    pub async fn reread_if_too_large<T: DeserializeOwned>(
        &self,
        path: &str,
        first: Result<Vec<T>, ClientError>,
    ) -> Result<Vec<T>, ClientError> {
        let Err(ClientError::TooLarge { url, limit }) = first else { return first };
        let invalid = |source| ClientError::Decode { url: url.clone(), source };
        let response = self.http.send(Request::get(path)).await?;
        let mut pieces = std::pin::pin!(response.into_stream(Some(SILENCE)));
        let (mut items, mut item) = (Vec::new(), Vec::new());
        let (mut text, mut depth) = (JsonScanner::default(), 0_usize);
        while let Some(piece) = pieces.try_next().await? {
            for byte in piece {
                match (text.is_structure(byte), depth, byte) {
                    (true, 0, b'[') => depth = 1,
                    (_, 0, _) => {
                        return Err(invalid(serde_json::Error::custom("expected an array")));
                    }
                    (true, 1, b']') if items.is_empty() && item.is_empty() => return Ok(items),
                    (true, 1, b',' | b']') => {
                        items.push(serde_json::from_slice(&item).map_err(invalid)?);
                        item.clear();
                        if byte == b']' {
                            return Ok(items);
                        }
                    }
                    (is_structure, ..) => {
                        depth += usize::from(is_structure && matches!(byte, b'[' | b'{'));
                        depth -= usize::from(is_structure && matches!(byte, b']' | b'}'));
                        item.push(byte);
                    }
                }
            }
            if item.len() > limit {
                return Err(ClientError::TooLarge { url: url.clone(), limit });
            }
        }
        Err(invalid(serde_json::Error::custom("the array is incomplete")))
    }
}
