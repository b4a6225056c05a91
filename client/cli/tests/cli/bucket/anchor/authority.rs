//! A time-stamp authority made of `openssl ts`, and its agreement with our verifier.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use candor_audit::timestamp;
use candor_ledger::anchoring::TimestampError;
use candor_ledger::policy::TimestampAuthority;
use candor_ledger::time::Micros;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, IsCa, KeyPair,
    PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, SignatureAlgorithm, date_time_ymd,
};

use crate::common::{output_text, shell};

/// Tests preload this themselves. The `faketime` program refuses to start if a process that once had
/// its id was killed under the library, as the fault tests' nodes are. The loader expands `$LIB`.
pub(super) const LIBFAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";

const NOTE: &[u8] = b"a checkpoint\n";
const NONCE: u64 = u64::MAX - 1;
/// The last byte of the object identifiers of two extended key usages.
const TIME_STAMPING: u8 = 8;
const SERVER_AUTH: u8 = 1;
const CONFIG: &str = "[tsa]\ndefault_tsa = it\n[it]\nserial = serial\ndefault_policy = 1.2.3.4\n\
    signer_cert = signer.pem\nsigner_key = signer.key\ncerts = intermediate.pem\n\
    digests = sha256\n";

/// A directory with `root.pem`, an intermediate and a signer.
pub(super) struct Authority {
    folder: PathBuf,
    pinned: [TimestampAuthority; 1],
    intermediate: CertifiedIssuer<'static, KeyPair>,
    key: KeyPair,
    /// The command that runs OpenSSL.
    program: String,
}

impl Authority {
    pub(super) fn new(folder: &Path, algorithm: &'static SignatureAlgorithm, more: &str) -> Self {
        fs::create_dir(folder).unwrap();
        let ca = |name| {
            let mut params = named(name);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params
        };
        let key = || KeyPair::generate().unwrap();
        let root = CertifiedIssuer::self_signed(ca("root"), key()).unwrap();
        let intermediate = CertifiedIssuer::signed_by(ca("intermediate"), key(), &root).unwrap();
        let key = KeyPair::generate_for(algorithm).unwrap();
        for (name, text) in [
            ("root.pem", root.pem()),
            ("intermediate.pem", intermediate.pem()),
            ("signer.key", key.serialize_pem()),
            ("tsa.cnf", format!("{CONFIG}{more}")),
            ("serial", "01\n".to_owned()),
        ] {
            fs::write(folder.join(name), text).unwrap();
        }

        let authority = Self {
            folder: folder.to_owned(),
            pinned: [TimestampAuthority::new("notary", root.der().to_vec())],
            intermediate,
            key,
            program: "openssl".to_owned(),
        };
        authority.certify(TIME_STAMPING, 4_000);
        authority
    }

    /// Shifts its clock, as in `-30d`.
    pub(super) fn with_clock(mut self, shift: &str) -> Self {
        self.program = format!("LD_PRELOAD='{LIBFAKETIME}' FAKETIME={shift} openssl");
        self
    }

    /// Issues the signer's certificate, valid from 2020 to the start of the given year.
    fn certify(&self, usage: u8, expires: i32) {
        let mut params = named("signer");
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(expires, 1, 1);
        let usages = vec![0x30, 10, 6, 8, 0x2b, 6, 1, 5, 5, 7, 3, usage];
        let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, 37], usages);
        extension.set_criticality(true);
        params.custom_extensions.push(extension);
        let certificate = params.signed_by(&self.key, &self.intermediate).unwrap();
        fs::write(self.folder.join("signer.pem"), certificate.pem()).unwrap();
    }

    /// Runs `openssl` with the file `in` as given, and returns the file `out`.
    fn openssl(&self, arguments: &str, input: &[u8]) -> Vec<u8> {
        fs::write(self.folder.join("in"), input).unwrap();
        let output = shell(
            &self.folder,
            &format!("{} {arguments} -out out", self.program),
        );
        assert!(output.status.success(), "{}", output_text(&output));
        fs::read(self.folder.join("out")).unwrap()
    }

    fn reply(&self, request: &[u8]) -> Vec<u8> {
        self.openssl("ts -reply -config tsa.cnf -queryfile in", request)
    }

    fn token(&self) -> Vec<u8> {
        timestamp::token_of(&self.reply(&timestamp::request(NOTE, NONCE)), NONCE).unwrap()
    }

    /// Signs a token's content again, dated in `year`. Unlike `ts`, `cms` takes any certificate.
    fn sign_again(&self, token: &[u8], year: [u8; 4]) -> Vec<u8> {
        let mut info = self.openssl("cms -verify -noverify -inform DER -in in", token);
        let is_time = |bytes: &[u8]| bytes[0] == 0x18 && bytes[2..].iter().all(u8::is_ascii_digit);
        let at = info.windows(16).position(is_time).unwrap() + 2;
        info[at..at + 8].copy_from_slice(&[&year[..], b"0601"].concat());
        let sign = "cms -sign -cades -binary -nodetach -nosmimecap -outform DER -in in \
            -econtent_type 1.2.840.113549.1.9.16.1.4 -signer signer.pem -inkey signer.key \
            -certfile intermediate.pem";
        self.openssl(sign, &info)
    }

    /// Verifies a token under this authority's root with both programs, which must agree. OpenSSL
    /// judges the certificates at the time `at`, or else now.
    fn verify(
        &self,
        token: &[u8],
        note: &[u8],
        at: Option<&str>,
    ) -> Result<Micros, TimestampError> {
        fs::write(self.folder.join("token"), token).unwrap();
        fs::write(self.folder.join("note"), note).unwrap();
        let at = at.map(|day| Micros::parse_typed(day).unwrap().as_seconds());
        let at = at.map_or_else(String::new, |seconds| format!("-attime {seconds}"));
        let line =
            format!("openssl ts -verify -token_in -in token -data note -CAfile root.pem {at}");
        let theirs = shell(&self.folder, &line);
        let ours = timestamp::verify(token, note, &self.pinned);
        let text = output_text(&theirs);
        assert_eq!(theirs.status.success(), ours.is_ok(), "{ours:?}\n{text}");
        ours.map(|stamp| stamp.time)
    }

    /// Answers requests over HTTP until the test program ends, and returns the URL.
    pub(super) fn serve(self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/tsr", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = BufReader::new(stream.unwrap());
                let head = (&mut stream).lines().map_while(Result::ok);
                let head: Vec<_> = head.take_while(|line| !line.is_empty()).collect();
                let len = head
                    .iter()
                    .find_map(|line| line.strip_prefix("content-length: "));
                let mut request = vec![0; len.map_or(0, |len| len.parse().unwrap())];

                // A client that is stopped in the middle of a request is no failure.
                if !request.is_empty() && stream.read_exact(&mut request).is_ok() {
                    let head = b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n".to_vec();
                    drop(
                        stream
                            .get_mut()
                            .write_all(&[head, self.reply(&request)].concat()),
                    );
                }
            }
        });
        url
    }
}

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

