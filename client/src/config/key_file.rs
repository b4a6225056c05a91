//! Reads the file with a tenant's keys.

use std::fs;
use std::path::Path;
use std::sync::Mutex;

use candor_runtime::locked;
use candor_storage::wrapping::KeyCommand;
use zeroize::Zeroizing;

use super::{ConfigError, read_text};
use crate::request::key_ring::KeyRing;

pub(super) const UNWRAP_SETTING: &str = "tenant_key_unwrap_command";

pub(crate) fn read_key_ring(
    path: &Path,
    unwrap: Option<&KeyCommand>,
) -> Result<KeyRing, ConfigError> {
    let text = if let Some(command) = unwrap {
        unwrap_once(path, command)?
    } else {
        check_secret_permissions(path)?;
        Zeroizing::new(read_text(path)?)
    };
    KeyRing::parse_secret_text(&text).map_err(|error| {
        let problem = format!("is invalid: `{}`: {error}", path.display());
        ConfigError::setting("tenant_key_file", problem)
    })
}

/// Unwraps a file, unless this process has done so already. The console, for one, reads its
/// configuration at each sign-in, which must not depend on the KMS.
fn unwrap_once(path: &Path, command: &KeyCommand) -> Result<Zeroizing<String>, ConfigError> {
    struct UnwrappedKey {
        command: KeyCommand,
        wrapped: Vec<u8>,
        text: Zeroizing<String>,
    }
    static CACHE: Mutex<Vec<UnwrappedKey>> = Mutex::new(Vec::new());

    let wrapped = fs::read(path).map_err(|error| ConfigError::Unreadable {
        path: path.to_owned(),
        problem: error.to_string(),
    })?;
    let is_same = |key: &&UnwrappedKey| key.command == *command && key.wrapped == wrapped;
    if let Some(key) = locked(&CACHE).iter().find(is_same) {
        return Ok(key.text.clone());
    }

    let text = command.unwrap_key(&wrapped).map_err(|error| {
        let problem = format!("cannot unwrap `{}`: {error}", path.display());
        ConfigError::setting(UNWRAP_SETTING, problem)
    })?;
    locked(&CACHE).push(UnwrappedKey {
        command: command.clone(),
        wrapped,
        text: text.clone(),
    });
    Ok(text)
}

/// Rejects a secret file that other users can access. One that root owns may be readable by its
/// group, as systemd credentials and Kubernetes Secrets are.
fn check_secret_permissions(path: &Path) -> Result<(), ConfigError> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt as _;
        let unreadable = |problem| ConfigError::Unreadable {
            path: path.to_owned(),
            problem,
        };
        let metadata = fs::metadata(path).map_err(|error| unreadable(error.to_string()))?;

        let mode = metadata.mode() & 0o777;
        let forbidden = if metadata.uid() == 0 { 0o037 } else { 0o077 };
        if mode & forbidden != 0 {
            return Err(unreadable(format!(
                "its mode is {mode:o}, but a secret must have mode 600"
            )));
        }
    }

    #[cfg(not(unix))]
    let _ = path;
    Ok(())
}
