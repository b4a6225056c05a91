//! `candor-audit policy`.

use std::path::Path;

use candor_ledger::escape::escaped;
use candor_ledger::policy::Policy;
use serde_json::json;

use crate::CommandResult;
use crate::args::{Output, PolicyArgs};
use crate::read;
use crate::report::TextReport;
use crate::trust;

pub(crate) fn run(args: &PolicyArgs, output: Output) -> CommandResult {
    if let Some(path) = &args.check {
        return check(path, output);
    }
    let path = args.export_c2sp.as_ref();
    export(
        path.expect("invariant: clap requires one of the two options"),
        output,
    )
}

/// Prints what the policy trusts, for comparison with what the operator publishes.
fn check(path: &Path, output: Output) -> CommandResult {
    let policy = trust::policy(path)?;
    read::print(&match output {
        Output::Json => check_json(&policy),
        Output::Text => check_text(path, &policy),
    });
    Ok(0)
}

fn check_text(path: &Path, policy: &Policy) -> String {
    let mut page = TextReport::default();
    page.line(
        "policy",
        format_args!("{} is valid", escaped(&path.display().to_string())),
    );
    for keys in policy.keysets() {
        page.line("log", escaped(keys.origin()));
        page.line(
            "key set",
            format_args!("sha3-256:{}", hex::encode(keys.id())),
        );
        page.line(
            "",
            "confirm this ID with the operator over a separate channel",
        );
    }
    for pin in policy.pins() {
        let (origin, size, root) = (escaped(&pin.origin), pin.size, pin.root);
        page.line(
            "pin",
            format_args!("{origin} at size {size} has root {root}"),
        );
    }
    let nodes = policy.required_nodes();
    page.line(
        "quorum",
        format_args!("requires {}", trust::cosignatures(nodes)),
    );
    if nodes < 2 {
        page.line(
            "",
            "warning: one compromised machine could make a checkpoint that this policy accepts",
        );
    }
    page.text
}

fn check_json(policy: &Policy) -> String {
    let keysets = policy.keysets().iter().map(|keys| {
        json!({ "origin": keys.origin(), "keyset": hex::encode(keys.id()), "vkeys": keys.vkeys() })
    });
    let pins = policy.pins().iter().map(
        |pin| json!({ "origin": pin.origin, "size": pin.size.0, "root": pin.root.to_string() }),
    );
    let report = json!({
        "report": "candor.audit.policy.v1",
        "keysets": keysets.collect::<Vec<_>>(),
        "pins": pins.collect::<Vec<_>>(),
        "required_nodes": policy.required_nodes(),
        "one_machine": policy.required_nodes() < 2,
    });
    format!("{report:#}\n")
}

/// Prints the weaker C2SP form. The warning goes to standard error, or into the JSON output.
fn export(path: &Path, output: Output) -> CommandResult {
    let export = trust::policy(path)?.export_c2sp();
    match output {
        Output::Json => {
            let report = json!({ "c2sp": export.text, "warning": export.warning });
            read::print(&format!("{report:#}\n"));
        }
        Output::Text => {
            eprintln!("candor-audit: warning: {}", export.warning);
            read::print(&export.text);
        }
    }
    Ok(0)
}
