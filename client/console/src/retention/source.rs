//! Takes the retention rules from the ledger's settings, or else from the console's file.

use std::path::Path;

use candor_records::judge::settings::{Retention, RetentionRule};
use candor_records::record::names;

use super::minimums::Minimums;
use super::strays::StrayPairs;
use super::{Rule, Rules};
use crate::replica::Replica;

/// The columns that a rule can select cases by, without SQL.
const SCOPE_COLUMNS: [&str; 3] = ["kind", "model", "category"];

impl Rules {
    /// Returns the rules as of the replica's last refresh. Once the ledger has any, the file is
    /// ignored, also while the ledger's are invalid or suspended.
    pub(crate) async fn in_force(replica: &Replica, folder: &Path) -> anyhow::Result<Self> {
        let recorded = replica.settings()?.confirmed();
        let recorded = recorded.map_err(anyhow::Error::msg)?;
        let mut rules = match &recorded {
            Some(retention) => Self::from_setting(retention)?,
            None => Self::read(folder)?,
        };

        // In this form, each rule states its days, and equal conditions are spelled alike.
        let present = Self::from_setting(&rules.to_setting()?)?.rule;
        let minimums = Box::pin(Minimums::load(replica, folder)).await?;
        for minimum in minimums.kept_beside(&present) {
            rules.earlier.push(minimum.rule.clone());
            rules.delays.push(minimum.describe(recorded.is_none())?);
            rules.awaits_confirmation |= recorded.is_some() && minimum.until.is_none();
        }
        if !rules.rule.is_empty() {
            rules.strays = StrayPairs::load(&replica.snapshot()?, &replica.client).await?;
        }
        Ok(rules)
    }

    /// Validates the ledger's form of the rules, and turns each scope into a condition.
    pub(crate) fn from_setting(retention: &Retention) -> anyhow::Result<Self> {
        let mut rules = Self {
            expire: retention.expire,
            grace_days: retention.grace_days,
            replica_days: retention.replica_days,
            ..Self::default()
        };
        for recorded in &retention.rules {
            let rule = Rule {
                preset: recorded.preset.clone(),
                name: Some(recorded.name.clone()),
                days: Some(recorded.days),
                at_most: recorded.at_most,
                condition: condition(recorded),
            };
            rule.days()?;
            anyhow::ensure!(
                rule.condition == rule.full_condition(),
                "the rule `{}` has a preset for documents alone, so it needs `kind = \"model\"`",
                recorded.name
            );
            rules.rule.push(rule);
        }
        Ok(rules)
    }

    /// Like [`Self::to_setting`], with the earlier minimums that still bind.
    pub(crate) fn binding(mut self) -> anyhow::Result<Retention> {
        self.rule.append(&mut self.earlier);
        self.to_setting()
    }

    /// Returns the ledger's form of the rules.
    pub(crate) fn to_setting(&self) -> anyhow::Result<Retention> {
        let rules = self.rule.iter().map(Rule::to_setting);
        Ok(Retention {
            expire: self.expire,
            grace_days: self.grace_days,
            replica_days: self.replica_days,
            rules: rules.collect::<anyhow::Result<_>>()?,
        })
    }
}

impl Rule {
    /// Returns the ledger's form. A condition stays SQL unless a scope says exactly the same.
    pub(crate) fn to_setting(&self) -> anyhow::Result<RetentionRule> {
        let (name, days) = self.days()?;
        let condition = self.full_condition();
        let scope = condition.as_deref().and_then(parse_scope);
        let legacy_sql = if scope.is_some() { None } else { condition };

        let [kind, model, category] = scope.unwrap_or_default();
        Ok(RetentionRule {
            name: name.to_owned(),
            days,
            at_most: self.at_most,
            preset: self.preset.clone(),
            kind,
            model,
            category,
            legacy_sql,
        })
    }
}

fn condition(rule: &RetentionRule) -> Option<String> {
    let model = rule.model.as_deref().map(names::name);
    let values = [&rule.kind, &model, &rule.category];
    let terms: Vec<_> = SCOPE_COLUMNS
        .into_iter()
        .zip(values)
        .filter_map(|(column, value)| {
            let literal = value.as_ref()?.replace('\'', "''");
            Some(format!("{column} = '{literal}'"))
        })
        .collect();

    if terms.is_empty() {
        return rule.legacy_sql.clone();
    }
    Some(terms.join(" AND "))
}

/// Reads a condition such as `model = 'm' AND category = 'loan'`, in the order of [`SCOPE_COLUMNS`].
pub(super) fn parse_scope(condition: &str) -> Option<[Option<String>; 3]> {
    let mut scope = [None, None, None];
    for term in condition.split(" AND ") {
        let (column, literal) = term.split_once('=')?;
        let column = column.trim();
        let text = literal.trim().strip_prefix('\'')?.strip_suffix('\'')?;
        if text.contains(['\'', '\\']) || text.trim().is_empty() {
            return None;
        }

        let mut value = text.to_owned();
        if column == "model" {
            value = names::display(text).into_owned();
            if names::name(&value) != text {
                return None;
            }
        }

        let position = SCOPE_COLUMNS.iter().position(|known| *known == column)?;
        if scope.get_mut(position)?.replace(value).is_some() {
            return None;
        }
    }
    Some(scope)
}
