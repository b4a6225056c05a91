//! Tests of the configuration as a whole.
#![allow(clippy::unwrap_used, reason = "test")]
use super::*;

#[test]
fn the_example_lists_every_key_with_its_default() {
    let config = Config::parse(EXAMPLE).unwrap();
    let sealing = config.sealing.clone();
    let default = SealingSection::default();
    assert_eq!(sealing.awaited_ms(), default.awaited_ms());
    assert_eq!(
        SealingSection {
            awaited_ms: None,
            ..sealing
        },
        default
    );
    assert_eq!(config.limits, LimitsSection::default());
    assert_eq!(config.access, AccessSection::default());
    assert_eq!(config.archive, ArchiveSection::default());
    assert_eq!(config.values, ValuesSection::default());
    assert_eq!(config.raft, RaftSection::default());
    assert_eq!(config.state, StateSection::default());
    assert_eq!(config.verifier, VerifierSection::default());
    assert_eq!(config.log, LogSection::default());

    let table: toml::Table = EXAMPLE.parse().unwrap();
    let keys: Vec<String> = table
        .iter()
        .flat_map(|(section, keys)| {
            keys.as_table()
                .unwrap()
                .keys()
                .map(move |key| format!("{section}.{key}"))
        })
        .collect();
    assert_eq!(
        keys.len(),
        41,
        "a key is missing from the example: {keys:?}"
    );
}

#[test]
fn rejects_unknown_keys_invalid_addresses_and_values_out_of_range() {
    for (from, to, named) in [
        ("id = 1", "id = 1\ncolour = 3", "colour"),
        ("id = 1", "id = 0", "node.id"),
        (
            "client = \"127.0.0.1:7401\"",
            "client = \"0.0.0.0:7401\"",
            "listen.client",
        ),
        (
            "interval_ms = 250",
            "interval_ms = 0",
            "sealing.interval_ms",
        ),
        (
            "election_max_ms = 800",
            "election_max_ms = 300",
            "raft.election_max_ms",
        ),
        ("filter = \"info\"", "filter = 3", "filter"),
        ("filter = \"info\"", "filter = \"inof\"", "`inof`"),
        (
            "filter = \"info\"",
            "filter = \"warn,candor_npde=debug,openraft\"",
            "`candor_npde=debug`",
        ),
        (
            "peer = \"127.0.0.1:7402\"",
            "peer = \"127.0.0.1:7401\"",
            "`listen.client` already uses",
        ),
        (
            "id = 1",
            "id = 1\nmodell = \"模型\"",
            "line 6: `modell`: unknown field",
        ),
    ] {
        let text = EXAMPLE.replace(from, to);
        assert_ne!(text, EXAMPLE, "the example does not contain {from}");
        let error = Config::parse(&text).unwrap_err().to_string();
        assert!(error.contains(named), "{error} does not name {named}");
        assert!(!error.contains('\n'), "{error}");
    }
}

#[test]
fn listening_on_all_interfaces_requires_tls_and_advertised_addresses() {
    let tls = "[tls]\ncertificate = \"a\"\nkey = \"b\"\nca = \"c\"\n";
    let open = EXAMPLE.replace("\"127.0.0.1:", "\"0.0.0.0:");
    let error = |text: &str| Config::parse(text).unwrap_err().to_string();
    assert!(error(&open).contains("`listen.client` is 0.0.0.0:7401"));
    let open = format!("{open}{tls}");
    assert!(error(&open).contains("`advertise.client` is missing"));

    let with_host =
        |host: &str| format!("{open}[advertise]\nclient = \"{host}:1\"\npeer = \"[::1]:2\"\n");
    let config = Config::parse(&with_host("node-1")).unwrap();
    assert_eq!(
        config.advertised(),
        ("[::1]:2".to_owned(), "node-1:1".to_owned())
    );
    assert_eq!(config.hosts(), ["::1", "node-1"]);
    assert!(error(&with_host("https://node-1")).contains("expected `host:port`"));
}

#[test]
fn environment_variables_override_keys() {
    let variables = |name: &str| {
        let value = match name {
            "CANDOR_NODE_ID" => "7",
            "CANDOR_VERIFIER_REPAIR" => "false",
            "CANDOR_ADVERTISE_PEER" => "node-7:7402",
            "CANDOR_LOG_FILTER" => "",
            _ => return None,
        };
        Some(value.to_owned())
    };
    let config = Config::parse_with_env(EXAMPLE, variables).unwrap();
    assert_eq!((config.node.id, config.verifier.heal), (7, false));
    assert_eq!(config.advertise.peer.as_deref(), Some("node-7:7402"));
    assert_eq!(config.log.filter, "info");

    let invalid = |name: &str| (name == "CANDOR_NODE_ID").then(|| "seven".to_owned());
    let error = Config::parse_with_env(EXAMPLE, invalid)
        .unwrap_err()
        .to_string();
    assert!(error.contains("`CANDOR_NODE_ID`"), "{error}");
}

#[test]
fn renamed_keys_and_their_variables_work_under_both_names() {
    let minimal = "[node]\nid = 1\nfolder = \"a\"\n[keys]\ntokens = \"b\"\n[listen]\n\
                   client = \"127.0.0.1:1\"\npeer = \"127.0.0.1:2\"\nhttp = \"127.0.0.1:3\"\n";
    let values = [
        ("9000000000", "7000000000"),
        ("70", "90"),
        ("false", "true"),
    ];
    for ((section, current, old), (value, other)) in overrides::RENAMED.into_iter().zip(values) {
        let file = |key, value| format!("{minimal}[{section}]\n{key} = {value}\n");
        let parse = |text: &str, variables: &[(&str, &str)]| {
            let variable = |name: &str| {
                let is_requested = |key: &str| overrides::variable_name(section, key) == name;
                let entry = variables.iter().find(|(key, _)| is_requested(key));
                entry.map(|(_, value)| (*value).to_owned())
            };
            Config::parse_with_env(text, variable).unwrap()
        };
        let expected = parse(&file(current, value), &[]);
        assert_ne!(expected, parse(minimal, &[]), "{current}");
        assert_eq!(parse(&file(old, value), &[]), expected, "{old}");
        for in_file in [current, old] {
            for in_variable in [current, old] {
                let config = parse(&file(in_file, other), &[(in_variable, value)]);
                assert_eq!(config, expected, "{in_variable} overrides {in_file}");
            }
        }

        assert_eq!(parse(minimal, &[(current, value), (old, other)]), expected);
        let both = format!("{}{old} = {value}\n", file(current, value));
        assert!(Config::parse(&both).is_err(), "{both}");
    }
}

#[test]
fn valid_log_filters_are_accepted() {
    for filter in [
        "off",
        "WARN",
        "candor=trace",
        "candor_node",
        "candor_node::cluster=debug, info",
        "[call{tenant=acme}]=trace,openraft=off",
    ] {
        let text = EXAMPLE.replace("\"info\"", &format!("\"{filter}\""));
        assert!(Config::parse(&text).is_ok(), "{filter}");
    }
}
