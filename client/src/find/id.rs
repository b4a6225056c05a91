//! Decides which records an ID or an API key names.

use std::collections::BTreeSet;

use candor_ledger::canonical::Value;
use candor_ledger::digest::{TaggedDigest, sha3_256, sha256_parts};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::internal::{TaggedDigestExt as _, name_problem, search_names};
use candor_ledger::rules::id_name;
use candor_records::record::digests::REFERENCES;
use candor_records::record::names;
use candor_records::record::schema::{Field, Text, field};
use candor_records::record::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::request::key_ring::KeyRing;
use crate::request::record::Search;
use crate::scope::policy::{Link, Verb};

/// The fields that stand for a caller's API key.
pub const API_KEY_FIELDS: &[Field<Text>] = &[field::API_KEY_ID.text(), field::CREDENTIAL_PSEUDONYM];

/// The stored forms of what somebody typed. It has no `Debug`, because that may be an API key.
#[derive(Clone)]
pub struct IdQuery {
    ids: BTreeSet<String>,
    cases: BTreeSet<String>,
    key_digests: BTreeSet<String>,
    /// The stored forms of a digest or a URL, as one of [`REFERENCES`] would have it.
    references: BTreeSet<String>,
}

impl Client {
    /// Returns the `credential_pseudonym` of a request with these credentials, which are sorted.
    pub(crate) fn credential_pseudonym(&self, credentials: &[Vec<u8>]) -> String {
        self.pseudonym(&credentials_digest(credentials).to_string())
    }
}

impl IdQuery {
    /// Looks for a text as any ID, and as an API key.
    pub fn any(client: &Client, typed: &str) -> Self {
        let id = names::normalise(typed);
        let mut query = Self::api_key(client, &id);
        query.ids.extend(names::spellings(typed));
        query.ids.extend(client.session_keys(&id));
        if Verb::Find.follows(Link::Joined) {
            query
                .ids
                .extend(client.typed_id_keys(id.strip_prefix("decision:").unwrap_or(&id)));
        }
        if let Ok(Subject::Decision(case)) = Subject::parse(&id) {
            query.ids.insert(case);
        }

        // Tools show hex digits in either case, and a trace's ID also as a `traceparent`.
        let hex = id.trim_start_matches("0x").to_ascii_lowercase();
        if hex
            .bytes()
            .all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        {
            if let ["00", trace, _, _] = hex.split('-').collect::<Vec<_>>().as_slice() {
                query.ids.insert((*trace).to_owned());
            }
            query.ids.extend(client.session_keys(&hex));
            query.ids.extend([hex.to_ascii_uppercase(), hex]);
        }
        query.ids.remove("");
        query.references = stored_references(client, typed.trim());
        query
    }

    /// Like [`Self::any`], and for all records of the [cases](Client::cases) that the text stands for,
    /// unless it is the ID of one call.
    ///
    /// # Errors
    /// See [`Client::cases`].
    pub async fn resolve(client: &Client, typed: &str) -> Result<Self, Error> {
        let mut query = Self::any(client, typed);
        let id = typed.trim();
        let set = match client
            .cases(id.strip_prefix("decision:").unwrap_or(id))
            .await
        {
            // The search by the session's key finds its calls all the same.
            Err(Error::SeveralCases { .. }) => return Ok(query),
            set => set?,
        };
        let members = set.members().iter();
        let cases = members.filter(|member| Verb::Find.follows(member.route));
        query.cases = cases.map(|member| member.id.clone()).collect();
        Ok(query)
    }

    /// Returns the IDs of the cases that [`Self::resolve`] has found.
    pub fn cases(&self) -> &BTreeSet<String> {
        &self.cases
    }

    /// Looks for an API key, for several that were sent together, or for a key's recorded digest.
    /// The query holds only digests.
    pub fn api_key(client: &Client, typed: &str) -> Self {
        let words: Vec<_> = typed
            .split_whitespace()
            .filter(|word| !word.eq_ignore_ascii_case("bearer"))
            .collect();
        let key = words.join(" ");

        let credentials: BTreeSet<_> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
        let mut digests = client.under_each_key(credentials_digest(&Vec::from_iter(credentials)));
        // One credential can have a space too, as in `Basic dXNlcg==`.
        digests.extend(client.under_each_key(credentials_digest(&[key.clone().into_bytes()])));
        digests.extend(TaggedDigest::parse_tagged(&key));

        // LiteLLM reports a key's SHA-256, and its pages show that in place of the key.
        let reported = hex::encode(sha256_parts(&[key.as_bytes()]));
        for tenant_key in client.key_ring().map(KeyRing::keys).unwrap_or_default() {
            for hash in [&reported, &key] {
                let digest = TaggedDigest::sha3(sha3_256(hash.as_bytes()));
                digests.push(tenant_key.pseudonym(field::API_KEY_ID.name(), digest));
            }
        }

        Self {
            ids: BTreeSet::new(),
            cases: BTreeSet::new(),
            references: BTreeSet::new(),
            key_digests: digests
                .iter()
                .map(ToString::to_string)
                .chain([reported])
                .collect(),
        }
    }

