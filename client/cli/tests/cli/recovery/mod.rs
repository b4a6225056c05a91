//! Follows `docs/operate/recovery.md` as written, with one network namespace for each host.
#![cfg(feature = "network-namespaces")]

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use candor_node::data::store::ENTRIES_PER_FILE;

use crate::common::output_text;
use crate::hosts::network::{Network, host};

const DEPLOY: &str = include_str!("../../../../../docs/operate/deploy.md");
const RECOVERY: &str = include_str!("../../../../../docs/operate/recovery.md");
const TENANT: &str = "--config deployment/tenant/client.toml";
/// The machine that the manual calls `ai.example.net`. It also has the watcher.
const SERVICES: usize = 7;
const WATCHER_PID: &str = "/var/lib/watcher.pid";

/// Returns the shell blocks of a section.
fn blocks<const N: usize>(page: &str, heading: &str) -> [String; N] {
    let (_, section) = page.split_once(&format!("\n## {heading}\n")).unwrap();
    let fences = section.split("\n## ").next().unwrap().split("```sh\n");
    let blocks = fences
        .skip(1)
        .map(|fence| fence.split("```").next().unwrap());
    let blocks = blocks.map(|block| block.replace("ai.example.net", &host(SERVICES)));
    blocks.collect::<Vec<_>>().try_into().unwrap()
}

/// Three nodes with a shared archive, an anchor, a backup and a watcher.
struct Site {
    network: Network,
    /// The manual's `deploy`, and `services`, which runs a script among the operator's files there.
    functions: String,
    archive: tempfile::TempDir,
}

impl Site {
    fn deploy() -> Self {
        let [init, deploy, start, _] = blocks(DEPLOY, "Three machines");
        let services = host(SERVICES);
        let site = Self {
            network: Network::new(SERVICES, &[]),
            functions: format!("{deploy}services() {{ ssh {services} \"cd $PWD && $1\"; }}\n"),
            archive: tempfile::tempdir().unwrap(),
        };
        fs::set_permissions(site.archive.path(), Permissions::from_mode(0o777)).unwrap();

        let init = init.replace("--services", &format!("--anchor {services} --backup"));
        site.run(&format!("echo invented > openai.key\n{init}"));
        site.configure_archive();
        site.run(
            "candor keys token --file deployment/operator/tokens --tenant outside --actor watcher \
             --rights audit-all --out watcher.token && candor init",
        );
        site.run(&start);
        site.run(&format!(
            r#"anchor=deployment/hosts/{services}/anchor
            candor anchor keygen --out $anchor/head.key
            key=$(candor audit watch --state watcher --init auditor.example/w | sed -n 's/^checker //p')
            printf '%s\n' '[heads]' 'key = "head.key"' 'interval = "1s"' '[[heads.witness]]' \
                'name = "watcher"' 'url = "http://127.0.0.1:7391"' "key = \"$key\"" \
                'checker = true' >> $anchor/anchor.toml
            candor anchor policy --config $anchor/anchor.toml --trust deployment/operator/policy \
                > auditor.policy
            deploy {services}"#
        ));
        site.start_watcher([1, 2, 3]);
        site.record("kept");
        site.record("erased");
        site
    }

    fn configure_archive(&self) {
        let location = self.archive.path().display();
        self.run(&format!(
            r#"for file in deployment/hosts/*/node/node.toml; do
                printf '%s\n' '[archive]' 'location = "{location}"' 'after_s = 0' \
                    'values_after_s = 1' >> $file
            done"#
        ));
    }

    fn start_watcher(&self, nodes: [usize; 3]) {
        let nodes = nodes.map(|node| format!("grpcs://{}:7401", host(node)));
        self.run(&format!(
            "services '{{ flock {WATCHER_PID} sh -c \"echo \\$\\$ > {WATCHER_PID} && exec candor \
             audit watch {} --state watcher --trust auditor.policy --token-file watcher.token \
             --ca deployment/operator/ca.crt --listen 127.0.0.1:7391\" \
             < /dev/null >> /var/lib/watcher.log 2>&1 & }}'",
            nodes.join(" ")
        ));
        self.until(
            "services 'candor health --url http://127.0.0.1:7391/livez' && echo up",
            "up\n",
        );
    }

    fn stop_watcher(&self) {
        self.run(&format!(
            "services 'kill $(cat {WATCHER_PID}) && flock {WATCHER_PID} true'"
        ));
    }

    fn run(&self, script: &str) -> String {
        self.network.run(&format!("{}{script}", self.functions))
    }

    fn until(&self, script: &str, wanted: &str) -> String {
        let script = format!("{}{script}", self.functions);
        self.network.until(&script, wanted)
    }

    /// Runs a script that must fail, and returns its exit status and output.
    fn refused(&self, script: &str) -> (i32, String) {
        let output = self.network.command(script).output().unwrap();
        assert!(
            !output.status.success(),
            "{script}: {}",
            output_text(&output)
        );
        (output.status.code().unwrap(), output_text(&output))
    }

