//! Makes the client for a store. This sends no request, so a node starts while the store is down.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzure, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};

use crate::options::{CREDENTIALS_FILE, Location, OptionsError, Provider, TierOptions, URL, wrong};

/// The limit of a whole request. It lets a piece of an upload through at 0.55 MB/s. A signature is valid for five minutes.
const REQUEST_TIMEOUT: &str = "240s";
/// The library repeats a request so often, within so much time. After that, the caller tries again in its next round.
const RETRIES_MAX: usize = 2;
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

fn retry() -> RetryConfig {
    RetryConfig { max_retries: RETRIES_MAX, retry_timeout: RETRY_TIMEOUT, ..Default::default() }
}

fn folder(path: &Path) -> Result<LocalFileSystem, OptionsError> {
    // Creating it would hide a shared disk that is not mounted.
    let missing = || {
        wrong(
            URL,
            format!("{} is not a folder: mount it, or create it if it has never had records", path.display()),
        )
    };
    let folder = LocalFileSystem::new_with_prefix(path).ok().filter(|_| path.is_dir());
    Ok(folder.ok_or_else(missing)?.with_fsync(true))
}

impl TierOptions {
    pub(crate) fn client(&self) -> Result<Arc<dyn ObjectStore>, OptionsError> {
        let (provider, bucket, prefix) = match &self.location {
            Location::Folder(path) => return Ok(Arc::new(folder(path)?)),
            Location::Bucket { provider, bucket, prefix } => (provider, bucket, prefix.as_str()),
        };
        // An error only says that it is installed already.
        drop(rustls::crypto::ring::default_provider().install_default());
        Ok(match provider {
            Provider::Amazon => Arc::new(PrefixStore::new(self.amazon(bucket)?, prefix)),
            Provider::Google => Arc::new(PrefixStore::new(self.google(bucket)?, prefix)),
            Provider::Azure => Arc::new(PrefixStore::new(self.azure(bucket)?, prefix)),
        })
    }

    fn http_settings(&self) -> impl Iterator<Item = (ClientConfigKey, &'static str)> {
        let plain = self.endpoint.starts_with("http://").then_some((ClientConfigKey::AllowHttp, "true"));
        [(ClientConfigKey::Timeout, REQUEST_TIMEOUT)].into_iter().chain(plain)
    }

    /// The content of `ottla.tier.credentials.file`.
    fn credentials(&self) -> Result<Option<String>, OptionsError> {
        let path = &self.credentials_file;
        let read = (!path.is_empty()).then(|| std::fs::read_to_string(path)).transpose();
        read.map_err(|error| wrong(CREDENTIALS_FILE, format!("cannot read {path}: {error}")))
    }

    fn needs(&self, what: &str) -> OptionsError {
        wrong(CREDENTIALS_FILE, format!("{} needs {what}", self.credentials_file))
    }

    fn amazon(&self, bucket: &str) -> Result<AmazonS3, OptionsError> {
        let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket).with_retry(retry());
        for (key, value) in self.http_settings() {
            builder = builder.with_config(AmazonS3ConfigKey::Client(key), value);
        }
        if !self.endpoint.is_empty() {
            builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, &self.endpoint);
        }
        if !self.region.is_empty() {
            builder = builder.with_region(&self.region);
        }
        if let Some(text) = self.credentials()? {
            let needs = || self.needs("aws_access_key_id and aws_secret_access_key under [default]");
            for (key, value) in default_profile(&text).ok_or_else(needs)? {
                builder = builder.with_config(key, value);
            }
        }
        builder.build().map_err(|error| wrong(URL, error.to_string()))
    }

    fn google(&self, bucket: &str) -> Result<GoogleCloudStorage, OptionsError> {
        let mut builder = GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket).with_retry(retry());
        for (key, value) in self.http_settings() {
            builder = builder.with_config(GoogleConfigKey::Client(key), value);
        }
        if !self.endpoint.is_empty() {
            builder = builder.with_base_url(&self.endpoint);
        }
        let Some(text) = self.credentials()? else {
            return builder.build().map_err(|error| wrong(URL, error.to_string()));
        };
        // The library's message could quote the file.
        builder
            .with_service_account_key(text)
            .build()
            .map_err(|_| self.needs("the JSON key of a service account"))
    }

    fn azure(&self, container: &str) -> Result<MicrosoftAzure, OptionsError> {
        let mut builder =
            MicrosoftAzureBuilder::from_env().with_container_name(container).with_retry(retry());
        for (key, value) in self.http_settings() {
            builder = builder.with_config(AzureConfigKey::Client(key), value);
        }
        if !self.endpoint.is_empty() {
            builder = builder.with_endpoint(self.endpoint.clone());
        }
        if let Some(text) = self.credentials()? {
            let needs = || {
                self.needs("a connection string with AccountName, and AccountKey or SharedAccessSignature")
            };
            for (key, value) in connection_string(&text).ok_or_else(needs)? {
                builder = builder.with_config(key, value);
            }
        }
        builder.build().map_err(|error| wrong(URL, error.to_string()))
    }
}

fn values<'a>(pairs: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, &'a str> {
    pairs.filter_map(|pair| pair.split_once('=')).map(|(name, value)| (name.trim(), value.trim())).collect()
}

/// The keys in a file like `~/.aws/credentials`.
fn default_profile(text: &str) -> Option<Vec<(AmazonS3ConfigKey, &str)>> {
    let lines = text.lines().map(str::trim).skip_while(|line| *line != "[default]").skip(1);
    let values = values(lines.take_while(|line| !line.starts_with('[')));
    let value = |key, name| values.get(name).map(|value| (key, *value));
    let mut keys = vec![
        value(AmazonS3ConfigKey::AccessKeyId, "aws_access_key_id")?,
        value(AmazonS3ConfigKey::SecretAccessKey, "aws_secret_access_key")?,
    ];
    keys.extend(value(AmazonS3ConfigKey::Token, "aws_session_token"));
    Some(keys)
}

/// The keys in what Azure's portal shows for a storage account.
fn connection_string(text: &str) -> Option<[(AzureConfigKey, &str); 2]> {
    let values = values(text.split([';', '\n']));
    let value = |key, name| values.get(name).map(|value| (key, *value));
    let secret = value(AzureConfigKey::AccessKey, "AccountKey")
        .or(value(AzureConfigKey::SasKey, "SharedAccessSignature"));
    Some([value(AzureConfigKey::AccountName, "AccountName")?, secret?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_profile_counts() {
        let other = "[other]\naws_access_key_id=x\naws_secret_access_key=y\n";
        assert!(default_profile(&format!("[default]\n{other}")).is_none());
        let text = format!("{other}[default]\naws_access_key_id = a\naws_secret_access_key = b=\n");
        assert_eq!(
            default_profile(&text).unwrap().into_iter().map(|(_, value)| value).collect::<Vec<_>>(),
            ["a", "b="]
        );
    }

    #[test]
    fn a_connection_string_needs_an_account_and_a_secret() {
        let keys = connection_string(
            "DefaultEndpointsProtocol=https;AccountName=a;AccountKey=b==;EndpointSuffix=x\n",
        );
        assert_eq!(keys.unwrap().map(|(_, value)| value), ["a", "b=="]);
        assert!(connection_string("AccountName=a").is_none());
    }
}
