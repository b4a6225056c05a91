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
    let mut count = 0_usize;
    let mut follows_literal = false;
    let mut tokens = Tokenizer::new(&GenericDialect {}, sql).tokenize()?;
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    for token in &tokens {
        // A list of literals is flat, however long it is.
        let is_literal = matches!(token, Token::Number(..) | Token::SingleQuotedString(_));
        match token {
            Token::Comma if follows_literal => {}
            _ => count += usize::from(!is_literal),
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

/// Returns an upper bound of the number of `SELECT` and `VALUES` clauses in a statement's plan.
fn expanded_selects(tokens: &[Token]) -> usize {
    let mut definitions: HashMap<String, usize> = HashMap::new();
    // For each open parenthesis: the count before it, the name before it, and whether it defines
    // that name.
    let mut open = Vec::new();
    let mut count = 0_usize;
    let mut name = String::new();
    let mut follows_as = false;
    for (at, token) in tokens.iter().enumerate() {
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
                open.push((
                    std::mem::take(&mut count),
                    name.clone(),
                    std::mem::take(&mut follows_as),
                ));
                continue;
            }
            Token::RParen => {
                let inner = count;
                let is_definition = open.last().is_some_and(|last| last.2);
                (count, name, _) = open.pop().unwrap_or_default();
                count = count.saturating_add(inner);
                if is_definition {
                    let known = definitions.entry(name.clone()).or_default();
                    *known = inner.max(1).max(*known);
                }
                continue;
            }
            _ => continue,
        };
        (name, follows_as) = (word.to_lowercase(), false);

        // In `name.column`, the name is not a table that is read.
        if tokens.get(at + 1) != Some(&Token::Period) {
            count = count.saturating_add(definitions.get(&name).copied().unwrap_or(0));
        }
    }
    count
}
