//! `--request`: confirms that evidence of a cached result answers the auditor's own request.

use std::path::Path;

use candor_ledger::evidence::Evidence;
use candor_ledger::verify::Finding;

use crate::index_args::IndexArgs;
use crate::read::ReadError;

/// What the comparison confirms, or else why the evidence is about something else.
pub(crate) type Confirmation = Result<String, Box<Finding>>;

/// Compares the request in a file with the entries of the evidence.
#[cfg(feature = "online")]
pub(crate) fn confirm(
    path: &Path,
    evidence: &Evidence,
    args: &IndexArgs,
) -> Result<Confirmation, ReadError> {
    use candor_client::internal::confirm::{RequestMatch, match_request};
    use candor_ledger::entry::Entry;
    use candor_ledger::evidence::EVIDENCE_LEN_MAX;
    use candor_ledger::verify::Fault;

    let request = crate::read::text(path, EVIDENCE_LEN_MAX)?;
    let rings = args.key_rings(&evidence.tenant)?;
    let mut entries: Vec<_> = evidence
        .entries
        .iter()
        .filter_map(|shown| Entry::parse(shown.line.as_bytes()).ok())
        .collect();
    entries.retain(|entry| entry.subject.to_string() == evidence.subject);

    let other = |problem: String| {
        let finding = Finding::new(Fault::OtherQuestion, "other-request", "--request", problem);
        Err(Box::new(finding))
    };
    Ok(match match_request(request.as_bytes(), &entries, &rings) {
        RequestMatch::Request => {
            Ok("your request: its model, prompts and parameters are those of this result".to_owned())
        }
        RequestMatch::Prompt => {
            Ok("your prompt; a prompt alone confirms no system prompt or parameter".to_owned())
        }
        RequestMatch::Similar(entry) => Ok(format!(
            "your prompt, which got this result in entry {entry} as that of a similar one"
        )),
        RequestMatch::OtherField(field) => other(format!(
            "this is the result of the same prompt, but of another {field}"
        )),
        RequestMatch::OtherPrompt => other(
            "this is the result of another prompt, or of one under a tenant key that you did not pass"
                .to_owned(),
        ),
        RequestMatch::NoRequest => {
            other("the file shows no cached result that identifies its request".to_owned())
        }
        RequestMatch::NeedsKey => {
            let problem = "the result's prompt is a keyed hash: pass an auditor's key with \
                           --tenant-key";
            return Err(ReadError::new("--request".as_ref(), problem));
        }
    })
}

#[cfg(not(feature = "online"))]
pub(crate) fn confirm(path: &Path, _: &Evidence, _: &IndexArgs) -> Result<Confirmation, ReadError> {
    let problem = "this build cannot read requests: use `candor verify`";
    Err(ReadError::new(path, problem))
}
