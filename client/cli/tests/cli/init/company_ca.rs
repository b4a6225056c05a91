//! `candor ops init` under the CAs that companies have. OpenSSL makes them, and judges the result.

use super::Deployment;
use crate::common::{output_text, shell};

const FIRST: &str =
    "ops init --origin log.example/a --tenant acme --gateway ai.example.net n1.example.net";

/// `root SUBJECT [OPTION...]` and `sub SUBJECT [OPTION...]` use `root.key` and `sub.key`.
const FUNCTIONS: &str = r#"set -e; umask 077
ca='-days 200 -utf8 -multivalue-rdn -addext basicConstraints=critical,CA:true -addext keyUsage=keyCertSign'
ec() { openssl ecparam -name "$2" -genkey -out "$1.key"; }
root() { name=$1; shift; openssl req -x509 -key root.key -out root.crt -subj "$name" $ca "$@"; }
sub() {
    name=$1; shift
    openssl req -new -key sub.key -subj "$name" ${ca#-days 200} "$@" |
        openssl x509 -req -CA root.crt -CAkey root.key -days 100 -copy_extensions copy -out sub.crt
}
use() { cp "$1.key" deployment/offline/ca.key; shift; cat "$@" > deployment/offline/ca.crt; }
mkdir -p deployment/offline
ec root prime256v1
ec sub secp384r1
"#;

fn prepare(script: &str) -> Deployment {
    let deployment = Deployment(tempfile::tempdir().unwrap());
    let output = shell(deployment.0.path(), &format!("{FUNCTIONS}{script}"));
    assert!(
        output.status.success(),
        "{script}: {}",
        output_text(&output)
    );
    deployment
}

#[test]
fn certificates_verify_under_the_root_whatever_the_names_keys_and_order() {
    for script in [
        // Active Directory's names, and an RSA key in PKCS#1.
        "openssl genrsa -traditional -out root.key 2048
         root /DC=net/DC=example/CN=Example-CA; use root root.crt",
        // An intermediate in SEC1, after its root, with a repeated and a multi-valued name.
        "root /CN=Root; sub '/O=Bäckerei/OU=IT/OU=PKI/CN=Issuing+serialNumber=2'; use sub root.crt sub.crt",
        // Older string types, PKCS#8, constraints that hold, and a stranger in the file.
        "printf '[req]\\ndistinguished_name=dn\\nstring_mask=default\\n[dn]\\n' > old.cnf
         root /CN=Other; mv root.crt other.crt; openssl genpkey -algorithm ed25519 -out root.key
         root /CN=Root -addext 'nameConstraints=critical,permitted;DNS:example.net'
         openssl genpkey -algorithm rsa -out sub.key
         sub /O=Bäckerei/OU=Łódź/CN=Issuing -config old.cnf -addext subjectKeyIdentifier=hash
         use sub other.crt sub.crt root.crt",
    ] {
        let deployment = prepare(script);
        deployment.run(FIRST);
        deployment.run("ops config check deployment/hosts/n1.example.net/node/node.toml");
        deployment.run("ops certs issue --folder deployment/offline n2.example.net");

        for (host, file, purpose) in [
            ("ai", "hosts/ai.example.net/gateway/tls.crt", "sslserver"),
            ("n1", "hosts/n1.example.net/node/tls/node.crt", "sslclient"),
            ("n2", "offline/n2.example.net/node.crt", "sslserver"),
        ] {
            let verify = format!(
                "openssl verify -CAfile root.crt -untrusted deployment/{file} -purpose {purpose} \
                 -verify_hostname {host}.example.net deployment/{file}"
            );
            let output = shell(deployment.0.path(), &verify);
            assert!(
                output.status.success(),
                "{script}: {}",
                output_text(&output)
            );
        }
    }
}

#[test]
fn a_ca_that_cannot_issue_valid_certificates_is_refused() {
    for (script, expected) in [
        (
            "root /CN=Root; use sub root.crt",
            "none of its certificates is for the key",
        ),
        (
            "root /CN=Root -addext 'nameConstraints=critical,permitted;DNS:example.org'
             sub /CN=Issuing; use sub sub.crt root.crt",
            "name constraints",
        ),
        (
            "root /CN=Root; ca='-addext basicConstraints=CA:false'; sub /CN=Leaf; use sub sub.crt",
            "may not sign certificates",
        ),
        (
            "root /CN=Root; openssl pkey -in root.key -aes256 -passout pass:word -out sub.key; use sub root.crt",
            "is encrypted",
        ),
    ] {
        let deployment = prepare(script);
        let (code, text) = deployment.attempt(FIRST);
        assert!(
            code == Some(1) && text.contains(expected),
            "{script}: {text}"
        );
        assert!(!deployment.0.path().join("deployment/hosts").exists());
    }
}
