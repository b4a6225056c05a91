//! Takes from a corrupt file of values those that are still intact. Each is named by its digest, so
//! the entries tell which these are.

use super::damage::{DamagedFile, catch_damage};
use super::encoding::{Value, decode_values, salvage_values};
use super::location::Location;
use super::manifest::File;

/// Returns a file's values, and its damage if it is corrupt. A missing file is an error, because it
/// may only be late, as in a copy of the backup that is not finished.
pub async fn load_values(
    location: &Location,
    file: &File,
) -> anyhow::Result<(Vec<Value>, Option<DamagedFile>)> {
    match catch_damage(location.load(file).await)? {
        Ok(bytes) => Ok((decode_values(&bytes)?, None)),
        Err(damage) if damage.is_corrupt => {
            let bytes = location.read(&file.name, Some).await?;
            Ok((salvage_values(&bytes), Some(damage)))
        }
        Err(damage) => Err(damage.into()),
    }
}

pub fn describe_salvage(damage: &DamagedFile) -> String {
    if damage.is_corrupt {
        format!("{damage}; its intact contents are restored")
    } else {
        damage.to_string()
    }
}
