//! Reads the properties of a node that say where the store is.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ottla_metadata::config::{get_bool, get_i64, get_string};

const ENABLE: &str = "remote.log.storage.system.enable";
pub(crate) const URL: &str = "ottla.tier.url";
const ENDPOINT: &str = "ottla.tier.endpoint";
pub(crate) const CREDENTIALS_FILE: &str = "ottla.tier.credentials.file";
const READ_ONLY: &str = "ottla.tier.read.only";
/// In the first log directory.
const CACHE_DIRECTORY: &str = "tier-cache";

/// A property that the node cannot start with.
#[derive(Debug, thiserror::Error)]
#[error("{property}: {message}")]
pub struct OptionsError {
    /// Its name.
    pub property: &'static str,
    /// What is wrong, and what to do.
    pub message: String,
}

pub(crate) fn wrong(property: &'static str, message: impl Into<String>) -> OptionsError {
    OptionsError { property, message: message.into() }
}

/// Where the objects are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A folder that all brokers share.
    Folder(PathBuf),
    /// An object store.
    Bucket {
        /// Whose protocol it speaks.
        provider: Provider,
        /// The bucket; Azure calls it a container.
        bucket: String,
        /// What all names begin with; may be empty.
        prefix: String,
    },
}

/// The protocol of an object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provider {
    /// S3.
    Amazon,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
}

/// The settings that are fixed while a node runs.
#[derive(Debug, Clone)]
pub struct TierOptions {
    /// `ottla.tier.url`, for messages.
    pub url: String,
    /// What the URL says.
    pub location: Location,
    pub(crate) is_read_only: bool,
    pub(crate) endpoint: String,
    pub(crate) region: String,
    pub(crate) credentials_file: String,
    pub(crate) cache_directory: PathBuf,
    pub(crate) cache_bytes: u64,
}

impl TierOptions {
    /// `None`: tiered storage is off. This looks at no file.
    pub fn of(properties: &BTreeMap<String, String>, log_dir: &Path) -> Result<Option<Self>, OptionsError> {
        let text = |name| get_string(properties, name).to_owned();
        let (url, endpoint) = (text(URL), text(ENDPOINT));
        match (get_bool(properties, ENABLE), url.is_empty()) {
            (false, true) if get_bool(properties, READ_ONLY) => {
                return Err(wrong(READ_ONLY, format!("it needs {ENABLE}=true and {URL}")));
            }
            (false, true) => return Ok(None),
            (false, false) => return Err(wrong(URL, format!("it needs {ENABLE}=true"))),
            (true, true) => {
                let message = format!("tiered storage needs a place: set {URL}={}", proposed_url(properties));
                return Err(wrong(ENABLE, message));
            }
            (true, false) => {}
        }
        if !(endpoint.is_empty() || endpoint.starts_with("http://") || endpoint.starts_with("https://")) {
            return Err(wrong(ENDPOINT, "it must begin with https:// or http://"));
        }
        Ok(Some(Self {
            location: location(&url)?,
            url,
            is_read_only: get_bool(properties, READ_ONLY),
            endpoint,
            region: text("ottla.tier.region"),
            credentials_file: text(CREDENTIALS_FILE),
            cache_directory: log_dir.join(CACHE_DIRECTORY),
            cache_bytes: get_i64(properties, "ottla.tier.cache.bytes").unsigned_abs(),
        }))
    }
}

fn location(url: &str) -> Result<Location, OptionsError> {
    let usage =
        || wrong(URL, "use s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///PATH");
    let (provider, rest) = match url.split_once("://").ok_or_else(usage)? {
        ("file", path) if path.starts_with('/') => return Ok(Location::Folder(path.into())),
        ("s3", rest) => (Provider::Amazon, rest),
        ("gs", rest) => (Provider::Google, rest),
        ("az", rest) => (Provider::Azure, rest),
        _ => return Err(usage()),
    };
    // With a login in it, the URL would bring a secret into logs.
    if rest.is_empty() || rest.starts_with('/') || rest.contains(['@', '?']) {
        return Err(usage());
    }
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    Ok(Location::Bucket { provider, bucket: bucket.to_owned(), prefix: prefix.trim_matches('/').to_owned() })
}

/// The place that the settings of a Kafka plug-in name.
fn proposed_url(properties: &BTreeMap<String, String>) -> String {
    let value = |name: &str| properties.get(name).map(|value| value.trim());
    match (value("rsm.config.storage.s3.bucket.name"), value("rsm.config.dir")) {
        (Some(bucket), _) => {
            format!("s3://{bucket}/{}", value("rsm.config.storage.key.prefix").unwrap_or(""))
        }
        (None, Some(folder)) => format!("file://{folder}"),
        (None, None) => "s3://BUCKET/PREFIX or file:///PATH".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<Option<Location>, String> {
        let properties =
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let options = TierOptions::of(&properties, Path::new("/data")).map_err(|error| error.to_string())?;
        Ok(options.map(|options| options.location))
    }

    #[test]
    fn the_switch_and_the_place_go_together() {
        let on = (ENABLE, "true");
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&[on, (URL, "file:///mnt/t")]), Ok(Some(Location::Folder("/mnt/t".into()))));
        for (scheme, provider) in
            [("s3", Provider::Amazon), ("gs", Provider::Google), ("az", Provider::Azure)]
        {
            let bucket = Location::Bucket { provider, bucket: "b".to_owned(), prefix: "p/q".to_owned() };
            assert_eq!(read(&[on, (URL, &format!("{scheme}://b/p/q/"))]), Ok(Some(bucket)));
        }
        assert!(read(&[(READ_ONLY, "true")]).is_err());
        assert!(read(&[(URL, "s3://b")]).unwrap_err().contains(ENABLE));
        assert!(read(&[on, ("rsm.config.dir", "/old")]).unwrap_err().ends_with("ottla.tier.url=file:///old"));
        for url in ["file://relative", "s3://", "s3://key:secret@b", "ftp://b", "/mnt/t"] {
            assert!(read(&[on, (URL, url)]).is_err(), "{url}");
        }
        assert!(read(&[on, (URL, "s3://b"), (ENDPOINT, "localhost:9000")]).is_err());
    }
}
