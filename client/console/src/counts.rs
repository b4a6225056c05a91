//! Writes counts for people, on pages and in messages.

/// Separates the thousands of a decimal number.
pub(crate) fn format_thousands(number: &str) -> String {
    let (sign, number) = number
        .strip_prefix('-')
        .map_or(("", number), |rest| ("-", rest));
    let length = number.bytes().take_while(u8::is_ascii_digit).count();

    let mut text = sign.to_owned();
    for (index, char) in number.chars().enumerate() {
        if index > 0 && index < length && (length - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(char);
    }
    text
}

/// Formats a number of things, such as `1 case` or `7,214 cases`.
pub(crate) fn pluralize(number: impl TryInto<u64>, noun: &str) -> String {
    match number.try_into().unwrap_or(u64::MAX) {
        1 => format!("1 {noun}"),
        number => format!("{} {noun}s", format_thousands(&number.to_string())),
    }
}