    /// Records a decision whose content is `secret of ID`, and saves witnessed evidence of it.
    fn record(&self, id: &str) {
        self.run(&format!(
            "echo secret of {id} > content
            candor record add {id} {TENANT} --field model=m --field prediction=p --content note=content
            candor evidence decision:{id} {TENANT} --wait-for-witness=10m --out {id}.json"
        ));
    }

    fn wait_for_archive(&self, name: &str) {
        self.until(&format!("ls {}", self.archive.path().display()), name);
    }

    /// Waits for the backup that is running, if any.
    fn wait_for_backup(&self) {
        self.run("services 'flock /var/lib/candor-backup.service.lock true'");
    }
}

/// Rotates the keys, erases, takes a last backup, and loses all nodes.
fn change_and_lose(site: &mut Site) {
    site.wait_for_backup();
    site.run("services 'systemctl start candor-backup.service'");
    site.run(&format!(
        "candor keys rotate --current deployment/offline/log.key --next next.key
        mv next.key deployment/offline/log.key && candor init
        candor erase erased {TENANT} --reason gdpr-17 --approver dpo"
    ));
    site.record("rotated");

    // Nobody outside may see more than the last backup has.
    site.run("services 'systemctl stop candor-anchor.service'");
    site.stop_watcher();
    site.wait_for_backup();
    site.run("services 'systemctl start candor-backup.service'");
    site.wait_for_backup();
    site.run("cp auditor.policy first.policy");
    for machine in 1..=3 {
        site.network.lose(machine);
    }
}

/// Follows the manual up to the new policy, and returns the recovery's ID.
fn restore(site: &Site) -> String {
    let [replace, copy, restore] = blocks(RECOVERY, "Restore a cluster");
    let [add] = blocks(RECOVERY, "Add the other nodes");
    let [ask, accept, _] = blocks(RECOVERY, "Write the trust policy");
    site.run(&replace);
    site.configure_archive();
    site.run(&format!("{copy}{restore}"));
    site.until(&format!("{ask} 2>&1"), "the recovered cluster has one node");
    site.run(&add);

    let (_, refusal) = site.refused(&ask);
    let (_, rest) = refusal.split_once("--accept-recovery ").expect(&refusal);
    let id = rest.split('`').next().unwrap().to_owned();
    let (_, other) = site.refused(&format!("id={}\n{accept}", "0".repeat(32)));
    assert!(other.contains("has no recovery"), "{other}");
    site.run(&format!("id={id}\n{accept}"));
    id
}

fn assert_contents(site: &Site) {
    let show = |id| format!("candor record show {id} {TENANT} --contents");
    site.until(&show("kept"), "secret of kept");
    let erased = site.run(&show("erased"));
    assert!(
        !erased.contains("secret of") && erased.contains("gdpr-17"),
        "{erased}"
    );
}

fn recover_and_check(mut site: Site) {
    change_and_lose(&mut site);
    let id = restore(&site);

    // The watcher follows only with its owner's consent, and the anchor says so.
    site.start_watcher([4, 5, 6]);
    site.until(
        "services 'cat /var/lib/candor-anchor.service.log'",
        "must accept the new members",
    );
    site.stop_watcher();
    site.run(&format!(
        "candor cluster policy --trust first.policy --accept-recovery {id} --out auditor.policy"
    ));
    site.start_watcher([4, 5, 6]);

    site.record("new");
    for file in ["kept", "erased", "rotated", "new"] {
        let verdict = site.run(&format!("candor verify {file}.json --trust auditor.policy"));
        assert!(
            verdict.contains("replayed by the checker watcher"),
            "{verdict}"
        );
    }

    assert_eq!(
        site.refused("candor verify new.json --trust first.policy")
            .0,
        4
    );

    let policy = site.run("cat auditor.policy");
    assert!(
        policy.contains("\ngroup nodes 2 node-4 node-5 node-6\n"),
        "{policy}"
    );
    assert_contents(&site);

    let [_, _, finish] = blocks(RECOVERY, "Write the trust policy");
    site.wait_for_backup();
    site.until(&finish, "Healthy: ");
    site.wait_for_backup();
    site.run(
        "services 'candor backup verify /var/lib/candor-backup/backup --trust deployment/operator/policy'",
    );

    // It is a cluster of three: it serves without the node that was restored.
    site.network.lose(4);
    site.until("candor cluster status", "unreachable");
    site.record("without-the-first");
    assert_contents(&site);
}

#[test]
fn the_manual_leads_from_no_node_to_three_witnessed_ones_and_one_policy() {
    recover_and_check(Site::deploy());
}

#[test]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
fn the_manual_also_restores_entries_and_contents_that_were_archived() {
    let site = Site::deploy();
    site.run(&format!(
        r#"seq {ENTRIES_PER_FILE} | sed 's/.*/{{"request": {{"model": "m", "prompt": "&"}}, "model_version": "1"}}/' |
            candor batch - {TENANT} > /dev/null || [ $? = 3 ]"#
    ));
    site.wait_for_archive(".jsonl.gz");
    site.wait_for_archive("values-");
    recover_and_check(site);
}