#[track_caller]
fn assert_untrusted(verdict: &Result<Micros, TimestampError>, expected: &str) {
    let is_expected =
        matches!(verdict, Err(TimestampError::Untrusted(it)) if it.contains(expected));
    assert!(is_expected, "{verdict:?}");
}

#[test]
fn openssl_and_the_auditor_agree_on_rsa_and_p256_tokens() {
    let folder = tempfile::tempdir().unwrap();
    let new = |name, algorithm, more| Authority::new(&folder.path().join(name), algorithm, more);
    let older = "signer_digest = sha384\ness_cert_id_alg = sha1\naccuracy = secs:2, millisecs:5\n";
    let newer = "signer_digest = sha256\ness_cert_id_alg = sha256\nclock_precision_digits = 3\n\
        ordering = yes\ntsa_name = yes\ness_cert_id_chain = yes\n";
    let rsa = new("rsa", &PKCS_RSA_SHA256, older);
    let p256 = new("p256", &PKCS_ECDSA_P256_SHA256, newer);
    for (own, foreign) in [(&rsa, &p256), (&p256, &rsa)] {
        let token = own.token();
        own.verify(&token, NOTE, None).unwrap();
        let query = own.openssl("ts -query -sha256 -cert -data in", NOTE);
        let theirs = own.openssl("ts -reply -config tsa.cnf -queryfile in -token_out", &query);
        own.verify(&theirs, NOTE, None).unwrap();
        let replayed = own.reply(&timestamp::request(NOTE, NONCE - 1));
        assert!(
            timestamp::token_of(&replayed, NONCE)
                .unwrap_err()
                .contains("nonce")
        );

        assert_untrusted(&foreign.verify(&token, NOTE, None), "not an authority");
        let mut damaged = token.clone();
        *damaged.last_mut().unwrap() ^= 1;
        for (token, note) in [(&token, &b"another checkpoint\n"[..]), (&damaged, NOTE)] {
            let verdict = own.verify(token, note, None);
            assert!(
                matches!(verdict, Err(TimestampError::Invalid(_))),
                "{verdict:?}"
            );
        }

        own.certify(SERVER_AUTH, 4_000);
        let misused = own.sign_again(&token, *b"2021");
        assert_untrusted(&own.verify(&misused, NOTE, None), "not for time stamps");

        // The certificate has long expired, which matters only for a token from after that.
        own.certify(TIME_STAMPING, 2022);
        let early = own.sign_again(&token, *b"2021");
        let late = own.sign_again(&token, *b"2023");
        let time = own.verify(&early, NOTE, Some("2021-06-01")).unwrap();
        assert!(time.to_string().starts_with("2021-06-0"), "{time}");
        assert_untrusted(&own.verify(&late, NOTE, Some("2023-06-01")), "not valid at");
    }
}

#[test]
fn no_changed_byte_of_a_token_changes_its_time() {
    let folder = tempfile::tempdir().unwrap();
    let more = "signer_digest = sha256\n";
    let own = Authority::new(&folder.path().join("tsa"), &PKCS_ECDSA_P256_SHA256, more);
    let token = own.token();
    let original = timestamp::verify(&token, NOTE, &own.pinned).unwrap();
    let mut refused = 0;
    for at in 0..token.len() {
        assert!(timestamp::verify(&token[..at], NOTE, &own.pinned).is_err());
        let mut changed = token.clone();
        changed[at] ^= 1;
        match timestamp::verify(&changed, NOTE, &own.pinned) {
            // A few fields of the envelope are not signed, and not used either.
            Ok(stamp) => assert_eq!(stamp, original),
            Err(_) => refused += 1,
        }
    }

    assert!(
        refused > token.len() * 9 / 10,
        "{refused} of {}",
        token.len()
    );
}
