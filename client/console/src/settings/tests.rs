#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use candor_ledger::ids::Seq;
use candor_records::judge::settings::{Section, Settings};
use serde_json::json;

use super::command::{parse_file, to_toml};
use super::{Change, from_files};
use crate::governance::approvers;
use crate::retention::Rules;
use crate::testing::{assert_contains, error_text, with_ledger};

#[test]
fn the_first_of_two_editors_wins_and_settings_outlast_files_and_pruning() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "from-file");
        ledger.write("retention.toml", "[[rule]]\nname = 'at-once'\ndays = 0");
        ledger.set("approvers", 1, &json!({"actors": ["first"]}));
        ledger.set("approvers", 1, &json!({"actors": ["second"]}));
        ledger.set("approvers", 1 << 40, &json!({"actors": ["for-ever"]}));
        let rule = json!({"name": "loans", "days": 9, "model": "my model", "category": "o'x"});
        ledger.set("retention", 1, &json!({"rule": [rule]}));
        ledger.fill_segment();
        ledger.replica().await.remove(Seq(64)).unwrap();

        let replica = ledger.replica().await;
        let settings = replica.settings().unwrap();
        assert_eq!(approvers(&settings, ledger.folder()).unwrap(), ["first"]);
        let rules = Rules::in_force(&replica, ledger.folder()).await.unwrap();
        assert_eq!(
            rules.rule[0].condition.as_deref(),
            Some("model = 'my%20model' AND category = 'o''x'")
        );

        // What `show` prints can be set again, until somebody else changes it.
        let shown = to_toml(&settings).unwrap();
        let edited = parse_file(&shown.replace("first", "third")).unwrap();
        edited[1].require_current_base(&settings).unwrap();
        ledger.set("approvers", 2, &json!({"actors": []}));
        ledger.seal();
        let conflict = error_text(edited[1].save(&ledger.client).await);
        assert_contains(&conflict, "root saved revision 2");

        // Rules that cannot be read give way neither to older ones nor to the file.
        ledger.set("retention", 2, &json!({"from_a_later_release": true}));
        let rules = Rules::in_force(&ledger.replica().await, ledger.folder()).await;
        assert_contains(&error_text(rules), "are invalid");
    });
}

#[test]
fn an_import_makes_no_secret_permanent_and_sql_only_on_request() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    let import = |section| {
        let fields = from_files(section, folder.path()).unwrap().unwrap();
        Change::new(section, 0, fields).unwrap()
    };

    let slack = "name = 'chat'\nformat = 'slack'\nurl = 'https://example.net/TOPSECRET'";
    write("alerts.toml", &format!("[[webhook]]\n{slack}"));
    assert_eq!(
        import(Section::Alerts).value["webhook"],
        json!([{"name": "chat", "format": "slack", "case_ids": false}])
    );

    for (condition, is_data) in [
        ("category = 'loan'", true),
        ("model='my%20model' AND kind = 'decision'", true),
        ("model = 'my model'", false),
        ("category = 'a' OR category = 'b'", false),
        ("category = 'a' AND category = 'b'", false),
        ("category != 'loan'", false),
        ("category = 'a AND kind = b'", false),
        ("decision = 'anna'", false),
    ] {
        let rule = format!("[[rule]]\npreset = 'fca'\nwhere = \"{condition}\"");
        write("retention.toml", &rule);
        let result = import(Section::Retention).refuse_new_sql(&Settings::default());
        assert_eq!(result.is_ok(), is_data, "{condition}");
    }
}

#[test]
fn invalid_settings_are_refused_with_their_reason() {
    for (text, reason) in [
        ("[organization]", "unknown section"),
        ("[organisation]\ntime_zone = 'Mars'", "unknown time zone"),
        ("[duties]\nlaws = ['gpdr']", "unknown law"),
        (
            "[[duties.exemption]]\nlaw = 'gdpr'\nsection = 'x'\nreason = 'y'",
            "has no duty",
        ),
        (
            "[[retention.rule]]\nname = 'a'\npreset = 'fca'\ndays = 1",
            "less than",
        ),
        ("[[alerts.webhook]]\nname = '../a'", "letters"),
        (
            "[[alerts.webhook]]\nname = 'a'\nurl = 'https://example.net'",
            "unknown field `url`",
        ),
        ("[alerts]\naddress = 'https://a:b@example.net'", "password"),
        (
            "[[sign_in.group]]\nname = 'a'\nroles = ['admin']",
            "unknown role",
        ),
        ("[schedule]\nevery_days = 1", "needs an `approver`"),
    ] {
        assert_contains(&error_text(parse_file(text)), reason);
    }

    let actors = vec!["a".repeat(100); 90];
    let long = format!("[approvers]\nactors = {actors:?}");
    assert_contains(&error_text(parse_file(&long)), "one record holds");
}
