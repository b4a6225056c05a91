//! One command gives a ledger's directory a witness or a time-stamp authority.

use std::fs;
use std::path::Path;

use candor_ledger::evidence::EvidenceFile;
use candor_ledger::head::Head;

use super::authority::Authority;
use super::servers::{wait_for_port, witness};
use crate::common::{KillOnDrop, candor, free_ports, is_waived, log, output_text, shell};

fn serve(root: &Path, port: u16) -> KillOnDrop {
    let mut serve = candor(root);
    serve.args(["serve", "ledger", &format!("--listen=127.0.0.1:{port}")]);
    let server = KillOnDrop(
        serve
            .stdout(log(root, "out"))
            .stderr(log(root, "log"))
            .spawn()
            .unwrap(),
    );
    wait_for_port(port);
    server
}

#[test]
fn an_added_party_vouches_for_the_next_export_and_is_named_when_it_is_down() {
    if is_waived("witness") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let run = |status: i32, line: &str| {
        let output = candor(root).args(line.split(' ')).output().unwrap();
        let text = output_text(&output);
        assert_eq!(output.status.code(), Some(status), "{line}: {text}");
        text
    };
    let add = |id: &str| {
        run(
            0,
            &format!("record add {id} --field=model=risk --field=explanation=income"),
        )
    };
    let export = |id: &str| run(0, &format!("evidence {id} --contents --out file.json"));
    let verify = |status| {
        run(
            status,
            "verify file.json --trust ledger/policy --require dated",
        )
    };

    let port = free_ports(12);
    let mut server = serve(root, port);
    add("loan-1");
    export("loan-1");
    assert!(verify(4).contains("not-dated"));

    let algorithm = &rcgen::PKCS_ECDSA_P256_SHA256;
    let url = Authority::new(&root.join("tsa"), algorithm, "signer_digest = sha256\n").serve();
    run(
        0,
        &format!("ops anchor add notary {url} --certificate tsa/root.pem"),
    );
    export("loan-1");
    assert!(verify(0).contains("time-stamped by notary"));

    // A party that does not answer is not added, and adding one twice changes nothing.
    let head_key = run(0, "ops anchor keygen --out ledger/head.key");
    let (key, partner) = witness(root, "partner", port + 1, head_key.trim());
    wait_for_port(port + 1);
    let files =
        || ["policy", "anchor.toml"].map(|name| fs::read(root.join("ledger").join(name)).unwrap());
    for (status, port, changes) in [
        (1, port + 2, false),
        (0, port + 1, true),
        (0, port + 1, false),
    ] {
        let before = files();
        run(
            status,
            &format!("ops anchor add partner http://127.0.0.1:{port} --key {key}"),
        );
        assert_eq!(files() != before, changes);
    }
    assert!(!export("loan-1").contains("warning"));
    assert!(verify(0).contains("witnessed by partner"));

    // The file has the head that first covered the decision, beside the one over its export.
    let file = EvidenceFile::parse(&fs::read(root.join("file.json")).unwrap()).unwrap();
    let mut heads = file
        .outside
        .heads
        .iter()
        .map(|head| Head::parse_prefix(&head.note).unwrap());
    assert!(heads.any(|head| head.size < file.evidence.size));

    // A directory that closes has its last record cosigned, so its evidence needs no witness later.
    // A copy must not get there first.
    server.signal(rustix::process::Signal::TERM);
    server.0.wait().unwrap();
    assert!(shell(root, "cp -a ledger copy").status.success());
    assert!(run(1, "record add x --field=model=m --config copy").contains("is a copy"));
    add("loan-2");
    run(0, "verify ledger");
    drop(partner);
    run(0, "evidence loan-2 --out file.json");
    assert!(verify(0).contains("An extract"));

    assert!(add("loan-3").contains("witness `partner` did not cosign"));
    assert!(export("loan-3").contains("the witness `partner` did not answer"));
    assert!(verify(4).contains("not-witnessed"));
}
