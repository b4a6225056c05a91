//! Files as people and programs save them, read without a cluster.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::io::Write as _;
use std::ops::ControlFlow;

use candor_records::import::file::{Row, RowReader};
use candor_records::record::privacy::{Fields, PrivacyPolicy};
use candor_records::{Mapper, Mapping, PRESETS, apply_aliases};
use serde_json::{Map, Value, json};

/// Returns a file's rows, and a mapper that has observed them.
fn scan(bytes: impl AsRef<[u8]>, mapping: &Mapping) -> Result<(Mapper, Vec<Row>), String> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes.as_ref()).unwrap();
    let reader = RowReader::open(file).map_err(|error| error.to_string())?;
    let mut mapper = Mapper::for_import(mapping)?;
    let mut rows = Vec::new();
    let mut is_comma = true;
    let read = reader.read(&mapper, &mut |row, layout| {
        is_comma = layout.separator.is_none_or(|separator| separator == b',');
        rows.push(row);
        ControlFlow::Continue(())
    });
    read.map_err(|error| error.to_string())?;
    if !is_comma {
        mapper.expect_either_decimal_mark();
    }

    if rows.iter().any(|row| row.json.is_some()) {
        mapper.expect_json();
    }
    rows.iter()
        .flat_map(|row| &row.columns)
        .for_each(|columns| mapper.observe(columns));
    mapper.check()?;
    Ok((mapper, rows))
}

/// Returns each record as its permanent fields, with `id` and `erasable`, and each error as text.
fn import(bytes: impl AsRef<[u8]>, mapping: &str) -> Result<Vec<Value>, String> {
    let mapping = Mapping::parse(mapping)?;
    let (mapper, rows) = scan(bytes, &mapping)?;
    let policy = PrivacyPolicy::default().with_permanent(&mapping.permanent);
    let mut results = Vec::new();
    for (number, row) in (1..).zip(rows) {
        let map = |columns| mapper.map_numbered(columns, row.as_typed.as_ref(), number);
        match row.columns.and_then(map) {
            Err(error) => results.push(json!(format!("line {}: {error}", row.line))),
            Ok(valid) => results.extend(valid.records.into_iter().map(|mut record| {
                record.normalise();
                policy.apply(&record.kind, &mut record.fields);
                let mut result = Value::from(record.fields.permanent);
                result["id"] = json!(record.subject.to_string().replace("decision:", ""));
                result["erasable"] = record.fields.erasable.into();
                result
            })),
        }
    }
    Ok(results)
}

