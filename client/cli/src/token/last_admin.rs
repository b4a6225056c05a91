//! Keeps an operator from ending the last administrator's token by accident.

use std::io::{self, IsTerminal as _};

use candor_client::Caller;
use candor_client::access::messages::{Token, TokenStatus};
use clap::Args;

use crate::common::output;

#[derive(Args)]
pub(crate) struct Confirmation {
    /// Do not ask before ending the last token with the right `admin`.
    #[arg(long)]
    yes: bool,
}

impl Confirmation {
    /// Warns if the tokens that end include every administrator's. At a terminal, it also asks.
    pub(crate) fn require(
        &self,
        tokens: &[Token],
        ends: impl Fn(&Token) -> bool,
    ) -> anyhow::Result<()> {
        let is_admin = |token: &&Token| {
            token.status() == TokenStatus::Active && Caller::of(token).may("admin")
        };
        let admins: Vec<_> = tokens.iter().filter(is_admin).collect();
        if admins.is_empty() || !admins.into_iter().all(ends) {
            return Ok(());
        }

        eprintln!(
            "warning: this ends the last token with the right `admin`: nobody can then manage \
             tokens or tenants, until every node's token file has a new one"
        );
        if self.yes || !io::stdin().is_terminal() || !io::stderr().is_terminal() {
            return Ok(());
        }

        output::confirm("Go on?")
    }
}
