//! Reads a form that has a file.

use axum::body::Body;
use axum::http::header;
use axum::http::request::Parts;
use multer::{Constraints, Field, Multipart, SizeLimit};

use super::form::Fields;

/// The name of the field with the file.
pub(in crate::web) const FIELD: &str = "file";

pub(in crate::web) const FILE_MIB_MAX: usize = 7;

/// A file that is too large is read up to this size and dropped. Browsers show no page if the
/// server answers before they have sent everything.
const BODY_BYTES_MAX: u64 = 128 << 20;

const TEXT_BYTES_MAX: u64 = 8 << 10;

const FIELDS_MAX: usize = 32;

pub(in crate::web) struct Upload {
    pub(in crate::web) name: String,
    /// `None` if the file is too large.
    pub(in crate::web) bytes: Option<Vec<u8>>,
}

pub(in crate::web) async fn read(
    parts: &Parts,
    body: Body,
) -> anyhow::Result<(Fields, Option<Upload>)> {
    let content_type = parts.headers.get(header::CONTENT_TYPE);
    let boundary =
        multer::parse_boundary(content_type.map_or(Ok(""), |content_type| content_type.to_str())?)?;
    let limits = SizeLimit::new()
        .whole_stream(BODY_BYTES_MAX)
        .per_field(TEXT_BYTES_MAX)
        .for_field(FIELD, BODY_BYTES_MAX);
    let constraints = Constraints::new().size_limit(limits);
    let mut form = Multipart::with_constraints(body.into_data_stream(), boundary, constraints);

    let mut fields = Fields::default();
    let mut upload = None;
    for _ in 0..=FIELDS_MAX {
        let Some(field) = form.next_field().await? else {
            return Ok((fields, upload));
        };
        let name = field.name().unwrap_or_default().to_owned();
        if name == FIELD {
            // Browsers send the field even if no file was chosen.
            upload = Some(read_file(field).await?).filter(|file| !file.name.is_empty());
        } else {
            fields.add(name, field.text().await?);
        }
    }
    anyhow::bail!("the form has more than {FIELDS_MAX} fields")
}

/// Reads a file to its end, and drops its bytes if it is too large.
async fn read_file(mut field: Field<'_>) -> anyhow::Result<Upload> {
    let name = field.file_name().unwrap_or_default().to_owned();
    let mut bytes = Some(Vec::new());
    while let Some(chunk) = field.chunk().await? {
        bytes = bytes.filter(|bytes| bytes.len() + chunk.len() <= FILE_MIB_MAX << 20);
        if let Some(bytes) = &mut bytes {
            bytes.extend_from_slice(&chunk);
        }
    }
    Ok(Upload { name, bytes })
}
