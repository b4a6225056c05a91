//! Refuses statements that are complex enough to overflow the stack.
//!
//! The planner recurses once for each operator, and a stack overflow aborts the process. A limit on
//! tokens bounds that depth before anything is parsed.

use anyhow::ensure;
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};

/// The stack of each thread that may plan a query. Only the pages that are used take memory.
pub(crate) const STACK_BYTES: usize = 256 << 20;

const TOKENS_MAX: usize = 1_500;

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
    Ok(())
}
