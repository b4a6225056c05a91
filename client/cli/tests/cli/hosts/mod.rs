//! Follows `docs/operate/deploy.md` and `members.md`, with one network namespace for each host.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use self::network::{Network, OPERATOR_ADDRESS, host};
use crate::common::KillOnDrop;

pub(crate) mod network;

const DEPLOY: &str = include_str!("../../../../../docs/operate/deploy.md");
const MEMBERS: &str = include_str!("../../../../../docs/operate/members.md");
const TENANT: &str = "--config deployment/tenant/client.toml";
const PROVIDER: &str = concat!(
    "exec env PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=",
    env!("CARGO_MANIFEST_DIR"),
    "/../gateway/tests python3 -c 'import http.server, upstream
server = http.server.ThreadingHTTPServer((\"0.0.0.0\", 7481), upstream.Handler)
server.requests = []
server.serve_forever()'"
);

/// Returns the shell blocks under "Three machines".
fn blocks() -> [&'static str; 4] {
    let (_, section) = DEPLOY.split_once("\n## Three machines\n").unwrap();
    let fences = section.split("\n## ").next().unwrap().split("```sh\n");
    let blocks = fences
        .skip(1)
        .map(|fence| fence.split("```").next().unwrap());
    blocks.collect::<Vec<_>>().try_into().unwrap()
}

fn replaced(text: &str, from: &str, to: &str) -> String {
    assert!(text.contains(from), "`{from}` is not in {text}");
    text.replace(from, to)
}

fn key(number: u32) -> String {
    format!("--prompt {number} --model-name m --model-version 1 --hardware-class undisclosed")
}

#[test]
fn four_commands_lead_from_nothing_to_a_call_that_is_shown_anchored_and_backed_up() {
    let [init, deploy, start, call] = blocks();
    let [one, two, three] = [1, 2, 3].map(host);
    let network = Network::new(3, &["candor-console"]);
    let _provider = KillOnDrop(network.command(PROVIDER).spawn().unwrap());
    let places = format!("--gateway {one} --console {two} --anchor {three} --backup {three}");
    let init = replaced(init, "--services ai.example.net", &places);
    let provider = format!("http://{OPERATOR_ADDRESS}:7481");
    let init = replaced(&init, "https://api.openai.com", &provider);
    let start = replaced(start, "ai.example.net", &format!("{one} {two}"));
    let setup = format!("echo invented > openai.key\n{init}{deploy}{start}");
    let commands = setup.lines().filter(|line| line.starts_with("candor "));
    assert_eq!(commands.count(), 3, "`candor doctor` is the fourth");
    network.run(&setup);

    network.until(&replaced(call, "ai.example.net", &one), "\"hello\"");
    let browse = "curl -sS --cacert deployment/tenant/ca.crt -b cookies -c cookies";
    let shown = format!(
        "{browse} --data-urlencode token=$(cat deployment/tenant/token) https://{two}:7490/sign-in
         {browse} --get https://{two}:7490/sql --data-urlencode \
             \"sql=SELECT concat('seq ', seq, ' ', model, ' ', status) FROM calls\""
    );
    let page = network.until(&shown, " gpt-4o-mini ok");
    let before = page.split(" gpt-4o-mini ok").next().unwrap();
    let seq: u64 = before.rsplit(' ').next().unwrap().parse().unwrap();

    // The third host gets the policy only now, so that today's anchor and the first backup, which
    // follow at once, have the call.
    network.run(&format!("{deploy}deploy {three}"));
    let anchors = format!("ssh {three} 'cat /var/lib/candor-anchor/anchors/*.checkpoint'");
    let anchor = network.until(&anchors, "ledger.example.net/audit\n");
    let anchored: u64 = anchor.lines().nth(1).unwrap().parse().unwrap();
    assert!(anchored > seq, "entry {seq} is not in {anchor}");

    let find = format!("candor record find {TENANT} --model gpt-4o-mini --evidence found.json");
    network.until(&find, "has exactly 1 entr");

    // Nothing has failed, but without a witness the check is incomplete.
    let doctor = "candor doctor > report || { [ $? = 3 ] && cat report; }";
    let report = network.until(doctor, "backup was read back on schedule");
    for (role, host) in [("gateway", &one), ("console", &two), ("backup", &three)] {
        let line = format!("the {role} on {host} is healthy");
        assert!(report.contains(&line), "{report}");
    }

    let restore = "candor backup restore --from /var/lib/candor-anchor/backup \
                   --trust /etc/candor/anchor/policy --folder /var/cache/restored";
    let search = "grep -rl gpt-4o-mini /var/cache/restored/ledger";
    network.run(&format!("ssh {three} '{restore} && {search}'"));

    // A further application needs only a token.
    let create = "candor token create --tenant acme --actor app-billing --rights gateway";
    assert!(DEPLOY.contains(create));
    network.run(&format!("{create} > billing.token"));
    let call = replaced(call, "deployment/applications/app.token", "billing.token");
    network.until(&replaced(&call, "ai.example.net", &one), "\"hello\"");

    // Services on one host cannot read each other's secrets, and a host takes only its own files.
    let as_gateway = "setpriv --reuid candor-gateway --regid candor-gateway --clear-groups";
    let read = format!("{as_gateway} cat /etc/candor/log.key /etc/candor/tls/node.key");
    let denied = network.run(&format!("! ssh {one} '{read}'"));
    assert_eq!(denied.matches("Permission denied").count(), 2, "{denied}");

    let refused = network.run(&format!("! ssh {one} $PWD/deployment/hosts/{two}/install"));
    assert!(refused.contains("but this machine is node-1"), "{refused}");

    // Installing again restarts nothing that is unchanged, and keeps an edit.
    let pids = format!("ssh {one} 'cat /var/lib/*.pid'");
    let before = network.run(&pids);
    network.run(&format!(
        "ssh {one} 'echo \"# mine\" >> /etc/candor/node.toml'"
    ));
    let again = network.run(&format!("{deploy}candor ops init --renew\ndeploy {one}"));
    assert!(again.contains("kept /etc/candor/node.toml"), "{again}");
    assert_eq!(network.run(&pids), before);
}

/// Stores results until `end` is set, and returns the acknowledged ones.
fn store(network: &Network, end: &Arc<AtomicBool>) -> thread::JoinHandle<Vec<u32>> {
    let end = Arc::clone(end);
    let prompt = key(0).replacen('0', "$NUMBER", 1);
    let mut command = network.command(&format!(
        "echo $NUMBER | candor cache set {TENANT} {prompt}"
    ));
    thread::spawn(move || {
        let stored = |number: &u32| {
            let output = command.env("NUMBER", number.to_string()).output();
            output.unwrap().status.success()
        };
        let numbers = (0..).take_while(|_| !end.load(Ordering::Relaxed));
        numbers.filter(stored).collect()
    })
}

#[test]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
fn the_documented_cluster_survives_a_lost_host_and_scales_to_five_nodes_and_back() {
    let documented = |line: &'static str| {
        let mut commands = MEMBERS
            .lines()
            .map(|command| command.split("  #").next().unwrap());
        assert!(
            commands.any(|command| command.trim() == line),
            "`{line}` is not in members.md"
        );
        line
    };
    let [init, deploy, start, _] = blocks();
    let mut network = Network::new(6, &[]);
    let start = replaced(start, "deploy ai.example.net", "");
    network.run(&format!(
        "echo invented > openai.key\n{init}{deploy}{start}"
    ));

    let end = Arc::new(AtomicBool::new(false));
    let storing = store(&network, &end);

    // A rollout with a wrong key stops at the first node, and the next one mends that.
    let nodes = [1, 2, 3].map(host).join(" ");
    let log_key = "deployment/hosts/node-1.example.net/node/log.key";
    let stopped = network.run(&format!(
        "{deploy}mv {log_key} right.key
        candor ops keys generate --origin $(candor cluster status --output json |
            python3 -c 'import json, sys; print(json.load(sys.stdin)[\"origin\"])') --out {log_key}
        deploy {nodes} 2>&1 || echo stopped"
    ));
    assert!(stopped.contains("do not match the ledger"), "{stopped}");
    assert_eq!(stopped.matches("is started").count(), 1, "{stopped}");
    let mended = network.run(&format!("{deploy}mv right.key {log_key}\ndeploy {nodes}"));
    assert_eq!(mended.matches("the node is ready").count(), 3, "{mended}");

    let replace = documented("candor ops init --replace node-2.example.net=node-4.example.net");
    let grow = documented("candor ops init node-4.example.net");
    let add = documented("candor cluster add node-4.example.net:7401");
    let remove = documented("candor cluster remove 2");
    let transfer = "candor cluster transfer 3";
    network.until(transfer, "node 3 is the leader");
    network.lose(2);
    for (id, init) in [(4, replace), (5, grow), (6, grow)] {
        let this = |command: &str| command.replace("node-4", &format!("node-{id}"));
        network.run(&format!("{deploy}{}\ndeploy {}", this(init), host(id)));
        network.until(&this(add), &format!("node {id} is now a voter"));
    }

    network.until(remove, "removed node 2");
    for id in [5, 6] {
        network.until(transfer, "node 3 is the leader");
        let remove = remove.replace('2', &id.to_string());
        network.until(&remove, &format!("removed node {id}"));
        network.run(&format!("candor ops init --remove {}", host(id)));
        network.lose(id);
    }

    end.store(true, Ordering::Relaxed);
    let acknowledged = storing.join().unwrap();
    assert!(acknowledged.len() > 3, "{acknowledged:?}");
    for number in &acknowledged {
        let got = network.run(&format!("candor cache get {TENANT} {}", key(*number)));
        assert!(got.contains(&number.to_string()), "{number}: {got}");
    }
    eprintln!("{} acknowledged, all found", acknowledged.len());
}
