//! Guards the bytes on disk for each record.

use super::*;

/// An imported decision with one erasable text. Each `~` stands for 16 random hex digits.
const ENTRY: &str = r#"{"actor":"service-a","body":{"content":{"key":{"digest":"sha3-256:~~~~","len":135,"media_type":"application/vnd.candor.aes-siv; key=2470c935"},"texts":{"digest":"sha3-256:~~~~","len":159,"media_type":"application/vnd.candor.aes-siv; key=~"}},"kind":"decision","record":{"candor_key":"2470c935","confidence":"0.SEQ","model":"risk","model_version":"3.2","occurred":"2026-09-01T10:00:00.000000Z","person":"hmac-sha3-256:~~~~","prediction":"declined","source_id":"hmac-sha3-256:~~~~"},"request":"sha3-256:~~~~","schema":"candor.decision/1"},"n":1,"nonce":"~~","op":"record.add","prev":"sha3-256:~~~~","request_id":"01a2c702-892d-7219-~","seq":SEQ,"subject":"decision:loan-SEQ","subject_prev":null,"tenant":"acme","time":"2026-12-30T12:52:42.SEQZ","v":1}"#;
/// The lengths of its encrypted text and of its key.
const VALUE_BYTES: [usize; 2] = [159, 135];
const RECORDS: u64 = 512;

fn record(seq: u64) -> Vec<u8> {
    let mut line = String::new();
    for (number, part) in ENTRY.split('~').enumerate() {
        if number > 0 {
            let random = sha3_256(format!("{seq} {number}").as_bytes());
            line += &hex::encode(&random[..8]);
        }
        line += &part.replace("SEQ", &(seq * 7_919).to_string());
    }
    line.into_bytes()
}

#[test]
fn a_record_of_300_bytes_takes_under_950_beside_the_state() {
    let disk = SimDisk::new();
    make_compact(&disk).unwrap();
    let layout = Layout {
        entries_per_file: 256,
        ..Layout::default()
    };
    let mut opened = Ledger::open_with(disk.clone(), layout).unwrap();

    // An ordinary rate: one record for each command, and five for each marker.
    for seq in 0..=RECORDS {
        for len in VALUE_BYTES {
            let value = format!("{seq:len$}");
            let value = HashedValue::of(value.as_bytes()).unique_if(true);
            opened.ledger.put_value("acme", value).unwrap();
        }

        opened.ledger.append(&[record(seq)]).unwrap();
        if seq % 5 == 0 || seq == RECORDS {
            opened.markers.write(draft(&opened.ledger, seq)).unwrap();
        }
    }
    opened.markers.rewrite().unwrap();
    Compression::run_all(&opened.ledger.reader()).unwrap();

    let parts = [names::ENTRIES, names::TREE, names::VALUES].map(|dir| {
        let files = dump(&disk, dir).into_values();
        files.map(|bytes| byte_len(&bytes)).sum::<u64>() / RECORDS
    });
    println!("entry of {} bytes: {parts:?}", record(100).len());
    assert!(record(100).len() > 1_100);
    assert!(parts.iter().sum::<u64>() < 950, "{parts:?}");
}
