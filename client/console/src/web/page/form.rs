//! The fields of a form, and what a page shows of a form that was refused.

use std::collections::BTreeMap;
use std::fmt;

use askama::filters::{Html, escape};
use candor_ledger::escape::escaped;
use candor_records::record::{names, privacy};
use serde::Serialize;

/// The values that a form sent, by name.
#[derive(Clone, Default, Serialize)]
pub(in crate::web) struct Fields(BTreeMap<String, Vec<String>>);

/// An error in what the user entered. `field` is empty if no single one is to blame.
#[derive(Clone, Debug)]
pub(in crate::web) struct InvalidInput {
    pub(in crate::web) field: String,
    pub(in crate::web) message: String,
}

/// A refused form, which its page shows again.
#[derive(Clone)]
pub(in crate::web) struct RejectedForm {
    /// The path that the form was sent to.
    pub(in crate::web) action: String,
    pub(in crate::web) fields: Fields,
    pub(in crate::web) invalid: InvalidInput,
}

/// One form of a page. If it was refused, it has what was typed and the error. The methods that
/// return markup escape all text.
#[derive(Clone, Copy)]
pub(crate) struct FormState<'r>(pub(in crate::web) Option<&'r RejectedForm>);

/// Returns an error that is shown beside a field.
pub(in crate::web) fn invalid(field: &str, message: impl Into<String>) -> anyhow::Error {
    anyhow::Error::new(InvalidInput {
        field: field.to_owned(),
        message: message.into(),
    })
}

/// Attributes an error to a field.
pub(in crate::web) trait InField<T> {
    fn in_field(self, field: &str) -> anyhow::Result<T>;
}

impl<T, E: fmt::Display> InField<T> for Result<T, E> {
    fn in_field(self, field: &str) -> anyhow::Result<T> {
        self.map_err(|error| invalid(field, format!("{error:#}")))
    }
}

impl fmt::Display for InvalidInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for InvalidInput {}

impl FromIterator<(String, String)> for Fields {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(pairs: I) -> Self {
        let mut fields = Self::default();
        for (name, value) in pairs {
            fields.add(name, value);
        }
        fields
    }
}

impl Fields {
    pub(in crate::web) fn add(&mut self, name: String, value: String) {
        self.0.entry(name).or_default().push(value);
    }

    /// Returns a field without surrounding spaces. It is empty if it is absent.
    pub(in crate::web) fn get(&self, name: &str) -> &str {
        self.all(name).last().map_or("", |value| value.trim())
    }

    /// Returns the values of a group of checkboxes.
    pub(in crate::web) fn all(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    pub(in crate::web) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(in crate::web) fn optional(&self, name: &str) -> Option<String> {
        Some(self.get(name).to_owned()).filter(|value| !value.is_empty())
    }

    /// Returns a name or a reason that becomes permanent, as it was typed.
    pub(in crate::web) fn word(&self, name: &str) -> anyhow::Result<String> {
        let word = self.get(name);
        let message = match names::check(word) {
            _ if word.is_empty() => format!("Enter the {name}."),
            Err(problem) => format!("The {name} `{}` {problem}.", escaped(word)),
            Ok(()) if privacy::is_personal_text(word) => format!(
                "The {name} has personal data, and would stay in the ledger permanently. Nothing \
                 was changed: use other words."
            ),
            Ok(()) => return Ok(word.to_owned()),
        };
        Err(invalid(name, message))
    }

    /// Like [`Self::word`], but also refuses a word that would make a person's name permanent.
    pub(in crate::web) fn word_without(&self, name: &str, person: &str) -> anyhow::Result<String> {
        if privacy::mentions(self.get(name), person) {
            let message = format!(
                "The {name} contains the person's identifier, and would stay in the ledger \
                 permanently. Nothing was changed: use other words."
            );
            return Err(invalid(name, message));
        }
        self.word(name)
    }

    pub(in crate::web) fn require_confirmation(&self) -> anyhow::Result<()> {
        if self.get("confirmed") == "yes" {
            return Ok(());
        }
        let message = "Nothing was erased: confirm that the erasure cannot be undone.";
        Err(invalid("confirmed", message))
    }
}

impl<'r> FormState<'r> {
    pub(crate) fn is_refused(self) -> bool {
        self.0.is_some()
    }

    /// Returns what was typed into a field.
    pub(crate) fn value(self, name: impl AsRef<str>) -> &'r str {
        self.0
            .map_or("", |refused| refused.fields.get(name.as_ref()))
    }

    /// Like [`Self::value`], with the value of a form that was not sent yet.
    pub(crate) fn value_or(self, name: impl AsRef<str>, initial: impl AsRef<str>) -> String {
        if self.is_refused() {
            self.value(name).to_owned()
        } else {
            initial.as_ref().to_owned()
        }
    }

    /// Returns the attributes that name a control, and mark it if it has the error.
    pub(crate) fn named(self, name: impl AsRef<str>) -> String {
        let mark = if self.error_message(name.as_ref()).is_some() {
            r#" aria-invalid="true" autofocus"#
        } else {
            ""
        };
        format!(r#"name="{}"{mark}"#, escape_html(name.as_ref()))
    }

    /// Returns the attributes of an `input`, with what was typed.
    pub(crate) fn input(self, name: impl AsRef<str>) -> String {
        self.input_or(name, "")
    }

    pub(crate) fn input_or(self, name: impl AsRef<str>, initial: impl AsRef<str>) -> String {
        let name = name.as_ref();
        let value = escape_html(&self.value_or(name, initial));
        format!(r#"{} value="{value}""#, self.named(name))
    }

    /// Returns the attribute of the option that was chosen.
    pub(crate) fn selected(self, name: impl AsRef<str>, value: impl AsRef<str>) -> &'static str {
        let is_chosen = self.was_sent(name.as_ref(), value.as_ref());
        if is_chosen { " selected" } else { "" }
    }

    /// Returns the attribute of a checkbox that was ticked.
    pub(crate) fn checked(self, name: impl AsRef<str>, value: impl AsRef<str>) -> &'static str {
        let is_ticked = self.was_sent(name.as_ref(), value.as_ref());
        if is_ticked { " checked" } else { "" }
    }

    /// Like [`Self::checked`], with the state of a form that was not sent yet.
    pub(crate) fn checked_or(self, name: &str, value: &str, is_ticked: bool) -> &'static str {
        match (self.is_refused(), is_ticked) {
            (true, _) => self.checked(name, value),
            (false, true) => " checked",
            (false, false) => "",
        }
    }

    /// Returns the state of one of several forms with the same action, which a field tells apart.
    pub(crate) fn about(self, name: &str, value: &str) -> Self {
        Self(self.0.filter(|refused| refused.fields.get(name) == value))
    }

    /// Returns the element with a field's error, if it has one.
    pub(crate) fn error(self, name: impl AsRef<str>) -> String {
        let element = |text| format!(r#"<span class="field-error">{}</span>"#, escape_html(text));
        self.error_message(name.as_ref())
            .map(element)
            .unwrap_or_default()
    }

    pub(crate) fn was_sent(self, name: &str, value: &str) -> bool {
        self.0
            .map(|refused| refused.fields.all(name))
            .unwrap_or_default()
            .iter()
            .any(|sent| sent == value)
    }

    fn error_message(self, name: &str) -> Option<&'r str> {
        let invalid = &self.0?.invalid;
        (invalid.field == name).then_some(&invalid.message)
    }
}

fn escape_html(text: &str) -> String {
    let Ok(text) = escape(text, Html);
    text.0.to_string()
}
