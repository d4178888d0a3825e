//! Comparisons in conditions, such as `">100"`. Numbers are compared exactly, however many digits
//! they have.

use crate::json::Json;
use std::cmp::Ordering;

/// A text that starts with one of these must be a comparison. So a mistyped one is never taken for
/// a plain text.
const MARKS: [char; 4] = ['<', '>', '=', '!'];
/// Each operator with the results for which it holds. One that starts with another comes first.
const OPERATORS: [(&str, &[Ordering]); 6] = [
    ("<=", &[Ordering::Less, Ordering::Equal]),
    (">=", &[Ordering::Greater, Ordering::Equal]),
    ("==", &[Ordering::Equal]),
    ("!=", &[Ordering::Less, Ordering::Greater]),
    ("<", &[Ordering::Less]),
    (">", &[Ordering::Greater]),
];

pub(super) struct Comparison<'a> {
    holds_for: &'static [Ordering],
    operand: Operand<'a>,
}

enum Operand<'a> {
    Number(Decimal),
    /// Only `==` and `!=` compare texts.
    Text(&'a str),
}

impl<'a> Comparison<'a> {
    pub(super) fn is_meant(text: &str) -> bool {
        text.trim_start().starts_with(MARKS)
    }

    /// `None` if the text is no valid comparison.
    pub(super) fn parse(text: &'a str) -> Option<Comparison<'a>> {
        let text = text.trim();
        let (operator, holds_for) =
            OPERATORS.into_iter().find(|(operator, _)| text.starts_with(operator))?;
        let operand = text[operator.len()..].trim_start();

        let operand = match Decimal::parse(operand) {
            Some(number) => Operand::Number(number),
            None if matches!(operator, "==" | "!=") => Operand::Text(operand),
            None => return None,
        };
        Some(Comparison { holds_for, operand })
    }

    /// `None` if the value is of another type. A text with a number counts as that number: many
    /// amounts are texts.
    pub(super) fn holds(&self, value: &Json) -> Option<bool> {
        let order = match (&self.operand, value) {
            (Operand::Number(operand), Json::Number(digits)) => {
                Decimal::parse(digits)?.compare(operand)
            }
            (Operand::Number(operand), Json::String(digits)) => {
                Decimal::parse(digits)?.compare(operand)
            }
            (Operand::Text(operand), Json::String(text)) => text.as_str().cmp(operand),
            _ => return None,
        };
        Some(self.holds_for.contains(&order))
    }
}

/// The number `sign` × 0.`digits` × 10^`exponent`. The digits neither start nor end with a zero.
struct Decimal {
    /// -1, 0 or 1.
    sign: i8,
    exponent: i64,
    digits: String,
}

impl Decimal {
    fn parse(text: &str) -> Option<Decimal> {
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, decimals) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
        let is_digits =
            |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        let exponent: i32 =
            exponent.parse().ok().filter(|_| is_digits(whole) && is_digits(decimals))?;

        let all = format!("{whole}{decimals}");
        let significant = all.trim_start_matches('0');
        let exponent = i64::from(exponent) + significant.len() as i64 - decimals.len() as i64;
        let digits = significant.trim_end_matches('0').to_owned();
        Some(Decimal { sign: if digits.is_empty() { 0 } else { sign }, exponent, digits })
    }

    fn compare(&self, other: &Decimal) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        self.sign.cmp(&other.sign).then(match self.sign {
            0 => Ordering::Equal,
            1 => magnitude,
            _ => magnitude.reverse(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Comparison, Json};

    #[test]
    fn numbers_are_compared_by_their_exact_values() {
        let check = |value: &str, comparison: &str, expect: Option<bool>| {
            let value: Json = serde_json::from_str(value).unwrap();
            assert_eq!(
                Comparison::parse(comparison).unwrap().holds(&value),
                expect,
                "{value} {comparison}"
            );
        };

        let ascending = [
            "-1e3",
            "-99.5",
            "-0.001",
            "0",
            "0.05",
            "0.5",
            "99",
            "100",
            "100.000000000000000000001",
            "2e400",
        ];
        for (left_at, left) in ascending.iter().enumerate() {
            for (right_at, right) in ascending.iter().enumerate() {
                check(left, &format!("<{right}"), Some(left_at < right_at));
                check(left, &format!(">= {right}"), Some(left_at >= right_at));
                check(left, &format!("!={right}"), Some(left_at != right_at));
            }
        }

        check("1.0e2", "==100", Some(true));
        check("-0.0", "<=0", Some(true));
        check(r#""500.00""#, ">100", Some(true));
        check(r#""<b>""#, "==<b>", Some(true));
        check(r#""many""#, ">100", None);
        check("[500]", ">100", None);
        check("5", "!=five", None);
    }

    #[test]
    fn a_mistyped_comparison_is_no_text() {
        for text in [">", ">abc", "=100", "=>100", "<>1", "!5", " > 1,000", ">10 <20", ">1."] {
            assert!(Comparison::is_meant(text) && Comparison::parse(text).is_none(), "{text}");
        }
    }
}
