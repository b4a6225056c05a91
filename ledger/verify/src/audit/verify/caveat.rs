//! The caveats that verdicts routinely have: the sentence of each, its weight and its short form.
//!
//! Verdicts list caveats as sentences. A summary finds a sentence's value again by the same text
//! that built it, so rewording one cannot change its rank. The pages of released reports show some
//! of these texts, which therefore stay as they are.

/// Stands for a value in a caveat's text.
const BLANK: &str = "{}";

const CRYPTOGRAPHY: &str = "flaws in the cryptography";
const ELSEWHERE: &str = "entries made later or under another name, and what was never recorded";
const TRUE_AND_ALL: &str = "whether the records are true, and what was never recorded";
const OWN_PSEUDONYM: &str = "whether the pseudonym is this person's";

/// How much a caveat can change the meaning of an answer. The weightiest sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weight {
    /// It is rare, or it is no [`Caveat`] and its weight is unknown.
    Unusual,
    /// It is particular to this file or question.
    Particular,
    /// Every verdict on this kind of file has it.
    Usual,
    /// Every verdict has it.
    Technical,
    /// It limits nothing, or another line of a summary states it.
    Redundant,
}

macro_rules! caveats {
    ($($name:ident: $weight:ident, $short_form:expr, $text:expr;)*) => {
        /// A routine caveat.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[expect(missing_docs, reason = "the text of each says what it means")]
        pub enum Caveat {
            $($name,)*
        }

        impl Caveat {
            const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns its sentence, with `{}` for each value.
            pub const fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            /// Returns its rank in a summary.
            pub fn weight(self) -> Weight {
                match self {
                    $(Self::$name => Weight::$weight,)*
                }
            }

            /// Returns the words that follow "not covered" in a summary.
            pub fn short_form(self) -> &'static str {
                match self {
                    $(Self::$name => $short_form,)*
                }
            }
        }
    };
}

