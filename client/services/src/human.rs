//! Formats numbers and durations for people.

use std::fmt;
use std::time::Duration;

/// Displays a duration as `850 us`, `12.3 ms`, `4.5 s` or `9 min 32 s`.
pub struct HumanDuration(pub Duration);

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_secs();
        let micros = self.0.subsec_micros();
        match seconds {
            0 if micros < 1_000 => write!(f, "{micros} us"),
            0 if micros < 100_000 => write!(f, "{}.{} ms", micros / 1_000, micros / 100 % 10),
            0 => write!(f, "{} ms", micros / 1_000),
            1..120 => write!(f, "{seconds}.{} s", micros / 100_000),
            _ => write!(f, "{} min {} s", seconds / 60, seconds % 60),
        }
    }
}

/// Displays a number with thousands separators.
pub struct Count(pub u64);

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.0.to_string();
        for (index, digit) in digits.chars().enumerate() {
            if index > 0 && (digits.len() - index).is_multiple_of(3) {
                f.write_str(",")?;
            }
            write!(f, "{digit}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_durations_are_human_readable() {
        for (number, text) in [
            (0, "0"),
            (999, "999"),
            (1_000, "1,000"),
            (1_234_567, "1,234,567"),
        ] {
            assert_eq!(Count(number).to_string(), text);
        }

        for (us, text) in [
            (850, "850 us"),
            (12_340, "12.3 ms"),
            (456_000, "456 ms"),
            (4_560_000, "4.5 s"),
            (572_000_000, "9 min 32 s"),
        ] {
            assert_eq!(HumanDuration(Duration::from_micros(us)).to_string(), text);
        }
    }
}
