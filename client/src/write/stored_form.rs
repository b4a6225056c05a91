//! A record after the privacy policy and with pseudonyms, which a bulk writer computes only once.

use bytes::Bytes;
use candor_ledger::canonical::Object;
use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_ledger::entry::tenant::KEY_FIELD;
use candor_ledger::entry::{Model, Subject};
use candor_ledger::internal::ObjectExt as _;
use candor_records::record::digests::Keyed;
use candor_records::record::names::Folding;

use crate::client::Client;
use crate::record::conceal::{conceal, normalize_fields, write_requirements};
use crate::request::record::{NewContent, NewRecord};
use crate::transport::register::{TenantState, WriteRequirements};

/// What a client stores of one record. It holds for that client, and whatever the record's subject.
#[derive(Clone)]
pub struct StoredForm {
    /// The record after the policy, if that has changed it.
    moved: Option<NewRecord>,
    pub(super) needs: WriteRequirements,
    fields: Object,
    register: RegisterVersion,
}

/// The state of the register on which pseudonyms and the key's ID depend.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RegisterVersion {
    is_supported: bool,
    changes: usize,
}

impl RegisterVersion {
    fn of(state: &TenantState) -> Self {
        Self {
            is_supported: state.can_register(),
            changes: state.register.changes(),
        }
    }
}

impl StoredForm {
    /// Returns the permanent fields.
    pub(crate) fn fields(&self) -> &Object {
        &self.fields
    }

    /// Returns the fields and contents of the form's record after the policy.
    pub(crate) fn after_policy<'r>(&'r self, record: &'r NewRecord) -> &'r NewRecord {
        self.moved.as_ref().unwrap_or(record)
    }

    /// Encodes the form for this process to read again. It may have personal data in clear.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut writer = Writer::with_capacity(1 << 10);
        writer
            .option(self.moved.as_ref(), |writer, moved| moved.write(writer))
            .text(&self.fields.to_text())
            .flag(self.register.is_supported)
            .count(self.register.changes)
            .flag(self.needs.is_protected)
            .count(self.needs.persons)
            .count(self.needs.person_keys.len());
        for key in &self.needs.person_keys {
            writer.text(key);
        }
        writer.finish()
    }

    /// Decodes [`Self::to_bytes`]. Returns `None` for fields that the ledger could not store either.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new("stored form", bytes);
        Some(Self {
            moved: reader.option(NewRecord::read).ok()?,
            fields: read_fields(&mut reader).ok()?,
            register: RegisterVersion {
                is_supported: reader.flag().ok()?,
                changes: reader.u32().ok()?.try_into().ok()?,
            },
            needs: WriteRequirements {
                is_protected: reader.flag().ok()?,
                persons: reader.u32().ok()?.try_into().ok()?,
                person_keys: reader.list(Reader::text).ok()?,
            },
        })
    }
}

impl Client {
    /// Applies the privacy policy and pseudonyms, by the register as last fetched.
    pub(crate) fn stored_form(&self, record: &NewRecord) -> StoredForm {
        self.form_after_policy(record, record.with_policy(&self.privacy))
    }

    /// Returns the form of `record`, of which the policy has made `applied`.
    pub(super) fn form_after_policy(&self, record: &NewRecord, applied: NewRecord) -> StoredForm {
        let mut form = self.concealed_form(&applied);
        form.moved = (applied != *record).then_some(applied);
        form
    }

    /// Applies pseudonyms to a record that the policy has divided already.
    pub(super) fn concealed_form(&self, record: &NewRecord) -> StoredForm {
        let needs = write_requirements(record);
        let state = self.inner.register.known();
        StoredForm {
            fields: self.stored_fields(record, &state, &needs).encoded(),
            register: RegisterVersion::of(&state),
            moved: None,
            needs,
        }
    }

    /// Computes the pseudonyms of a record's form again if the register has changed.
    pub(super) fn update_stored_form(&self, record: &NewRecord, form: &mut StoredForm) {
        let state = self.inner.register.known();
        if form.register != RegisterVersion::of(&state) {
            form.fields = self.fields_under(record, form, &state);
            form.register = RegisterVersion::of(&state);
        }
    }

    /// Returns a form's permanent fields under this state of the register.
    pub(super) fn fields_under(
        &self,
        record: &NewRecord,
        form: &StoredForm,
        state: &TenantState,
    ) -> Object {
        if form.register == RegisterVersion::of(state) {
            return form.fields.clone();
        }
        self.stored_fields(form.after_policy(record), state, &form.needs)
            .encoded()
    }

    /// Spells and conceals the permanent fields of a record, and names their key.
    pub(super) fn stored_fields(
        &self,
        record: &NewRecord,
        state: &TenantState,
        needs: &WriteRequirements,
    ) -> Object {
        let key = self.inner.writing_key(state, needs);
        let folding = Folding::of(state.register.folds_case());
        let fields = normalize_fields(&record.kind, record.record.clone(), folding);
        let mut fields = conceal(record, fields, key, Keyed::All);
        if let Some(key) = key
            && needs.is_protected
            && state.can_register()
        {
            fields.insert(KEY_FIELD.to_owned(), key.id().into());
        }
        fields
    }
}

impl NewRecord {
    /// Encodes an imported record for this process to read again. Personal data is in clear.
    pub(crate) fn write<'w>(&self, writer: &'w mut Writer) -> &'w mut Writer {
        // Names are not in their stored spelling yet, so the subject's text may be invalid.
        match &self.subject {
            Subject::Decision(id) => writer.u8(0).text(id),
            Subject::Model(model) => writer.u8(1).text(&model.name).text(&model.version),
            other => writer.u8(2).text(&other.to_string()),
        };
        writer
            .text(&self.kind)
            .text(&self.schema)
            .text(&self.record.to_text())
            .count(self.contents.len());
        for content in &self.contents {
            writer
                .text(&content.role)
                .text(&content.media_type)
                .bytes(&content.value);
        }
        writer.option(self.originals.as_deref(), Writer::text)
    }

    /// Decodes what [`Self::write`] has written.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let subject = match reader.u8()? {
            0 => Subject::Decision(reader.text()?),
            1 => Subject::Model(Model {
                name: reader.text()?,
                version: reader.text()?,
            }),
            _ => reader.parsed("not a subject", |text| Subject::parse(text).ok())?,
        };
        Ok(Self {
            subject,
            kind: reader.text()?,
            schema: reader.text()?,
            record: read_fields(reader)?,
            contents: reader.list(|reader| {
                Ok(NewContent {
                    role: reader.text()?,
                    media_type: reader.text()?,
                    value: Bytes::copy_from_slice(reader.bytes()?),
                })
            })?,
            originals: reader.option(Reader::text)?,
            is_imported: true,
        })
    }
}

fn read_fields(reader: &mut Reader<'_>) -> Result<Object, Malformed> {
    reader.parsed("not a canonical object", Object::from_canonical)
}