    /// Returns whether an entry is of the case with this ID, or has the ID or the API key.
    pub fn matches(&self, entry: &Entry) -> bool {
        matches!(&entry.subject, Subject::Decision(case) if self.ids.contains(case) || self.cases.contains(case))
            || self.id_field(entry).is_some()
            || self.key_digest(entry).is_some()
    }

    /// Returns the name of the field in which a record has the ID.
    pub fn id_field<'e>(&self, entry: &'e Entry) -> Option<&'e str> {
        let record = Record::of(entry)?;
        let id = search_names::ids(&record.body.record).find(|(_, id)| self.ids.contains(&**id));
        let is_reference = |name: &&str| {
            let stored = record.text(name);
            stored.is_some_and(|text| self.references.contains(text))
        };
        id.map(|(name, _)| name)
            .or_else(|| REFERENCES.into_iter().find(is_reference))
    }

    /// Returns whether the text can be a caller's digest or a URL, which no index lists.
    pub fn needs_scan(&self) -> bool {
        !self.references.is_empty()
    }

    /// Returns the digest by which a record names the API key.
    pub fn key_digest<'e>(&self, entry: &'e Entry) -> Option<&'e str> {
        let record = Record::of(entry)?;
        API_KEY_FIELDS
            .iter()
            .filter_map(|field| record.get(*field))
            .find(|digest| self.key_digests.contains(*digest))
    }

    /// Returns texts of which the line of each record with the ID or the key has one. Searching for
    /// them is much faster than parsing.
    pub fn needles(&self) -> Vec<String> {
        let texts = self
            .ids
            .iter()
            .chain(&self.key_digests)
            .chain(&self.references);
        let integers = self.ids.iter().filter(|id| id.parse::<i64>().is_ok());
        texts
            .map(|text| Value::from(text.clone()).to_text())
            .chain(integers.flat_map(|id| [format!(":{id},"), format!(":{id}}}")]))
            .collect()
    }

    /// Returns the values of which a matching record has one.
    pub fn values(&self) -> impl Iterator<Item = &str> {
        self.ids.iter().chain(&self.key_digests).map(String::as_str)
    }

    /// Returns the searches for the other kinds of ID, and for the key.
    pub(super) fn reference_searches(&self) -> impl Iterator<Item = Search> {
        self.values().map(|value| Search {
            trace_id: Some(search_names::reference(value)),
            ..Search::default()
        })
    }

    /// Returns the searches for those kinds of ID that nodes of every version index.
    pub(super) fn indexed_searches(&self) -> Vec<Search> {
        let of_case = |case: &String| Search {
            decision: Some(case.clone()),
            ..Search::default()
        };
        let mut searches: Vec<_> = self.cases.difference(&self.ids).map(of_case).collect();
        for id in self.ids.iter().filter(|id| name_problem(id).is_none()) {
            searches.push(of_case(id));
            for name in [id.clone(), id_name(id)] {
                searches.push(Search {
                    trace_id: Some(name),
                    ..Search::default()
                });
            }
        }
        searches
    }
}

/// Returns the forms that the ledger can have of a reference to something outside it.
fn stored_references(client: &Client, typed: &str) -> BTreeSet<String> {
    const DIGEST_DIGITS_MIN: usize = 40;

    let (_, hex) = typed.rsplit_once(':').unwrap_or_default();
    let hex = if hex.is_empty() { typed } else { hex };
    if hex.len() < DIGEST_DIGITS_MIN || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        let is_address = typed.contains('/');
        return is_address.then(|| typed.to_owned()).into_iter().collect();
    }

    // The intake adds the algorithm to some digests, and stores others as they are written.
    let lower = hex.to_ascii_lowercase();
    let tagged = ["sha-256", "sha256", "sha3-256"].map(|tag| format!("{tag}:{lower}"));
    let mut forms = BTreeSet::new();
    for text in tagged.into_iter().chain([typed.to_owned(), lower]) {
        let digest = match TaggedDigest::parse(&text) {
            Ok(digest) if text.contains(':') => digest,
            _ => TaggedDigest::sha3(sha3_256(text.as_bytes())),
        };
        for key in client.key_ring().map(KeyRing::keys).unwrap_or_default() {
            forms.extend(REFERENCES.map(|name| key.pseudonym(name, digest).to_string()));
        }
        forms.insert(text);
    }
    forms
}

fn credentials_digest(credentials: &[Vec<u8>]) -> TaggedDigest {
    TaggedDigest::sha3(sha3_256(&credentials.join(&b'\n')))
}
