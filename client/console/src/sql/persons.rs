//! Finds a person's records under every key and spelling, also among several persons.

use std::collections::BTreeSet;
use std::sync::Arc;

use candor_client::Client;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Entry, tenant};
use candor_records::record::view::Record;
use datafusion::arrow::array::{AsArray as _, BooleanArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};

use super::Tables;

/// Returns all pseudonyms of a person, separated by commas. Such a list stands for itself.
pub(crate) async fn pseudonyms(client: &Client, person: &str) -> anyhow::Result<String> {
    let is_pseudonym = |text: &str| text.contains(':') && TaggedDigest::parse(text).is_ok();
    if person.contains(',') && person.split(',').all(is_pseudonym) {
        return Ok(person.to_owned());
    }
    Ok(client.pseudonyms(person).await?.join(","))
}

impl Tables {
    /// Returns those of the [`pseudonyms`] that a record names, and the number of such records.
    /// Only these belong in a URL: an unkeyed one would let readers of a log test names.
    pub(crate) async fn recorded(&self, pseudonyms: &str) -> anyhow::Result<(String, u64)> {
        let mut recorded = BTreeSet::new();
        let mut records = 0;
        let add = |entry: Entry| {
            let persons = tenant::persons(&entry).into_iter();
            recorded.extend(
                persons.filter(|person| pseudonyms.split(',').any(|pseudonym| pseudonym == person)),
            );
            records += 1;
        };

        let sql = "SELECT line FROM entries WHERE concerns(line, $person)";
        let params = vec![("person".to_owned(), pseudonyms.to_owned())];
        self.each_entry(sql, params, add).await?;
        Ok((Vec::from_iter(recorded).join(","), records))
    }
}

/// Returns the SQL function `concerns(line, pseudonyms)`.
pub(super) fn function() -> ScalarUDF {
    let inputs = vec![DataType::Utf8View; 2];
    let output = DataType::Boolean;
    let evaluate = Arc::new(evaluate);
    create_udf("concerns", inputs, output, Volatility::Immutable, evaluate)
}

fn evaluate(arguments: &[ColumnarValue]) -> Result<ColumnarValue> {
    let arrays = ColumnarValue::values_to_arrays(arguments)?;
    let [lines, lists] = arrays.as_slice() else {
        return exec_err!("expected `concerns(line, pseudonyms)`");
    };

    let rows = lines.as_string_view().iter().zip(lists.as_string_view());
    let matches: BooleanArray = rows
        .map(|(line, list)| Some(concerns(line?, list?)))
        .collect();
    Ok(ColumnarValue::Array(Arc::new(matches)))
}

/// Returns whether a line is a record that names one of the comma-separated pseudonyms.
fn concerns(line: &str, pseudonyms: &str) -> bool {
    let wanted = || {
        pseudonyms
            .split(',')
            .filter(|pseudonym| !pseudonym.is_empty())
    };
    let names_person = |entry: Entry| {
        Record::of(&entry).is_some_and(|record| {
            tenant::persons_of(&record.body.record)
                .any(|person| wanted().any(|pseudonym| pseudonym == person))
        })
    };

    // Searching is much faster than parsing.
    wanted().any(|pseudonym| line.contains(pseudonym))
        && Entry::parse(line.as_bytes()).is_ok_and(names_person)
}