caveats! {
    CheckpointsUnkept: Unusual, "some earlier signatures were pruned in the meantime, or withheld",
        "the checkpoint of size {} is not available{}: pruned in the meantime, or withheld";

    KeysNotShown: Particular, "entries under another tenant key",
        "the file does not show the tenant's keys, so entries made with another key are not covered";
    EntriesWithoutKey: Particular, "entries that name no key, if they used another",
        "entries with a keyed person that name no registered key: {}; those that were made with \
         another key are not covered";
    OtherPseudonyms: Particular, "the person's other pseudonyms",
        "a keyed pseudonym covers one key and one spelling, and the person may have others";
    NoKeyChecked: Particular, OWN_PSEUDONYM,
        "no key was checked, so nothing shows that these are one person's pseudonyms under all keys";
    KeyNotChecked: Particular, OWN_PSEUDONYM,
        "nothing shows that your pseudonym is the person's under key {}";
    PseudonymUnchecked: Particular, OWN_PSEUDONYM,
        "that the pseudonym belongs to the person who is named: only the tenant key shows that";
    UnkeyedEntries: Particular, "entries made without the tenant key",
        "entries made without the tenant key are not covered";
    KeyedEntries: Particular, "entries made with a tenant key",
        "entries made with a tenant key are not covered";
    UnnamedRecords: Particular, "records of these cases that do not name the person",
        "that a case has no further records, such as reviews, that do not name the person";
    LaterModelEvents: Particular, "later approvals or withdrawals of the models",
        "that a model has no later events than those shown, such as a newer approval or a \
         withdrawal: the proof would disclose other cases, so only a report on a period has it";
    ApproversUnchecked: Particular, "whether the approvers were entitled",
        "that the approvers whom the report accepts were entitled to approve";
    UnsealedEntry: Particular, "the newest entry, which is not signed yet",
        "the newest entry is not sealed yet: it was replayed, but is not proved";
    UnprovedTexts: Particular, "texts marked \"Not verified\"",
        "the texts marked \"Not verified\", whose stored form is not in the file";
    StatementsTrue: Particular, "whether what the operator stated is true",
        "that the parts marked \"Stated by {}\" are true: the receipt shows only that they are \
         unchanged";
    TimelineRemarks: Particular, "the part marked \"Not verified\", which anybody could have changed",
        "the page has no receipt, so anybody could have changed its part marked \"Not verified\"";
    NoGenesis: Particular, "whether this is the ledger that your policy names",
        "this kind of file does not contain the ledger's first entry, so the policy's genesis pin \
         was not compared: another ledger under the same keys would pass too";
    SharedSession: Particular, "other chats or a decision with this ID",
        "the ID {} is that of this chat's session: other chats, or a decision, may have it too";

    ClearNames: Usual, "the name itself, if a gRPC client stored it under 0.1.0",
        "entries with a name in place of a pseudonym, which nodes of 0.1.0 accepted over gRPC, are \
         not covered if it is {} {}";
    UpperCaseFingerprints: Usual, "fingerprints that were recorded in upper case",
        "records that state the fingerprint in upper case, as clients of 0.1.0 could, are not covered";
    OnlyThisName: Usual, ELSEWHERE,
        "`all` means all that was recorded under this name in this range: not what went \
         unrecorded, was recorded under another name or tenant, or came later";
    RecordedLater: Usual, ELSEWHERE,
        "anything that was recorded after {}, under another name or tenant, or not at all";
    StatedTimes: Usual, "when the decisions really occurred",
        "that a decision occurred when its record says: the ledger proves when it was recorded, \
         and a period goes by the earlier of the two times";
    OtherEvents: Usual, "how the period's other events were sorted",
        "that no event outside this report belongs in it: the console sorted those into other \
         scopes and near matches";
    ObservedCalls: Usual, "whether a gateway really observed the calls",
        "that a gateway observed a call: the ledger proves only which actor says so";
    DecryptedContents: Usual, "the decrypted contents",
        "the contents, such as prompts and explanations, which the console decrypted";
    ComputedSections: Usual, "sections marked \"Not verified\"",
        "the sections marked \"Not verified\", which the console computed with its queries";
    LinkedEvidence: Usual, "linked evidence files",
        "the evidence files that single cases link to: verify each by itself";
    CheckpointOnly: Usual, "any entry, and whether the ledger still extends it",
        "a checkpoint shows no entry, and not that the ledger still extends it: pass it to \
         `--since` when you verify a ledger, an export or evidence";
    HeadOnly: Usual, "any entry",
        "a head shows no entry: pass it to `candor audit ledger --heads`";
    AnchorsOnly: Usual, "whether the ledger matches them, and later anchors",
        "the anchors were not compared with the ledger or with each other, and later ones may be \
         missing: `candor audit ledger --anchors` checks that";
    FeedOnly: Usual, "later entries, and the ledger's rules",
        "the ledger's rules were not replayed, and the ledger may have later entries";
    RulesNotReplayed: Usual, "the ledger's rules",
        "the ledger's rules were not fully replayed: that requires every entry from the first \
         (`candor-audit ledger`)";
    TruthOfEvidence: Usual, "whether the records are true",
        "this check does not prove that an output was correct, that the caller reported its model \
         truthfully, or that the named actor made the request";
    TruthOfExport: Usual, TRUE_AND_ALL,
        "this check does not disclose the outputs, and does not prove that they were correct, that \
         callers reported their models truthfully, that the named actors made the requests, or \
         that every event was recorded";
    TruthOfLedger: Usual, TRUE_AND_ALL,
        "this audit does not prove that outputs were correct, that callers reported their models \
         truthfully, that the named actors made the requests, or that every event was recorded";
    UnboundKey: Usual, "a writer's second key for contents of unusual media types",
        "a content has an unusual media type, so its writer, but nobody afterwards, could at great \
         cost have prepared a second key that gives other bytes";

    HashesOfEvidence: Technical, CRYPTOGRAPHY,
        "each inclusion proof relies on SHA-256 alone; a full replay of the ledger also relies on \
         SHA3-256";
    HashesOfExport: Technical, CRYPTOGRAPHY,
        "an export relies on SHA-256 and the signatures; adjacent disclosed entries are also \
         linked by the SHA3-256 hash chain";
    HashesOfLedger: Technical, CRYPTOGRAPHY,
        "a full replay relies on both hash functions, SHA3-256 and SHA-256";
    NotAudited: Technical, CRYPTOGRAPHY,
        "neither implementation of the post-quantum signatures has had a third-party audit";

    Rotated: Redundant, "",
        "the log's keys were rotated: your policy was extended to the new keys through entries \
         signed by keys that it trusts";
    MembersChanged: Redundant, "",
        "the membership changed: your policy was extended to nodes {} through entries signed by \
         members that it trusts";
    UnknownMembers: Redundant, "",
        "members that are not in your policy signed {}; a later checkpoint that the policy accepts \
         covers the same entries";
    PinCompared: Redundant, "",
        "a root in this range was compared with your policy's pin";
    HeadOfOtherWitness: Redundant, "",
        "the head outside.heads[{}] is ignored: no witness in your policy cosigned it";
    UnwitnessedRoutine: Redundant, "",
        "the entries from {} on are not witnessed yet: they only record seals, anchors and reads \
         of the ledger";
    UnwitnessedTail: Redundant, "",
        "no witness has signed its end yet, which starts at entry {} and spans {}";
    NoReceipt: Redundant, "",
        "this file has no receipt, so anybody could have changed what the operator stated: names, \
         remarks, and all else that is not proved from the ledger's entries";
    OlderRules: Redundant, "",
        "the page was judged by older rules{}; the current rules answer differently for {}{}";
    OverrideOmitted: Redundant, "",
        "the page's older layout omits a recorded human override in {}";
    FileChose: Redundant, "",
        "the file chose the {}, and nothing compared it with the one that you meant";
    ReportChose: Redundant, "",
        "the report chose {}, and nothing compared it with the one that you meant";
    TenantNotStrict: Redundant, "",
        "the tenant is not strict, so its clients may record a person under a key that is not \
         registered";
}

impl Caveat {
    /// Returns its sentence with these values.
    pub fn with(self, values: &[&dyn std::fmt::Display]) -> String {
        let mut values = values.iter().map(ToString::to_string);
        let mut sentence = String::new();
        for part in self.text().split(BLANK) {
            sentence.push_str(part);
            sentence.extend(values.next());
        }
        sentence
    }

    /// Returns the caveat that built a sentence.
    pub fn of(sentence: &str) -> Option<Self> {
        let has_built = |caveat: &Self| {
            let text = caveat.text();
            match (text.split_once(BLANK), text.rsplit_once(BLANK)) {
                (Some((start, _)), Some((_, end))) => {
                    sentence.starts_with(start) && sentence.ends_with(end)
                }
                _ => sentence == text,
            }
        };
        Self::ALL.iter().copied().find(has_built)
    }
}

impl From<Caveat> for String {
    fn from(caveat: Caveat) -> Self {
        caveat.text().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sentence_leads_back_to_its_caveat() {
        for caveat in Caveat::ALL {
            let blanks = caveat.text().matches(BLANK).count();
            let value: &dyn std::fmt::Display = &"a {} value";
            let values = vec![value; blanks];
            assert_eq!(Caveat::of(&caveat.with(&values)), Some(*caveat));
        }
        assert_eq!(Caveat::of("the rules changed"), None);
    }
}
