//! Sentences that a verdict states and its summary recognises.

/// For a report on a person, verified without the tenant key.
pub(crate) const PSEUDONYM_UNCHECKED: &str = "that the pseudonym belongs to the person who is \
     named: only the tenant key shows that";

/// For a report whose reader named no approvers.
pub(crate) const APPROVERS_UNCHECKED: &str = "that the approvers whom the report accepts were \
     entitled to approve";

/// For a report whose reader named no scope.
pub(crate) const SCOPE_UNSTATED: &str = "the report chose its scope, and nothing compared it \
     with the one that you meant";

/// For a report whose reader named no tenant.
pub(crate) const TENANT_UNSTATED: &str = "the report chose the tenant, and nothing compared it \
     with the one that you meant";

/// For a file that cannot meet a genesis pin.
pub const NO_GENESIS: &str = "this kind of file does not contain the ledger's first \
     entry, so the policy's genesis pin was not compared: another ledger under the same keys would \
     pass too";

/// For a checkpoint.
pub const CHECKPOINT_ONLY: &str = "a checkpoint shows no entry, and not that the ledger \
     still extends it: pass it to `--since` when you verify a ledger, an export or evidence";

/// For a witnessed head.
pub const HEAD_ONLY: &str = "a head shows no entry: pass it to `candor audit ledger \
     --heads`";

/// For daily anchors.
pub const ANCHORS_ONLY: &str = "the anchors were not compared with the ledger or with \
     each other, and later ones may be missing: `candor audit ledger --anchors` checks that";

/// For a feed.
pub const FEED_ONLY: &str = "the ledger's rules were not replayed, and the ledger may \
     have later entries";

/// Ends the list of those who recomputed an index, here and in `candor-verify`.
pub(crate) const OWN_REPLAY: &str = "your own replay of the ledger";

/// Starts the warning for a page that the current rules judge differently.
pub(crate) const OLDER_RULES: &str = "the page was judged by older rules";

/// Starts the warning for an older page that denies an override which a decision states.
pub(crate) const OVERRIDE_OMITTED: &str = "the page's older layout omits a recorded human override";

/// For evidence that starts with its subject's first entry. Cutting off its end leaves no trace.
pub(crate) const LATER_ENTRIES: &str = "later entries about it, which could change the result and \
     be older than this file";

/// For a receipt, or other evidence of a part of a case.
pub(crate) const OTHER_ENTRIES: &str = "other entries about it, which could change the result";

/// For a complete answer under the name of a person, a model or a trace.
pub(crate) const UNNAMED_ENTRIES: &str =
    "entries of these cases without this name, such as reviews";

/// For a report that withholds contents, and states their texts.
pub(crate) const UNPROVED_TEXTS: &str =
    "the texts marked \"Not verified\", whose stored form is not in the file";

/// For a timeline page.
pub(crate) const TIMELINE_REMARKS: &str =
    "the sections marked \"Not verified\" are the sender's word";

/// For a list that nobody but the operator has computed.
pub(crate) const OPERATORS_LIST: &str =
    "that nothing is missing, which is the operator's word: your policy names no checker";

/// For a report on a person that has no proof from the index.
pub(crate) const SENDERS_LIST: &str =
    "that nothing is missing, which is the sender's word: the report has no proof of it";

/// Leads the verdict on a page that has stated parts, and no receipt.
pub(crate) const NO_RECEIPT: &str = "this file has no receipt, so anybody could have changed what its \
     issuer stated: names, remarks, and all else that is not proved from the ledger's entries";

/// For a report with a receipt.
pub(crate) const STATEMENTS_TRUE: &str = "that the parts marked \"Stated by the issuer\" are true: \
     the receipt shows only that they are unchanged";
