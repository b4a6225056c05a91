//! Refuses statements that are complex enough to overflow the stack, or to fill the memory while
//! they are planned.
//!
//! The planner recurses once for each operator, and a stack overflow aborts the process. A limit on
//! tokens bounds that depth before anything is parsed.

use std::collections::HashMap;

use anyhow::ensure;
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

/// The stack of each thread that may plan a query. Only the pages that are used take memory.
pub(crate) const STACK_BYTES: usize = 256 << 20;

const TOKENS_MAX: usize = 1_500;

/// The planner copies a `WITH` query to each place that names it, so 30 short ones can make a plan
/// of a billion nodes. This limits the `SELECT` and `VALUES` clauses after that.
const SELECTS_MAX: usize = 1_000;

pub(super) fn check_complexity(sql: &str) -> anyhow::Result<()> {
    let mut tokens = Tokenizer::new(&GenericDialect {}, sql).tokenize()?;
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));

    let mut count = 0_usize;
    let mut follows_literal = false;
    for token in &tokens {
        // A list of literals is flat, however long it is.
        let is_literal = matches!(token, Token::Number(..) | Token::SingleQuotedString(_));
        let is_list_separator = follows_literal && *token == Token::Comma;
        if !is_literal && !is_list_separator {
            count += 1;
        }
        follows_literal = is_literal;
    }

    ensure!(
        count <= TOKENS_MAX,
        "the query has {count} keywords, names and operators, more than the limit of \
         {TOKENS_MAX}: write `x IN (1, 2, ...)` instead of a chain of `OR`"
    );
    ensure!(
        expanded_selects(&tokens) <= SELECTS_MAX,
        "the query has more than {SELECTS_MAX} subqueries once each `WITH` name is replaced by its \
         definition: refer to them less often"
    );
    Ok(())
}

/// The state of [`expanded_selects`] at a parenthesis that is still open.
#[derive(Default)]
struct OpenParenthesis {
    count_before: usize,
    name_before: String,
    /// Whether it follows `AS`, and so defines that name.
    is_definition: bool,
}

/// Returns an upper bound of the number of `SELECT` and `VALUES` clauses in a statement's plan.
fn expanded_selects(tokens: &[Token]) -> usize {
    let mut definitions: HashMap<String, usize> = HashMap::new();
    let mut open = Vec::new();
    let mut count = 0_usize;
    let mut name = String::new();
    let mut follows_as = false;

    for (index, token) in tokens.iter().enumerate() {
        let word = match token {
            Token::Word(word) => match word.keyword {
                Keyword::AS => {
                    follows_as = true;
                    continue;
                }
                Keyword::NOT | Keyword::MATERIALIZED if follows_as => continue,
                Keyword::SELECT | Keyword::VALUES => {
                    count = count.saturating_add(1);
                    &word.value
                }
                _ => &word.value,
            },
            Token::SingleQuotedString(text) => text,
            Token::LParen => {
                open.push(OpenParenthesis {
                    count_before: std::mem::take(&mut count),
                    name_before: name.clone(),
                    is_definition: std::mem::take(&mut follows_as),
                });
                continue;
            }
            Token::RParen => {
                let inner = count;
                let parenthesis = open.pop().unwrap_or_default();
                count = parenthesis.count_before.saturating_add(inner);
                name = parenthesis.name_before;
                if parenthesis.is_definition {
                    let selects = definitions.entry(name.clone()).or_default();
                    *selects = inner.max(1).max(*selects);
                }
                continue;
            }
            _ => continue,
        };

        name = word.to_lowercase();
        follows_as = false;

        // In `name.column`, the name is not a table that is read.
        if tokens.get(index + 1) != Some(&Token::Period) {
            count = count.saturating_add(definitions.get(&name).copied().unwrap_or(0));
        }
    }
    count
}
