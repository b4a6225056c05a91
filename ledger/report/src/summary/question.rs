//! The question in the reader's own words.

use candor_ledger::internal::quoted;
use candor_ledger::time::Micros;
use candor_records::judge::timeline::seconds;

/// The parts of the question that the reader stated. The file chooses the others.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct StatedQuestion {
    /// The person, decision or range in words, with the reader's text as typed, and escaped.
    pub about: Option<String>,
    /// The tenant.
    pub tenant: Option<String>,
    /// The time up to which the answer must reach.
    pub until: Option<Micros>,
    /// The flags that state `about`, for a reader who uses a command line.
    pub flags: Option<&'static str>,
}

impl StatedQuestion {
    /// Returns the question about a subject such as `decision:loan-17`.
    pub fn of_subject(subject: Option<&str>, tenant: Option<&str>) -> Self {
        Self {
            about: subject.map(quoted),
            tenant: tenant.map(str::to_owned),
            ..Self::default()
        }
    }

    /// Names what the question is about. The file's own `about` and `tenant` fill the gaps.
    pub fn describe(&self, about: &str, tenant: &str) -> String {
        let about = self.about.as_deref().unwrap_or(about);
        let tenant = match self.tenant.as_deref().unwrap_or(tenant) {
            "" => String::new(),
            tenant => format!(" of tenant {}", quoted(tenant)),
        };
        let until = self.until.map(|time| format!(" up to {}", seconds(time)));
        format!("{about}{tenant}{}", until.unwrap_or_default())
    }

    /// Like [`Self::warning`]. A recipient has no tenant key, so no flag lets them state a keyed
    /// subject by the name that they know.
    pub(super) fn warning_for(&self, tenant: &str, is_keyed: bool) -> Option<String> {
        if is_keyed && self.about.is_none() {
            return Some(
                "the file chose the question: check that it is the one that you asked".to_owned(),
            );
        }
        self.warning(tenant)
    }

    /// Returns a warning if a file of this tenant chose a part of the question.
    pub fn warning(&self, tenant: &str) -> Option<String> {
        let lacks_tenant = self.tenant.is_none() && !tenant.is_empty();
        let (part, flags) = match (&self.about, lacks_tenant) {
            (None, true) => (
                "question",
                self.flags.map(|flags| format!("--tenant and {flags}")),
            ),
            (None, false) => ("question", self.flags.map(str::to_owned)),
            (Some(_), true) => ("tenant", self.flags.map(|_| "--tenant".to_owned())),
            (Some(_), false) => return None,
        };

        let advice = flags
            .map(|flags| format!(" (pass {flags})"))
            .unwrap_or_default();
        Some(format!(
            "you did not state the {part}, so the file chose it{advice}"
        ))
    }
}
