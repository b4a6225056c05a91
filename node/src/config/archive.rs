//! The `[archive]` section.

use std::path::Path;

use serde::Deserialize;

use super::ConfigError;

/// `[archive]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct ArchiveSection {
    /// A directory, or a bucket such as `s3://bucket/prefix`. Without it, nothing is archived.
    pub location: Option<String>,
    /// The age of its last entry at which a complete entry file is archived.
    pub after_s: u64,
    /// The age at which contents and outputs are archived, encrypted. Without it, they never are.
    pub values_after_s: Option<u64>,
    /// The memory for entries that were fetched from the archive.
    pub cache_bytes: usize,
    /// The time in which each object is downloaded and verified once. 0 disables that.
    pub verify_interval_s: u64,
}

impl Default for ArchiveSection {
    fn default() -> Self {
        Self {
            location: None,
            after_s: 90 * 86_400,
            values_after_s: None,
            cache_bytes: 64 << 20,
            verify_interval_s: 30 * 86_400,
        }
    }
}

impl ArchiveSection {
    /// Resolves a relative directory against `base`.
    pub(crate) fn resolve(&mut self, base: &Path) {
        if let Some(location) = &mut self.location
            && !location.contains("://")
        {
            *location = base.join(&*location).to_string_lossy().into_owned();
        }
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let refuse = |key, found, want| Err(ConfigError::Range { key, found, want });
        if let Some(location) = &self.location {
            let is_valid = match location.split_once("://") {
                None => !location.is_empty(),
                Some((scheme, rest)) => {
                    ["s3", "az", "gs"].contains(&scheme)
                        && !rest.is_empty()
                        && !rest.starts_with('/')
                }
            };
            if !is_valid {
                let want = "expected a directory or `s3://bucket/prefix`, also with `az` or `gs`";
                return refuse("archive.location", format!("`{location}`"), want);
            }
        }

        if let Some(after_s) = self.values_after_s
            && self.location.is_none()
        {
            let want = "expected `archive.location` as well";
            return refuse("archive.values_after_s", after_s.to_string(), want);
        }

        // One step of loading the legal holds reads up to 32 blocks.
        if !(16 << 20..=1 << 40).contains(&self.cache_bytes) {
            let found = self.cache_bytes.to_string();
            return refuse("archive.cache_bytes", found, "expected 16 MiB or more");
        }
        Ok(())
    }
}