/// Returns one field of each record, or the record's error.
fn column(text: &str, mapping: &str, field: &str) -> Value {
    let pick = |result: Value| {
        if result.is_string() {
            result
        } else {
            result[field].clone()
        }
    };
    import(text, mapping)
        .unwrap()
        .into_iter()
        .map(pick)
        .collect()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn every_way_of_saving_a_table_gives_the_same_records() {
    let plain = "id,model,score,note\na-1,m,0.915,très tard\na-2,m,0.095,\n";
    let expected = import(plain, "").unwrap();
    assert_eq!(
        expected[0],
        json!({"id": "a-1", "model": "m", "score": "0.915", "confidence": "0.915", "erasable": {"note": "très tard"}})
    );

    let objects = [
        r#"{"id": "a-1", "model": "m", "score": 0.915, "note": "très tard"}"#,
        r#"{"id": "a-2", "model": "m", "score": 9.5e-2, "note": NaN}"#,
    ];
    let utf16 = format!("\u{feff}{plain}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let texts = [
        "\u{feff}sep=;\r\nExport of May;;;\r\n\r\nID;Model;Score;Note\r\na-1;m;91,5 %;très tard\r\n;;;\r\na-2;m;9.5%;\r\n".to_owned(),
        "id\tmodel\tscore\tnote\ra-1\tm\t0,915\ttrès tard\ra-2\tm\t0,095\t\r".to_owned(),
        ",id,model,score,note\n0,a-1,m,0.915,très tard\n1,a-2,m,0.095,\n".to_owned(),
        "id,model,score,note\na-1,m,0.915,très tard\n\u{feff}model,note,score,id\nm,,0.095,a-2\n".to_owned(),
        objects.join("\n"),
        objects.concat(),
        format!("[\n{}\n]\n[{}]", objects[0].replace(", ", ",\n"), objects[1]),
    ];
    let concatenated = [gzip(objects[0].as_bytes()), gzip(objects[1].as_bytes())].concat();
    for bytes in texts.map(String::into_bytes).into_iter().chain([
        utf16,
        gzip(plain.as_bytes()),
        concatenated,
    ]) {
        assert_eq!(
            import(&bytes, ""),
            Ok(expected.clone()),
            "{}",
            String::from_utf8_lossy(&bytes)
        );
    }

    let unmarked: Vec<_> = "id,model\na-1,m\n"
        .bytes()
        .flat_map(|byte| [byte, 0])
        .collect();
    assert!(import(&unmarked, "").unwrap_err().contains("UTF-16"));

    let latin = b"id,model,score,note\na-1,m,0.915,tr\xe8s tard\na-2,m,0.095,\n";
    assert!(
        import(latin, "")
            .unwrap_err()
            .contains("line 2 is not UTF-8")
    );
    assert_eq!(import(latin, "encoding = 'windows-1252'"), Ok(expected));
}

#[test]
fn a_broken_file_fails_as_a_whole_and_names_the_line() {
    let long = format!("{{\"id\": \"{}\"}}", "x".repeat(17 << 20));
    for (bytes, expected) in [
        (
            b"id,model,note\na,m,\"big spender\nb,m,fine\n".to_vec(),
            "line 2: a quote",
        ),
        (
            b"id,model,note\n\na,m,\"big\nb,m,\"fine\"\n".to_vec(),
            "line 3: a quote",
        ),
        (b"[{\"id\": 1},\n{\"id\": ".to_vec(), "line 2: invalid JSON"),
        (gzip(long.as_bytes()), "more than 8 MiB"),
        (long.into_bytes(), "line 1: the row has more than 8 MiB"),
    ] {
        let error = import(bytes, "").unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let error = import("id,model\na,m\n", "map.person = 'custmer'").unwrap_err();
    assert!(error.contains("no row has a value in `custmer`"), "{error}");
}

#[test]
fn a_column_is_read_as_a_whole_and_ambiguity_names_its_option() {
    let days = json!(["2026-03-05T00:00:00.000000Z", "2026-03-28T00:00:00.000000Z"]);
    assert_eq!(
        column("id,date\na,05/03/26\nb,28/03/26\n", "", "occurred"),
        days
    );
    assert_eq!(
        column("id,date\na,03/05/2026\nb,03/28/2026\n", "", "occurred"),
        days
    );
    assert_eq!(
        column("id;latency\na;1,240\nb;0,5\n", "", "latency_ms"),
        json!(["1.24", "0.5"])
    );
    assert_eq!(
        column("id;latency\na;1.240\nb;12,5\n", "", "latency_ms"),
        json!([1240, "12.5"])
    );
    assert_eq!(
        column(
            "id,latency\na,4.333\nb,12 ms\n",
            "units.latency_ms = 's'",
            "latency_ms"
        ),
        json!([4333, 12])
    );

    let local = column(
        "id,date,time\na,2026-07-01,12:00\n",
        "timezone = 'Europe/Berlin'",
        "occurred",
    );
    assert_eq!(local, json!(["2026-07-01T10:00:00.000000Z"]));
    for (text, option) in [
        ("id,date\na,01/02/2026\n", "--dates"),
        ("id;latency\na;1,240\n", "--decimal"),
        ("id,confidence\na,91\n", "--unit confidence=percent"),
        ("application_id,decision\nA-1,approved\n", "--map decision="),
        ("id,model\nanna@example.org,m\n", "--map decision="),
        ("id,model\n2.02603E+22,m\n", "export the column as text"),
        ("id,model,prediction\na,m", "2 cells"),
    ] {
        let error = column(text, "", "id")[0].to_string();
        assert!(error.contains(option), "{text}: {error}");
    }
}

#[test]
fn a_name_that_means_something_else_loses_no_value_and_changes_none() {
    let text = "decision_id,decision,score,status,reason,reason,user_id,customer_id\n\
                l-1,manual review,712,success,income,arrears,7.0,C-9\nl-2,refusé,0,open,,,nan,\n";
    let erasable = json!({"status": "success", "reason": "income", "reason_2": "arrears", "customer_id": "C-9"});
    let expected = [
        json!({"id": "l-1", "prediction": "manual review", "score": 712, "person": ["7", "C-9"], "erasable": erasable}),
        json!({"id": "l-2", "prediction": "refusé", "score": 0, "erasable": {"status": "open", "user_id": "nan"}}),
    ];
    assert_eq!(import(text, "").unwrap(), expected);
    assert_eq!(column("id;user_id\na;7,0\n", "", "person"), json!(["7"]));

    let long = r#"{"decisionId": 20260301000000000000001, "amount": 1234567890123456.78}"#;
    let expected =
        json!({"id": "20260301000000000000001", "erasable": {"amount": "1234567890123456.78"}});
    assert_eq!(import(long, "").unwrap(), [expected]);
}

#[test]
fn a_name_with_several_meanings_is_permanent_only_by_choice() {
    let names = "purpose source explanation probability category provider policy_id risk kind";
    let values = "dentist cousin arrears/jobless 0.8 medical smith p-17 high mortgage";
    let erasable: Map<_, _> = names
        .split(' ')
        .zip(values.split(' '))
        .map(|(name, value)| (name.to_owned(), value.into()))
        .collect();
    let table = format!("id model {names}\n1 m {values}\n").replace(' ', ",");
    let object = |id: &str| {
        let mut object = Value::from(erasable.clone());
        (object[id], object["model"]) = (json!(1), json!("m"));
        object.to_string()
    };
    for rows in [&table, &object("id")] {
        let expected = json!({"id": "a-1", "model": "m", "erasable": erasable});
        assert_eq!(
            import(rows, "id_prefix = 'a-'").unwrap(),
            [expected],
            "{rows}"
        );
    }

    let chosen = "permanent = ['purpose']\nmap = {score = 'probability', policy = 'policy_id'}";
    let record = import(&table, chosen).unwrap().remove(0);
    let fields = ["purpose", "score", "policy"].map(|name| &record[name]);
    assert_eq!(fields, ["dentist", "0.8", "p-17"]);

    // A program that writes for Candor means the schema's fields.
    let record = import(object("decisionId"), "id_prefix = 'a-'")
        .unwrap()
        .remove(0);
    assert_eq!([&record["category"], &record["risk"]], ["medical", "high"]);
    assert_eq!(record["erasable"].as_object().unwrap().len(), 4, "{record}");
}

#[test]
fn a_file_that_leaves_a_field_open_lists_the_options_that_settle_it() {
    let options = |text: &str, mapping: &str| {
        let mut mapping = Mapping::parse(mapping).unwrap();
        mapping.id_prefix = Some("a-".to_owned());
        let (mapper, _) = scan(text, &mapping).unwrap();
        let all = mapper.ambiguities().into_iter();
        all.flat_map(|ambiguity| ambiguity.options)
            .collect::<Vec<_>>()
            .join(" | ")
    };
    for (text, expected, settled) in [
        (
            "Loan No,model\n7,m\n",
            "--map 'decision=Loan No' | --generate-ids --id-prefix PREFIX",
            "generate_ids = true\nid_prefix = 'a-'",
        ),
        (
            "id,model_used\n7,m\n",
            "--set model=NAME | --map model=model_used",
            "map.model = 'model_used'",
        ),
        (
            "id,model,created_at,closed,dob\n7,m,2026-01-02,2026-03-04,1984-02-29\n",
            "--map occurred=created_at | --map occurred=closed | --set occurred=DATE | --without occurred",
            "without = ['occurred']",
        ),
        (
            "id,model,decision_date,decision_time\n7,m,2026-01-02,10:15\n",
            "--map occurred=decision_date+decision_time | --map occurred=decision_date | --set occurred=DATE | --without occurred",
            "map.occurred = 'decision_date+decision_time'",
        ),
        (
            "id,model,activity_year\n7,m,2022\n",
            "--set occurred=DATE | --without occurred",
            "set.occurred = '2022-01-01'",
        ),
        (
            "id,model,result,y_pred\n7,m,repaid,1\n",
            "--map prediction=result | --map prediction=y_pred | --without prediction",
            "map.prediction = 'y_pred'",
        ),
    ] {
        assert_eq!(options(text, ""), expected);
        assert_eq!(options(text, settled), "", "{text}");
        assert!(import(text, settled).unwrap()[0].is_object(), "{text}");
    }

    let dated = "id,model,applied_on,Decision Date\n7,m,2025-12-30,2026-01-02\n";
    assert_eq!(options(dated, ""), "");
    let expected = json!(["2026-01-02T00:00:00.000000Z"]);
    assert_eq!(column(dated, "", "occurred"), expected);
}

/// Returns the notes about a file that needs no answers.
fn notes(text: &str, mapping: &str) -> String {
    let (mapper, rows) = scan(text, &Mapping::parse(mapping).unwrap()).unwrap();
    assert_eq!(mapper.ambiguities(), [], "{text}");

    let mut notes = mapper.notes();
    for row in rows {
        notes.extend(mapper.map(row.columns.unwrap()).unwrap().notes);
    }
    notes.join("\n")
}

#[test]
fn a_documented_mapping_fills_its_field_and_says_so_until_the_user_chooses() {
    for (id, name, value, field) in [
        ("id", "result", "approved", "prediction"),
        ("id", "Answer", "yes", "prediction"),
        ("id", "score", "0.5", "confidence"),
        ("id", "probability", "0.5", "confidence"),
        ("id", "version", "3.10", "model_version"),
        ("id", "trace", "t-1", "trace_id"),
        ("id", "policyId", "p-1", "policy"),
        ("id", "scored_at", "2026-01-02T00:00:00.000000Z", "occurred"),
        ("decisionId", "category", "loans", "category"),
    ] {
        let text = format!("{id},model,{name}\n1,m,{value}\n");
        let record = import(&text, "").unwrap().remove(0);
        assert_eq!(record[field], value, "{name}");
        assert_eq!(record["erasable"], json!({}), "{name}");

        let printed = notes(&text, "");
        assert!(printed.contains(&format!("as `{field}`")), "{printed}");
        assert!(!printed.contains("is erasable"), "{printed}");

        let without = format!("without = ['{field}']");
        assert_eq!(column(&text, &without, field), json!([null]));
        for choice in [without, format!("map.{field} = '{name}'")] {
            assert!(!notes(&text, &choice).contains(name), "{choice}");
        }
    }

    let input = import("id,score\n1,0.5\n", "without = ['score']").unwrap();
    assert_eq!(input, [json!({"id": "1", "erasable": {"score": "0.5"}})]);
}

#[test]
fn a_file_that_the_first_release_accepted_is_imported_with_a_note() {
    for (text, expected) in [
        ("id,model,closed\n7,m,2026-03-04\n", "dated by their import"),
        (
            "id,model,scored_at,timestamp\n7,m,2026-01-02,2026-03-04\n",
            "`timestamp` is taken",
        ),
        (
            "id,model,decision_time,date\n7,m,35,2026-03-04\n",
            "`date` is stored permanently",
        ),
        ("id,model,y_pred\n7,m,1\n", "--map prediction=y_pred"),
        (
            "id,model,customer_id,user_id\n7,m,c,u\n",
            "`customer_id` names a further person",
        ),
        (
            "id,kind,tool,round\n7,tool,t,final\n",
            "not valid for `round`",
        ),
        ("id,kind\n7,meeting\n", "`meeting` has no schema"),
        (r#"{"decision": "7", "kind": "meeting"}"#, "has no schema"),
    ] {
        let printed = notes(text, "");
        assert!(printed.contains(expected), "{text}: {printed}");
    }
}

#[test]
fn a_row_is_recognised_in_the_form_that_lacked_the_former_aliases() {
    let text = "id,model,score,version\n1,m,0.9,2\n";
    let (mapper, mut rows) = scan(text, &Mapping::default()).unwrap();
    let earlier = mapper.map_without_former_aliases(rows.remove(0).columns.unwrap(), None);
    let fields = earlier.unwrap().fields;
    assert_eq!(
        Value::from(fields.permanent),
        json!({"model": "m", "score": "0.9"})
    );
    assert_eq!(Value::from(fields.erasable), json!({"version": "2"}));
}

#[test]
fn ids_get_a_prefix_or_are_generated() {
    let text = "id,decision\n7,approved\n9,declined\n";
    assert_eq!(
        column(text, "id_prefix = 'a-'", "id"),
        json!(["a-7", "a-9"])
    );

    let generated = import(text, "id_prefix = 'a-'\ngenerate_ids = true").unwrap();
    let expected = json!({"id": "a-2", "prediction": "declined", "erasable": {"id": "9"}});
    assert_eq!(generated[1], expected);
    for wrong in [
        "generate_ids = true",
        "id_prefix = 't1'",
        "id_prefix = 'model:'",
    ] {
        assert!(
            import(text, wrong).unwrap_err().contains("prefix"),
            "{wrong}"
        );
    }
}

#[test]
fn a_filter_and_a_missing_person_are_explained() {
    let rows = r#"{"type": "SPAN"} {"type": "GENERATION", "traceId": "t"} {"id": "s"}"#;
    let (mapper, _) = scan(rows, &Mapping::parse("preset = 'langfuse'").unwrap()).unwrap();
    let notes = mapper.notes().join("\n");
    for part in [
        "`type` is missing or `SPAN`",
        "only `GENERATION` or `EMBEDDING`",
        "--map person=",
    ] {
        assert!(notes.contains(part), "no `{part}` in {notes}");
    }
}

#[test]
fn a_row_is_recognised_by_the_hash_that_the_first_release_gave_it() {
    let text = "id,model,probability,score,result,purpose,explanation,decision_date\n\
                1,m,0.2,0.9,approved,car,a/b,2026-01-02\n";
    let (mapper, mut rows) = scan(text, &Mapping::default()).unwrap();
    let released = mapper.map_as_released(rows.remove(0).columns.unwrap());
    // As a build of release 0.1.0 recorded it, without a tenant key.
    let expected = "sha3-256:bce8aa9f67808d2605bae4056bc113c1c6ce1d7251c35bbbacdb3198a9ec52fd";
    assert_eq!(released.unwrap().source_id(), expected);
}

#[test]
fn a_mapping_reaches_into_nested_values_and_adds_an_outcome() {
    let page = r#"{"data": [{"type": "skip"}, {"type": "call", "ref": 7, "paid": false, "region": "North West", "secret": "x",
        "call": "{\"steps\": [{}, {\"llm.name\": \"m\"}]}", "start": 1773483300, "end": "2026-03-14T10:15:01.5Z"}]}"#;
    let mapping = "rows = 'data'\nonly.type = 'call'\npermanent = ['Region']\nignore = ['secret', 'call', 'type']\n\
                   set.model_version = '2'\n[map]\ndecision = 'ref'\nmodel = ['name', 'call.steps.*.llm.name']\n\
                   occurred = 'start'\nended = 'end'\n'outcome.truth' = 'paid'";
    let expected = [
        json!({"id": "7", "model": "m", "model_version": "2", "occurred": "2026-03-14T10:15:00.000000Z",
               "latency_ms": 1500, "region": "North West", "erasable": {}}),
        json!({"id": "7", "action": "observed", "truth": false, "erasable": {}}),
    ];
    assert_eq!(import(page, mapping).unwrap(), expected);
    let mapping = Mapping::parse(mapping).unwrap();
    assert_eq!(Mapping::parse(&mapping.to_toml()), Ok(mapping));
}

