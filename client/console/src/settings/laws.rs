//! The duties of the built-in laws, among which the settings choose.

use anyhow::{Context as _, ensure};
use candor_ledger::escape::escaped;
use candor_records::judge::settings::Duties;
use serde::Deserialize;

use crate::reports::law::LAWS;

/// The headings of a law.
#[derive(Deserialize)]
pub(crate) struct LawOutline {
    /// The name that selects it.
    #[serde(skip)]
    pub(crate) id: &'static str,
    pub(crate) name: String,
    #[serde(rename = "duty")]
    pub(crate) duties: Vec<DutyOutline>,
}

#[derive(Deserialize)]
pub(crate) struct DutyOutline {
    pub(crate) section: String,
    pub(crate) topic: Option<String>,
}

pub(crate) fn all() -> anyhow::Result<Vec<LawOutline>> {
    let outline = |(id, text)| {
        Ok(LawOutline {
            id,
            ..toml::from_str(text)?
        })
    };
    LAWS.into_iter().map(outline).collect()
}

/// Refuses an unknown law or duty, which would select or exempt nothing.
pub(super) fn check(duties: &Duties) -> anyhow::Result<()> {
    let laws = all()?;
    let find = |id: &str| {
        laws.iter().find(|law| law.id == id).with_context(|| {
            let known = LAWS.map(|(id, _)| id).join(", ");
            format!("unknown law `{id}`: expected one of {known}")
        })
    };

    for id in &duties.laws {
        find(id)?;
    }
    for exemption in &duties.exemptions {
        let law = find(&exemption.law)?;
        let sections = law.duties.iter().map(|duty| duty.section.as_str());
        let sections: Vec<_> = sections.collect();
        ensure!(
            sections.contains(&exemption.section.as_str()),
            "`{}` has no duty `{}`: expected one of {}",
            law.id,
            escaped(&exemption.section),
            sections.join("; ")
        );
    }
    Ok(())
}
