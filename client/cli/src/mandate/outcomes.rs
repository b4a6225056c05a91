//! `candor model outcomes`.

use std::process::ExitCode;

use anyhow::ensure;
use candor_client::internal::ClientExt as _;
use candor_client::{ChangeOptions, NewRecord};
use candor_ledger::escape::escaped;
use candor_records::judge::mandate::Vocabulary;
use candor_records::record::schema::field;
use clap::Args;

use super::trial::is_approver;
use super::{connect_as_approver, parse_model};
use crate::common::entry_status::{recorded_json, recorded_text};
use crate::common::error::Usage;
use crate::common::output::Output;
use crate::common::session::{self, Connection};

/// Say which result each of a model's outcomes or tools carries out.
///
/// It holds for all versions of the model, and for past cases too, unless their mandate names the word
/// itself. It is permanent: for a past case, the first meaning of an outcome stands.
///
/// Use an approver's own token. A statement by the actor that makes the decisions does not count.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor model outcomes housing/1 payment_started=award refusal_letter_sent=refuse archived=")]
pub(crate) struct OutcomesArgs {
    /// The model, and the version under which the statement is recorded.
    #[arg(value_name = "NAME/VERSION")]
    model: String,
    /// An outcome's action or a tool's name, and the result that it carries out. Leave the result empty if it carries
    /// out none.
    #[arg(value_name = "ACTION=RESULT", required = true)]
    meanings: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn state_outcomes(args: &OutcomesArgs, output: Output) -> anyhow::Result<ExitCode> {
    let mut vocabulary = Vocabulary::default();
    for meaning in &args.meanings {
        let (action, result) = meaning.split_once('=').unwrap_or_default();
        let action = action.trim();
        let result = result.trim();
        if action.is_empty() {
            let problem = format!(
                "invalid meaning `{}`: expected ACTION=RESULT",
                escaped(meaning)
            );
            return Err(Usage(problem).into());
        }
        vocabulary.add(action, (!result.is_empty()).then_some(result));
    }

    let record = NewRecord::typed(parse_model(&args.model)?, vocabulary.to_fields())?;
    if field::MANDATE.read(&record.record).is_none() {
        let problem = "prose or personal data cannot be permanent: use short labels";
        return Err(Usage(problem.to_owned()).into());
    }

    session::block_on(async {
        let client = connect_as_approver(&args.connection).await?;
        let actor = client.whoami().await?.actor;
        ensure!(
            Box::pin(is_approver(&client, &actor)).await? != Some(false),
            "`{}` is not an approver, so nothing was recorded",
            escaped(&actor)
        );

        let recorded = client.add_record(record, ChangeOptions::default()).await?;
        output.print(recorded_json(&recorded), || {
            let sentences = vocabulary.in_words();
            let lines = sentences
                .iter()
                .map(|sentence| escaped(sentence).to_string());
            let lines: Vec<_> = lines.chain([recorded_text(&recorded)]).collect();
            lines.join("\n")
        })
    })
}
