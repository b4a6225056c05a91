#![allow(clippy::unwrap_used, reason = "test")]

use super::{is_readable, refusal};

/// Checks each line `first | second` in both directions.
fn assert_all(expected: Option<&str>, pairs: &str) {
    let is_wrong = |line: &&str| {
        let (first, second) = line.trim().split_once(" | ").unwrap();
        refusal(first, second) != expected || refusal(second, first) != expected
    };
    let wrong: Vec<_> = pairs.lines().filter(is_wrong).collect();
    assert!(wrong.is_empty(), "expected {expected:?}: {wrong:#?}");
}

#[test]
fn no_readable_symbol_can_be_added_or_replaced() {
    let symbols = ('!'..'\u{2300}').filter(|char| !char.is_alphanumeric() && !char.is_whitespace());
    for symbol in symbols.filter(|char| is_readable(&format!("x{char}"))) {
        for place in ["Is x _ y true?", "Is x_y true?", "Is 3_4 big?"] {
            let prompt = place.replace('_', &symbol.to_string());
            let other = place.replace('_', if symbol == '=' { "<" } else { "=" });
            assert!(refusal(&prompt, &other).is_some(), "{prompt}");
            let is_comma = prompt.contains(" , ");
            let without = place.replace('_', " ");
            assert!(is_comma || refusal(&prompt, &without).is_some(), "{prompt}");
        }
    }
    assert!(is_readable("Où est ma carte – 5 €?"));
    assert!(!is_readable("ปิดบัญชี") && !is_readable("Is 👍 fine?") && !is_readable("?"));
}

#[test]
fn numbers_symbols_and_their_operands_must_be_equal() {
    assert_all(
        Some("numbers_differ"),
        "Ship 3.5 kg by air | Ship 35 kg by air
        What is 8-2? | What is 8/2?
        Is x ≤ 5? | Is x ≥ 5?
        Is x = y here? | Is x != y here?
        Is a < b? | Is b < a?
        What is a-b? | What is a/b?
        What is 5!? | What is 5?
        Is .5 enough? | Is 5 enough?
        Is –5 cold? | Is 5 cold?
        Is minus five cold? | Is five cold?
        What is (2+3)*4? | What is 2+3*4?
        Is 6' tall? | Is 6\" tall?
        Differentiate f' twice | Differentiate f twice
        Convert ₹50 | Convert ₽50
        Explain ++count | Explain count++
        Is !ready true? | Is ready true?
        What does branch -d do? | What does branch -D do?
        Is 5 Mb a lot? | Is 5 MB a lot?
        Open at 5 am? | Open at 5 pm?",
    );
}

#[test]
fn negations_names_swaps_and_replaced_words_are_refused() {
    let negations = "Why can I log in? | Why can’t I log in?\nIt does work | It doesnt work";
    assert_all(Some("negation_differs"), negations);
    assert_all(
        Some("names_differ"),
        "Does it work in Chile? | Does it work abroad too?
        Is vitamin A safe? | Is vitamin safe?
        is plan a cheaper | is plan b cheaper",
    );

    let swaps = "trains from york to leeds | trains from leeds to york
        Is price > cost? | Is cost > price?";
    assert_all(Some("order_differs"), swaps);
    assert_all(
        Some("one_word_differs"),
        "How do I lock my card? | Hello, how can I unlock my card?
        Hello in French? | Goodbye in French?
        Translate thanks | Translate sorry",
    );
}

#[test]
fn function_words_that_change_the_meaning_are_refused() {
    assert_all(
        Some("grammar_differs"),
        "Can I send money to Spain? | Can I send money from Spain?
        Can I send money to Spain? | I want to wire some cash from Spain
        trains from york to leeds | trains to york from leeds
        Raise the limit to 500 | Raise the limit by 500
        Who wrote Anna? | Who wrote to Anna?
        How do I log in? | How do I log out?
        Turn the alarm on | Turn off the alarm
        Is my card blocked? | Was my card blocked?
        Did the parcel arrive? | Will the parcel arrive today?
        Who owns the firm? | Who owned the firm?
        Is the phone charged? | Is the phone charging?
        Was I charged? | Did I charge?
        I'll pay the fee | I pay the fee
        Can I pay the fee? | Should I pay the fee?
        Do I pay the fee? | Do I have to pay the fee?
        How do I get a card? | How do I cancel a card?
        Do I have a visa? | Do I need a visa?
        Are some cards free? | Are any cards free?
        Delete all files | Delete the files
        Only I paid the fee | I paid only the fee
        I can pay but not sign | I can not pay but sign
        What is my name? | What is your name?
        Can I call you? | Can you call me?
        Is it from me to you? | Is it from you to me?
        Move it from my account to their account | Move it from their account to my account
        does it work in the us | does it work in the uk
        Bring a passport and a licence | Bring a passport or a licence
        Refund it if it breaks | Refund it so it breaks
        How do I pay? | What do I pay?
        Do I pay? | How do I pay?
        Is my card blocked? | My card is blocked",
    );
}

#[test]
fn paraphrases_pass() {
    assert_all(
        None,
        "How do I change my PIN? | Hello. Can you tell me about changing the pin?
        Is x ≤ 5? | Please: Is x≤5?
        Can I send money to Spain? | Please, Could I send money to Spain
        Can I send money to Spain? | Is it possible to send money to Spain?
        How do I import contacts? | How can I import my contacts? Thanks!
        Where is my card? | Hi, where is my card? Thank you.
        How do I top-up? | how to top up
        What's the capital of France? | Capital of France?
        Which cards do you accept? | What cards do you accept?
        Flights from Berlin to Madrid | Flights to Madrid from Berlin
        Turn on the alarm | Turn the alarm on
        Why did my transfer fail? | Why has my transfer failed?
        I can't log in | I am unable to log in
        I'd like to cancel my order | I want to cancel my order!
        Are there any fees? | Are there fees?
        What is 17+5? | How much is 17 + 5?
        What does \"pending\" mean? | What does pending mean?
        Why is there a $1 fee? | Why is there the $1 fee?
        Where is my card? | My card has still to arrive, when will the postman bring it?",
    );
}
