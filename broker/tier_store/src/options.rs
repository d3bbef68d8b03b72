//! Reads the properties of a node that say where the store is.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};
use ottla_metadata::config::{get_bool, get_i64, get_string};

const ENABLE: &str = "remote.log.storage.system.enable";
const URL: &str = "ottla.tier.url";
const ENDPOINT: &str = "ottla.tier.endpoint";
const CREDENTIALS_FILE: &str = "ottla.tier.credentials.file";
/// In the first log directory.
const CACHE_DIRECTORY: &str = "tier-cache";
/// The limit of a whole request. It lets a piece of an upload through at 0.5 MB/s.
const REQUEST_TIMEOUT: &str = "120s";
/// The library repeats a request so often, within so much time. After that, the caller tries again in its next round.
const RETRIES_MAX: usize = 2;
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// A property that the node cannot start with.
#[derive(Debug, thiserror::Error)]
#[error("{property}: {message}")]
pub struct OptionsError {
    /// Its name.
    pub property: &'static str,
    /// What is wrong, and what to do.
    pub message: String,
}

fn wrong(property: &'static str, message: impl Into<String>) -> OptionsError {
    OptionsError { property, message: message.into() }
}

/// Where the objects are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A folder that all brokers share.
    Folder(PathBuf),
    /// Amazon S3, or a store that speaks its protocol.
    S3 {
        /// The bucket.
        bucket: String,
        /// What all names begin with; may be empty.
        prefix: String,
    },
}

/// The settings that are fixed while a node runs.
#[derive(Debug, Clone)]
pub struct TierOptions {
    /// `ottla.tier.url`, for messages.
    pub url: String,
    /// What the URL says.
    pub location: Location,
    endpoint: String,
    region: String,
    credentials_file: String,
    pub(crate) cache_directory: PathBuf,
    pub(crate) cache_bytes: u64,
}

impl TierOptions {
    /// `None`: tiered storage is off. This looks at no file.
    pub fn of(properties: &BTreeMap<String, String>, log_dir: &Path) -> Result<Option<Self>, OptionsError> {
        let text = |name| get_string(properties, name).to_owned();
        let (url, endpoint) = (text(URL), text(ENDPOINT));
        match (get_bool(properties, ENABLE), url.is_empty()) {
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
            endpoint,
            region: text("ottla.tier.region"),
            credentials_file: text(CREDENTIALS_FILE),
            cache_directory: log_dir.join(CACHE_DIRECTORY),
            cache_bytes: get_i64(properties, "ottla.tier.cache.bytes").unsigned_abs(),
        }))
    }

    /// Makes a client. This sends no request, so a node starts while the store is down.
    pub(crate) fn client(&self) -> Result<Arc<dyn ObjectStore>, OptionsError> {
        match &self.location {
            Location::Folder(path) => {
                // Creating it would hide a shared disk that is not mounted.
                let missing = || {
                    wrong(
                        URL,
                        format!(
                            "{} is not a folder: mount it, or create it if it has never had records",
                            path.display()
                        ),
                    )
                };
                let folder = LocalFileSystem::new_with_prefix(path).ok().filter(|_| path.is_dir());
                Ok(Arc::new(folder.ok_or_else(missing)?.with_fsync(true)))
            }
            Location::S3 { bucket, prefix } => {
                // An error only says that it is installed already.
                drop(rustls::crypto::ring::default_provider().install_default());
                let retry = RetryConfig {
                    max_retries: RETRIES_MAX,
                    retry_timeout: RETRY_TIMEOUT,
                    ..Default::default()
                };
                let mut builder = AmazonS3Builder::from_env()
                    .with_bucket_name(bucket)
                    .with_retry(retry)
                    .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), REQUEST_TIMEOUT);
                if !self.endpoint.is_empty() {
                    let is_plain = self.endpoint.starts_with("http://");
                    builder = builder
                        .with_config(AmazonS3ConfigKey::S3Endpoint, &self.endpoint)
                        .with_allow_http(is_plain);
                }
                if !self.region.is_empty() {
                    builder = builder.with_region(&self.region);
                }
                if !self.credentials_file.is_empty() {
                    for (key, value) in self.credentials()? {
                        builder = builder.with_config(key, value);
                    }
                }
                let bucket = builder.build().map_err(|error| wrong(URL, error.to_string()))?;
                Ok(Arc::new(PrefixStore::new(bucket, prefix.as_str())))
            }
        }
    }

    fn credentials(&self) -> Result<Vec<(AmazonS3ConfigKey, String)>, OptionsError> {
        let path = &self.credentials_file;
        let text = std::fs::read_to_string(path)
            .map_err(|error| wrong(CREDENTIALS_FILE, format!("cannot read {path}: {error}")))?;
        default_profile(&text).ok_or_else(|| {
            let message = format!("{path} needs aws_access_key_id and aws_secret_access_key under [default]");
            wrong(CREDENTIALS_FILE, message)
        })
    }
}

/// The keys in a file like `~/.aws/credentials`.
fn default_profile(text: &str) -> Option<Vec<(AmazonS3ConfigKey, String)>> {
    let lines = text.lines().map(str::trim).skip_while(|line| *line != "[default]").skip(1);
    let pairs = lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
    let values: BTreeMap<&str, &str> = pairs.map(|(name, value)| (name.trim(), value.trim())).collect();
    let value = |key, name| values.get(name).map(|value| (key, (*value).to_owned()));
    let mut keys = vec![
        value(AmazonS3ConfigKey::AccessKeyId, "aws_access_key_id")?,
        value(AmazonS3ConfigKey::SecretAccessKey, "aws_secret_access_key")?,
    ];
    keys.extend(value(AmazonS3ConfigKey::Token, "aws_session_token"));
    Some(keys)
}

fn location(url: &str) -> Result<Location, OptionsError> {
    match url.split_once("://") {
        Some(("file", path)) if path.starts_with('/') => Ok(Location::Folder(path.into())),
        // With a login in it, the URL would bring a secret into logs.
        Some(("s3", rest)) if !rest.is_empty() && !rest.starts_with('/') && !rest.contains(['@', '?']) => {
            let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
            Ok(Location::S3 { bucket: bucket.to_owned(), prefix: prefix.trim_matches('/').to_owned() })
        }
        _ => Err(wrong(URL, "use s3://BUCKET/PREFIX or file:///PATH")),
    }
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
        let s3 = Location::S3 { bucket: "b".to_owned(), prefix: "p/q".to_owned() };
        assert_eq!(read(&[on, (URL, "s3://b/p/q/")]), Ok(Some(s3)));
        assert!(read(&[(URL, "s3://b")]).unwrap_err().contains(ENABLE));
        assert!(read(&[on, ("rsm.config.dir", "/old")]).unwrap_err().ends_with("ottla.tier.url=file:///old"));
        for url in ["file://relative", "s3://", "s3://key:secret@b", "ftp://b", "/mnt/t"] {
            assert!(read(&[on, (URL, url)]).is_err(), "{url}");
        }
        assert!(read(&[on, (URL, "s3://b"), (ENDPOINT, "localhost:9000")]).is_err());
    }

    #[test]
    fn only_the_default_profile_counts() {
        let other = "[other]\naws_access_key_id=x\naws_secret_access_key=y\n";
        assert!(default_profile(&format!("[default]\n{other}")).is_none());
        let keys = default_profile(&format!(
            "{other}[default]\naws_access_key_id = a\naws_secret_access_key = b=\n"
        ));
        assert_eq!(keys.unwrap().into_iter().map(|(_, value)| value).collect::<Vec<_>>(), ["a", "b="]);
    }
}
