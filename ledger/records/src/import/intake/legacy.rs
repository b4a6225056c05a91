//! The fields that earlier releases stored for the same call, by which a repeat is recognised.

use super::{Intake, NOTES};
use crate::record::persons;
use crate::record::privacy::{AGENT_FIELD, PrivacyPolicy, without_digest_copies};
use crate::value::json;
use candor_ledger::canonical::Object;

impl Intake<'_> {
    /// Returns the permanent fields that 0.2.0 stored, unless it read every value as we do.
    pub fn released_fields(&self, policy: &PrivacyPolicy) -> Option<Object> {
        let mut given = self.given.iter();
        let has_reading = given.any(|(name, given)| self.reading(name, given).is_some());
        if !has_reading && !self.has_agent_with_spaces() && self.further_persons().is_empty() {
            return None;
        }

        let (permanent, _) = self.clone().into_released(policy);
        Some(permanent)
    }

    /// Returns the permanent and the erasable fields as 0.2.0 divided them. It did not read a text
    /// in a typed field, and made it erasable if it had a space.
    pub fn into_released(mut self, policy: &PrivacyPolicy) -> (Object, Object) {
        for (name, given) in &self.given {
            if self.reading(name, given).is_some() {
                self.fields.permanent.remove(self.reader.target(name));
                self.fields.permanent.insert(name.clone(), given.to_value());
            }
        }

        if self.has_agent_with_spaces() {
            let agent = self.fields.permanent.remove_entry(AGENT_FIELD);
            self.fields.erasable.extend(agent);
        }

        let further: Vec<_> = self.further_persons().into_values().flatten().collect();
        if !further.is_empty() {
            let mut earlier = self.persons();
            earlier.retain(|person| !further.contains(person));
            let person = persons::to_value(earlier).map(|value| (persons::FIELD.to_owned(), value));
            self.fields.permanent.extend(person);
        }

        for note in NOTES {
            self.fields.permanent.remove(note);
        }
        self.apply(&without_digest_copies(policy));
        (self.permanent(), json::to_canonical(&self.fields.erasable))
    }
}
