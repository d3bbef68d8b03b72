//! Finds the files of a node that contain keys or passwords, and tells which of them other users of the machine can read.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ottla_metadata::config::{ConfigKind, definition};
use ottla_metadata::properties;

/// Bits of a mode for users who are neither the owner nor in the group: reading a file, and entering a directory.
const READ_BY_OTHERS: u32 = 0o004;
const ENTER_BY_OTHERS: u32 = 0o001;

/// A file that contains keys or passwords.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecretFile {
    /// The property or option that names it.
    pub(crate) named_by: String,
    /// Where it is.
    pub path: PathBuf,
    /// As the file system has it.
    pub(crate) mode: u32,
    /// Every user of the machine can read it.
    pub is_exposed: bool,
}

impl SecretFile {
    /// `None`: there is no such file, or it cannot be looked at.
    fn look(named_by: &str, path: &Path) -> Option<Self> {
        let mode = fs::metadata(path).ok()?.mode();
        let real = path.canonicalize().ok()?;
        let can_enter =
            |folder: &Path| fs::metadata(folder).is_ok_and(|found| found.mode() & ENTER_BY_OTHERS != 0);
        let is_exposed = mode & READ_BY_OTHERS != 0 && real.ancestors().skip(1).all(can_enter);
        Some(Self { named_by: named_by.to_owned(), path: path.to_owned(), mode, is_exposed })
    }

    /// What is wrong with an exposed file.
    pub fn problem(&self) -> String {
        format!("every user on this machine can read {} (mode {:o})", self.path.display(), self.mode & 0o777)
    }

    /// The command that protects the file.
    pub fn mend(&self) -> String {
        format!("chmod 640 {}", self.path.display())
    }
}

/// The property file, if it contains secrets, and the files with secrets that the properties name.
pub fn secret_files(config: Option<&Path>, all: &BTreeMap<String, String>) -> Vec<SecretFile> {
    let config = config.filter(|path| fs::read_to_string(path).is_ok_and(|text| has_secrets(&text)));
    let named = all.iter().filter(|(name, path)| {
        let is_secret = name.ends_with("ssl.keystore.location") || *name == "ottla.cluster.secret.file";
        is_secret && !path.is_empty()
    });
    let config = config.and_then(|path| SecretFile::look("--config", path));
    config
        .into_iter()
        .chain(named.filter_map(|(name, path)| SecretFile::look(name, Path::new(path))))
        .collect()
}

fn has_secrets(text: &str) -> bool {
    properties::parse(text).iter().any(|property| {
        let is_secret = definition(ConfigKind::Broker, &property.name).is_some_and(|found| found.sensitive);
        is_secret && !property.value.trim().is_empty()
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn a_property_file_counts_only_if_it_has_secrets() {
        assert!(!has_secrets("node.id=1\nssl.key.password=\nssl.truststore.location=/ca.pem\n"));
        for secret in [
            "ssl.key.password=x",
            "listener.name.a.plain.sasl.jaas.config=x",
            "delegation.token.secret.key=x",
            "ottla.cluster.secret=x",
        ] {
            assert!(has_secrets(&format!("node.id=1\n{secret}\n")), "{secret}");
        }
    }

    #[test]
    fn a_file_is_exposed_if_others_can_reach_it_and_read_it() {
        // Others can enter the directories above it.
        let outer = tempfile::Builder::new().tempdir_in("/tmp").unwrap();
        let config = outer.path().join("server.properties");
        let key = outer.path().join("key.pem");
        fs::write(&config, "ssl.key.password=x\n").unwrap();
        fs::write(&key, "").unwrap();
        let properties = BTreeMap::from([
            ("listener.name.a.ssl.keystore.location".to_owned(), key.display().to_string()),
            ("ssl.truststore.location".to_owned(), key.display().to_string()),
            ("ottla.cluster.secret.file".to_owned(), "/no/such/file".to_owned()),
        ]);
        let exposed = || {
            let found = secret_files(Some(&config), &properties);
            found.iter().map(|file| (file.named_by.clone(), file.is_exposed)).collect::<Vec<_>>()
        };
        let expected = |config, key| {
            [("--config".to_owned(), config), ("listener.name.a.ssl.keystore.location".to_owned(), key)]
        };
        set_mode(outer.path(), 0o755);
        set_mode(&config, 0o644);
        set_mode(&key, 0o640);
        assert_eq!(exposed(), expected(true, false));
        set_mode(&key, 0o644);
        assert_eq!(exposed(), expected(true, true));
        set_mode(outer.path(), 0o700);
        assert_eq!(exposed(), expected(false, false));
    }
}
