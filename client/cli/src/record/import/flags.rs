//! The flags that make up a mapping.

use std::collections::BTreeMap;
use std::path::PathBuf;

use candor_records::{Alternatives, DateOrder, DecimalMark, Mapping, PRESETS};
use clap::builder::PossibleValuesParser;
use clap::{Args, ValueEnum};

use crate::common::error::Usage;
use crate::common::session;
use crate::record::parse_pair;

#[derive(Args)]
#[command(next_help_heading = "Mapping")]
pub(super) struct MappingFlags {
    /// Read the export format of another tool.
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(PRESETS.map(|(name, _)| name)))]
    preset: Option<String>,
    /// Read mapping options from a TOML file. Flags override it.
    #[arg(long, value_name = "FILE")]
    mapping: Option<PathBuf>,
    /// Record kind for rows that do not specify one. Default: `decision`.
    #[arg(long)]
    kind: Option<String>,
    /// Take a field from a column or a nested path, such as `model=response.body.model`. Repeatable.
    ///
    /// FIELD can also be `decision` (the ID), `content.ROLE`, or `outcome.FIELD` and `review.FIELD`,
    /// which add a second record to the decision.
    #[arg(long, value_name = "FIELD=COLUMN", value_parser = parse_pair)]
    map: Vec<(String, String)>,
    /// Give a field the same value in every record, such as `model=credit-risk`. Repeatable.
    #[arg(long, value_name = "FIELD=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
    /// Put this text before every decision ID, such as `cards-`, to keep two tables apart.
    #[arg(long, value_name = "PREFIX")]
    id_prefix: Option<String>,
    /// Use each row's number, from 1, as its decision ID. Needs --id-prefix.
    #[arg(long)]
    generate_ids: bool,
    /// State that the file lacks these fields, such as `occurred`, whatever its columns are called.
    #[arg(long, value_name = "FIELDS", value_delimiter = ',')]
    without: Vec<String>,
    /// Store these columns permanently in the ledger, although no schema names them.
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',')]
    permanent: Vec<String>,
    /// Do not store these columns at all.
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',')]
    ignore: Vec<String>,
    /// Skip rows in which this column has another value. Repeatable.
    #[arg(long, value_name = "COLUMN=VALUE", value_parser = parse_pair)]
    only: Vec<(String, String)>,
    /// Reject every CSV row with fewer cells than the header. Default: its last columns count as
    /// empty, with a warning.
    #[arg(long)]
    reject_short_rows: bool,
    /// Time zone of timestamps without an offset, such as `Europe/Berlin` or `+05:30`. Default: UTC.
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    timezone: Option<String>,
    /// Order of day, month and year in dates such as 01/02/26. Default: inferred from the column.
    #[arg(long, value_enum, value_name = "ORDER")]
    dates: Option<DateOrderFlag>,
    /// Decimal mark in numbers such as 1,240. Default: inferred from the file.
    #[arg(long, value_enum, value_name = "MARK")]
    decimal: Option<DecimalMarkFlag>,
    /// Unit of a field: `latency_ms=s`, `confidence=percent`, `occurred=ms` or `occurred=excel`.
    /// Repeatable.
    #[arg(long, value_name = "FIELD=UNIT", value_parser = parse_pair)]
    unit: Vec<(String, String)>,
    /// Text encoding, such as `windows-1252`. Default: UTF-8, or what a byte-order mark says.
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// Worksheet to read, if the workbook has several.
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    /// Path to the list of rows inside a JSON object, such as `data`.
    #[arg(long, value_name = "PATH")]
    rows: Option<String>,
}

#[derive(Clone, Copy, ValueEnum)]
#[expect(clippy::enum_variant_names, reason = "these are the flag's values")]
enum DateOrderFlag {
    /// 31/12/2026
    DayFirst,
    /// 12/31/2026
    MonthFirst,
    /// 26-12-31
    YearFirst,
}

#[derive(Clone, Copy, ValueEnum)]
enum DecimalMarkFlag {
    /// 1,234.5
    Point,
    /// 1.234,5
    Comma,
}

impl MappingFlags {
    /// Combines the flags with the mapping file.
    pub(super) fn mapping(&self) -> anyhow::Result<Mapping> {
        let file = match &self.mapping {
            None => Mapping::default(),
            Some(path) => Mapping::parse(&session::read_text(path)?)
                .map_err(|error| Usage(format!("invalid mapping `{}`: {error}", path.display())))?,
        };

        let mut flags = Mapping::default();
        flags.preset.clone_from(&self.preset);
        flags.kind.clone_from(&self.kind);
        flags.map = group_by_key(&self.map);
        flags.set = self.set.iter().cloned().collect();
        flags.id_prefix.clone_from(&self.id_prefix);
        if self.generate_ids {
            flags.generate_ids = Some(true);
        }
        flags.without.clone_from(&self.without);
        flags.permanent.clone_from(&self.permanent);
        flags.ignore.clone_from(&self.ignore);
        flags.only = group_by_key(&self.only);
        if self.reject_short_rows {
            flags.reject_short_rows = Some(true);
        }
        flags.timezone.clone_from(&self.timezone);
        flags.dates = self.dates.map(|order| match order {
            DateOrderFlag::DayFirst => DateOrder::DayFirst,
            DateOrderFlag::MonthFirst => DateOrder::MonthFirst,
            DateOrderFlag::YearFirst => DateOrder::YearFirst,
        });
        flags.decimal = self.decimal.map(|mark| match mark {
            DecimalMarkFlag::Point => DecimalMark::Point,
            DecimalMarkFlag::Comma => DecimalMark::Comma,
        });
        flags.units = self.unit.iter().cloned().collect();
        flags.encoding.clone_from(&self.encoding);
        flags.sheet.clone_from(&self.sheet);
        flags.rows = self.rows.clone().map(Alternatives::One);

        Ok(flags.over(file))
    }
}

fn group_by_key(pairs: &[(String, String)]) -> BTreeMap<String, Alternatives> {
    let mut groups: BTreeMap<String, Alternatives> = BTreeMap::new();
    for (key, value) in pairs {
        groups
            .entry(key.clone())
            .and_modify(|values| values.push(value.clone()))
            .or_insert_with(|| Alternatives::One(value.clone()));
    }
    groups
}