#[test]
fn every_preset_is_valid_and_a_failed_call_is_not_ok() {
    for (name, text) in PRESETS {
        let mapping = Mapping::parse(text).unwrap();
        assert!(
            mapping.map.contains_key("decision") && Mapper::new(&mapping).is_ok(),
            "{name}"
        );
    }

    let rows = r#"{"requestId": "r-1", "modelId": "arn:aws:bedrock:eu:123:inference-profile/m", "errorCode": "ThrottlingException", "accountId": "123"}"#;
    let record = import(rows, "preset = 'bedrock'").unwrap().remove(0);
    assert_eq!(
        [
            &record["model"],
            &record["status"],
            &record["erasable"]["account_id"]
        ],
        ["m", "error", "123"]
    );
}

#[test]
fn a_row_names_several_persons_in_a_list_or_in_several_columns() {
    for (rows, expected) in [
        (r#"{"id": 1, "person": ["Ann", 7.0]}"#, json!(["Ann", "7"])),
        (
            r#"{"id": 1, "user_id": 7, "persons": ["Ann"]}"#,
            json!(["7", "Ann"]),
        ),
        ("id,person,person\n1,Ann,007\n", json!(["Ann", "007"])),
        ("id,person\n1,\"['Ann', 'Bo']\"\n", json!(["Ann", "Bo"])),
        (
            "id,Persons\n1,\"Doe, Jo; Ann\"\n",
            json!(["Doe, Jo", "Ann"]),
        ),
        ("id,person,persons\n1,Ann,3\n", json!("Ann")),
    ] {
        assert_eq!(import(rows, "").unwrap()[0]["person"], expected, "{rows}");
    }

    let record = import(
        "id,model,Candor Key\n1,m,0a1b2c3d\n",
        "permanent = ['candor_key']",
    );
    assert_eq!(record.unwrap()[0]["erasable"]["candor_key"], "0a1b2c3d");
}

#[test]
fn a_version_is_imported_as_it_was_written() {
    let row = r#"{"id": 1, "rel": {"v": 3.10}}"#;
    let map = "map = {model_version = 'rel.v'}";
    let wrapped = (
        format!(r#"{{"data": [{row}]}}"#),
        format!("rows = 'data'\n{map}"),
    );
    for (rows, mapping) in [(row.to_owned(), map.to_owned()), wrapped] {
        assert_eq!(import(rows, &mapping).unwrap()[0]["model_version"], "3.10");
    }

    let event = r#"{"event": "deployed", "model": "Zoe\u0308", "version": 2.0}"#;
    assert_eq!(
        import(event, "").unwrap()[0]["id"],
        "model:Zo%25C3%25AB/2.0"
    );
}

fn explicit(policy: &PrivacyPolicy, fields: &Value) -> Fields {
    let mut fields = fields.as_object().unwrap().clone();
    apply_aliases("decision", &mut fields);
    let mut fields = Fields::new(fields, Map::new());
    policy.apply("decision", &mut fields);
    let once = fields.clone();
    policy.apply("decision", &mut fields);
    assert_eq!(fields, once);
    fields
}

#[test]
fn personal_data_that_a_caller_names_is_erasable_unless_it_is_listed() {
    let permanent = json!({"prediction": "manual review", "reviewer": "dpo@example.org", "score": 712, "cache_age": 3,
                           "guardrails": [{"name": "toxicity check", "verdict": "pass"}], "explanation": "s3://shap/1"});
    let personal = json!({"dateOfBirth": "1984-02-29", "race": "x", "contact": "orla@example.org", "ref": "900-12-3456",
                          "payee": "DE89370400440532013000", "paid_with": 4_111_111_111_111_111_u64, "from": "10.1.2.3",
                          "details": {"last_name": "Q"}, "note": "late", "purpose": "write to orla@example.org",
                          "human_decision": "Dear Orla Quillfeather, we regret to decline your loan"});
    for (fields, erasable) in [
        (&permanent, &json!({"cache_age": 3})),
        (&personal, &personal),
    ] {
        assert_eq!(
            Value::from(explicit(&PrivacyPolicy::default(), fields).erasable),
            *erasable
        );
    }

    let strict = PrivacyPolicy::strict(&["date_of_birth".to_owned(), "note".to_owned()]);
    assert_eq!(
        Value::from(explicit(&strict, &personal).permanent),
        json!({"dateOfBirth": "1984-02-29"})
    );

    let seed = json!({"modelId": "m", "traceId": "t 7", "affectedUserId": 58, "userId": "u", "inputFeatures": {"a": 1}});
    let fields = explicit(&PrivacyPolicy::default(), &seed);
    assert_eq!(
        Value::from(fields.permanent),
        json!({"model": "m", "trace_id": "t%207", "person": "58"})
    );
    assert_eq!(
        Value::from(fields.erasable),
        json!({"features": {"a": 1}, "userId": "u"})
    );
}

#[test]
fn a_time_is_taken_by_a_usual_name_and_never_by_its_values_alone() {
    let time_under = |name: &str| {
        column(
            &format!("id,model,{name}\na-1,m,1700000000\n"),
            "",
            "occurred",
        )
    };
    for name in ["ts", "created", "loggedAt", "event_time", "timestamp_utc"] {
        assert_eq!(
            time_under(name),
            json!(["2023-11-14T22:13:20.000000Z"]),
            "{name}"
        );
    }
    for name in ["born_at", "due_date", "start_date"] {
        assert_eq!(time_under(name), json!([null]), "{name}");
    }

    let duration = "id,model,request_time\na-1,m,0.25\n";
    assert_eq!(column(duration, "", "occurred"), json!([null]));
}

#[test]
fn shifted_rows_totals_and_units_are_named_and_become_no_decisions() {
    let text = "id,prediction,name,amount\n-,label,text,EUR\na-1,Total,Anna,5\na-2,Bo,7\nGrand total:,,,12\n";
    let expected = [
        "line 2: it is a row of units, not a decision",
        "Total",
        "line 4: the row has 3 cells, but the header has 4, and its value under `name` does not fit \
         that column: add the missing separators",
        "line 5: it is a row of totals, not a decision",
    ];
    assert_eq!(column(text, "", "prediction"), json!(expected));
}

#[test]
fn rows_that_omit_their_empty_last_cells_give_the_same_records_as_complete_ones() {
    let complete = "id,model_version,prediction,amount,note\n\
                    a-1,1.2.1,no,,\n\
                    a-2,1.2,yes,5,called back\n\
                    a-3,2,no,NA,\n\
                    a-4,3,no,-1e-07,\n";
    let short = complete.replace(",\n", "\n").replace(",\n", "\n");
    assert_eq!(import(&short, ""), import(complete, ""));

    let (_, rows) = scan(&short, &Mapping::default()).unwrap();
    let marked: Vec<_> = rows.iter().map(|row| row.is_short).collect();
    assert_eq!(marked, [true, false, true, true]);

    let strict = column(&short, "reject_short_rows = true", "id");
    assert_eq!(
        strict[0],
        "line 2: the row has 3 cells, but the header has 5"
    );
    assert_eq!(strict[1], "a-2");
}

#[test]
fn a_short_row_is_rejected_if_its_values_have_shifted_or_the_file_ends_in_it() {
    for (text, cause) in [
        (
            "id,age,prediction,name\na-1,no,Anna\na-2,41,no,Bo\n",
            "`age`",
        ),
        (
            "id,due,age,name\na-1,41,Anna\na-2,2024-01-05,7,Bo\n",
            "`due`",
        ),
        // No row is complete.
        ("id,age,prediction,name\na-1,no\na-2,41,no\n", "`age`"),
        (
            "id,score,prediction,name\na-1,no,Anna\na-2,7,no\n",
            "`score`",
        ),
        ("id,prediction,name\na-1,decl", "cut off"),
    ] {
        let results = import(text, "").unwrap();
        let error = results[0].as_str().unwrap_or_default();
        assert!(error.contains(cause), "{results:?}");
        assert!(results[1..].iter().all(Value::is_object), "{results:?}");
    }
}

#[test]
fn a_short_row_is_rejected_if_its_texts_look_like_those_of_later_columns() {
    let loans = "id,customer_id,prediction,surname,remark\n\
                 a-1,c-881,approved,Talbot,none given\n\
                 a-2,c-204,approved,Wren,called twice\n";
    let reasons = "id,prediction,reason\na-1,declined,debts\na-2,declined,age\n";
    let labels = "id,prediction,surname\na-1,Approved,Talbot\na-2,Approved,Wren\n";
    for (complete, row, is_shifted) in [
        (loans, "a-3,declined,Quill,called twice", true),
        (loans, "a-3,c-9,Quill,called", true),
        (loans, "a-3,c-9,Quill", true),
        (loans, "a-3,c-9,declined,Quill", false),
        (loans, "a-3,c-9,declined,de Vries", false),
        (loans, "a-3,c-9,manual review,Quill", false),
        (reasons, "a-3,approved", false),
        (labels, "a-3,Quill", true),
        (labels, "a-3,Declined", false),
    ] {
        let ids = column(&format!("{complete}{row}\n"), "", "id");
        assert_eq!(ids[2] != "a-3", is_shifted, "{row}: {ids}");
    }
}

#[test]
fn a_column_decision_that_repeats_beside_a_unique_id_is_ambiguous() {
    let questions = |text: &str, mapping: &str| {
        let (mapper, _) = scan(text, &Mapping::parse(mapping).unwrap()).unwrap();
        let mut problems = Vec::new();
        for question in mapper.ambiguities() {
            if question.problem.contains("decision id") {
                problems.push(question.problem);
            }
        }
        problems
    };
    let parcels = "predictionId,model,decision\np-1,m,KEEP\np-2,m,SEND\np-3,m,SEND\np-3,m,SEND\n";

    let [problem] = &questions(parcels, "")[..] else {
        panic!("one question is expected");
    };
    assert!(problem.contains("`decision`") && problem.contains("`predictionId`"));

    let numbered = parcels.replace("predictionId", "parcel_no");
    assert_eq!(questions(&numbered, "").len(), 1);
    assert_eq!(questions(&numbered.replace("SEND", "loan-2"), ""), [""; 0]);

    let chosen = "map = { decision = 'predictionId' }";
    assert_eq!(questions(parcels, chosen), [""; 0]);
    assert_eq!(column(parcels, chosen, "prediction")[0], "KEEP");

    // The calls of one case share its ID, and so does a row that is exported twice.
    assert_eq!(questions(parcels, "kind = 'inference'"), [""; 0]);
    let twice = "trace_id,model,decision\nt-1,m,loan-1\nt-2,m,loan-2\nt-2,m,loan-2\n";
    assert_eq!(questions(twice, ""), [""; 0]);
}

#[test]
fn a_log_of_calls_gives_its_failures_and_tokens_under_their_usual_names() {
    let read = |members: &str| {
        let line = format!(r#"{{"id": "a-1", "model": "m", {members}}}"#);
        let call = import(line, "kind = 'inference'").unwrap().remove(0);
        json!([
            call["status"],
            call["tokens"]["input"],
            call["tokens"]["output"]
        ])
    };
    for (members, expected) in [
        (r#""status": 500"#, json!(["error", null, null])),
        (
            r#""status": "504 Gateway Timeout""#,
            json!(["timeout", null, null]),
        ),
        (
            r#""statusCode": 200, "success": false"#,
            json!(["error", null, null]),
        ),
        (
            r#""success": "True", "tokens_in": 7, "tokens_out": "2""#,
            json!(["ok", 7, 2]),
        ),
        (
            r#""status": "ok", "finish_reason": "SAFETY""#,
            json!(["refused", null, null]),
        ),
        (
            r#""usage": {"prompt_tokens": 7, "completion_tokens": 2}"#,
            json!([null, 7, 2]),
        ),
        (
            r#""usage": {"input_tokens": 7, "cache_read_input_tokens": 90}"#,
            json!([null, 97, null]),
        ),
        (
            r#""input_tokens": 7, "output_tokens": 2, "cache_read_input_tokens": 90"#,
            json!([null, 97, 2]),
        ),
        (
            r#""prompt_tokens": 97, "completion_tokens": 2, "cache_read_input_tokens": 90"#,
            json!([null, 97, 2]),
        ),
        (
            r#""prompt_tokens": 7, "usage": {"completion_tokens": 2}"#,
            json!([null, 7, 2]),
        ),
        (
            r#""gen_ai.usage.input_tokens": 7, "gen_ai.usage.output_tokens": 2"#,
            json!([null, 7, 2]),
        ),
        (
            r#""gen_ai.usage.input_tokens": 7, "gen_ai.usage.cache_read.input_tokens": 2"#,
            json!([null, 7, null]),
        ),
        (
            r#""status": "pondering", "input": 7, "max_tokens": 9"#,
            json!([null, null, null]),
        ),
    ] {
        assert_eq!(read(members), expected, "{members}");
    }
}
