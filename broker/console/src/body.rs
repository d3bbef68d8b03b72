//! Reads the JSON body of a request into a type.

use serde::de::DeserializeOwned;

use crate::answer::ApiError;

pub(crate) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    ottla_json::from_slice(body).map_err(|error| ApiError::invalid(format!("the body is not valid: {error}")))
}
