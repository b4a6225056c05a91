//! `candor-audit policy`.

use std::path::Path;

use candor_ledger::digest::sha256_parts;
use candor_ledger::escape::escaped;
use candor_ledger::policy::{C2spExport, GENESIS_SIZE, Policy, TimestampAuthority};
use serde_json::json;

use crate::CommandResult;
use crate::args::{Output, PolicyArgs};
use crate::read::{self, ReadError};
use crate::report::TextReport;
use crate::trust;

pub(crate) fn run(args: &PolicyArgs, output: Output) -> CommandResult {
    if let Some(path) = &args.check {
        return check(path, output);
    }

    if let Some(path) = &args.export_c2sp_heads {
        let problem =
            "a tlog-proof needs a `head` line and a witness: `candor ops anchor policy` adds both";
        let heads = trust::read_policy(path)?.export_c2sp_heads();
        print_export(&heads.ok_or_else(|| ReadError::new(path, problem))?, output);
    } else if let Some(path) = &args.export_c2sp {
        print_export(&trust::read_policy(path)?.export_c2sp(), output);
    }
    Ok(0)
}

/// Prints what the policy trusts, for comparison with what the operator publishes.
fn check(path: &Path, output: Output) -> CommandResult {
    let policy = trust::read_policy(path)?;
    read::print(&match output {
        Output::Json => render_json(&policy),
        Output::Text => render_text(path, &policy),
    });
    Ok(0)
}

fn render_text(path: &Path, policy: &Policy) -> String {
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
        match policy.last_size(&keys.id()) {
            Some(size) => page.line("", format_args!("retired: valid up to size {size}")),
            None => page.line(
                "",
                "confirm this ID with the operator over a separate channel",
            ),
        }
    }

    for pin in policy.pins() {
        let origin = escaped(&pin.origin);
        let size = pin.size;
        let root = pin.root;
        if size == GENESIS_SIZE {
            page.line(
                "genesis",
                format_args!("{origin} starts with the entry {root}"),
            );
            continue;
        }

        page.line(
            "pin",
            format_args!("{origin} at size {size} has root {root}"),
        );
    }

    let nodes = policy.required_nodes();
    page.line(
        "quorum",
        format_args!("requires {}", trust::describe_quorum(nodes)),
    );
    if nodes < 2 {
        page.line(
            "",
            "warning: one compromised machine could make a checkpoint that this policy accepts",
        );
    }

    describe_outside(policy, &mut page);
    page.text
}

fn describe_outside(policy: &Policy, page: &mut TextReport) {
    for key in policy.head_keys() {
        page.line("head key", escaped(&key.to_string()));
    }

    for witness in policy.witnesses() {
        let role = if witness.is_checker {
            "checker"
        } else {
            "witness"
        };
        page.line(role, escaped(&format!("{} {}", witness.name, witness.key)));
    }

    if let Some(name) = policy.witnessed() {
        page.line(
            "witnessed",
            format_args!("an audit requires `{}`", escaped(name)),
        );
    }

    for authority in policy.timestamp_authorities() {
        page.line("time stamps", escaped(&authority.name));
        if let Some(subject) = subject(authority) {
            page.line("", format_args!("subject {}", escaped(&subject)));
        }
        page.line(
            "",
            format_args!("SHA-256 fingerprint {}", fingerprint(authority)),
        );
        page.line(
            "",
            "confirm it with the authority itself: anybody can choose a subject",
        );
    }
    for (algorithm, from) in policy.retired_algorithms() {
        let line =
            format!("{algorithm} counts only for entries that provably existed before {from}");
        page.line("retired", line);
    }

    if !policy.pins().iter().any(|pin| pin.size == GENESIS_SIZE) {
        let warning = "no genesis pin: any ledger under these keys is accepted";
        page.line("warning", warning);
    }
}

/// Returns the fingerprint of an authority's certificate, as `openssl x509 -fingerprint` writes it.
fn fingerprint(authority: &TimestampAuthority) -> String {
    let digest = sha256_parts(&[&authority.certificate]);
    digest.map(|byte| format!("{byte:02X}")).join(":")
}

#[cfg(feature = "timestamps")]
fn subject(authority: &TimestampAuthority) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(&authority.certificate).ok()?;
    Some(certificate.subject().to_string())
}

#[cfg(not(feature = "timestamps"))]
fn subject(_: &TimestampAuthority) -> Option<String> {
    None
}

fn render_json(policy: &Policy) -> String {
    let keysets = policy.keysets().iter().map(|keys| {
        json!({ "origin": keys.origin(), "keyset": hex::encode(keys.id()), "vkeys": keys.vkeys(),
                "until": policy.last_size(&keys.id()).map(|size| size.0) })
    });
    let pins = policy.pins().iter().map(
        |pin| json!({ "origin": pin.origin, "size": pin.size.0, "root": pin.root.to_string() }),
    );
    let witnesses = policy.witnesses().into_iter().map(|witness| {
        let vkey = witness.key.to_string();
        json!({ "name": witness.name, "vkey": vkey, "checker": witness.is_checker })
    });
    let authorities = policy
        .timestamp_authorities()
        .iter()
        .map(|authority| &authority.name);
    let certificates = policy.timestamp_authorities().iter().map(|authority| {
        json!({ "name": authority.name, "subject": subject(authority), "sha256": fingerprint(authority) })
    });
    let retired = policy.retired_algorithms().map(
        |(algorithm, from)| json!({ "algorithm": algorithm.name(), "from": from.to_string() }),
    );

    let report = json!({
        "report": "candor.audit.policy.v1",
        "keysets": keysets.collect::<Vec<_>>(),
        "pins": pins.collect::<Vec<_>>(),
        "head_keys": policy.head_keys().iter().map(ToString::to_string).collect::<Vec<_>>(),
        "witnesses": witnesses.collect::<Vec<_>>(),
        "witnessed": policy.witnessed(),
        "timestamp_authorities": authorities.collect::<Vec<_>>(),
        "timestamp_certificates": certificates.collect::<Vec<_>>(),
        "retired_algorithms": retired.collect::<Vec<_>>(),
        "required_nodes": policy.required_nodes(),
        "one_machine": policy.required_nodes() < 2,
    });
    format!("{report:#}\n")
}

/// Prints the weaker C2SP form. The warning goes to standard error, or into the JSON output.
fn print_export(export: &C2spExport, output: Output) {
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
}
