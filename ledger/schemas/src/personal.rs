//! The fields that clients conceal, and that nodes therefore check.

/// Words that name the person a decision is about, alone or before a word like `id`.
pub const PEOPLE: [&str; 13] = [
    "applicant",
    "borrower",
    "candidate",
    "cardholder",
    "claimant",
    "customer",
    "defendant",
    "employee",
    "member",
    "patient",
    "person",
    "student",
    "user",
];

/// Hashes of erasable data, with which a guess of that data could be confirmed.
pub const CONTENT_DIGESTS: [&str; 6] = [
    "args_hash",
    "input_hash",
    "output_hash",
    "prompt_hash",
    "result_hash",
    "system_prompt_hash",
];

/// Returns whether a field's name is one of those that the SDK turns into `person`, such as
/// `customer_id` or `affectedUserId`. Case and punctuation are ignored.
pub fn is_person_alias(name: &str) -> bool {
    let letters = || {
        let letters = name.chars().filter(|char| char.is_alphanumeric());
        letters.flat_map(char::to_lowercase)
    };
    let is_id_of = |word: &str| letters().eq(word.chars().chain("id".chars()));
    (name != "person" && letters().eq("person".chars()))
        || is_id_of("affecteduser")
        || PEOPLE.into_iter().any(is_id_of)
}
