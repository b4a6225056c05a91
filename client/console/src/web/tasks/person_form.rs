//! The form that looks a person up. It is posted, so that the name stays out of the logs of proxies.

use serde::Deserialize;

use crate::web::page::frame::Frame;

#[derive(Deserialize)]
pub(super) struct PersonForm {
    #[serde(default)]
    person: String,
    /// What else to show: `words` or `erasure`.
    #[serde(default)]
    pub(super) show: String,
}

impl PersonForm {
    /// Returns the person who was looked up, also if the form of the next step was refused.
    pub(super) fn or_refused(&self, action: &str) -> String {
        Frame::current()
            .form(action)
            .value_or("person", self.person.trim())
    }
}
