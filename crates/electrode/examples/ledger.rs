//! A replicated ledger on the typed layer. Start replicas 0, 1 and 2 with `cargo run --release -p
//! electrode --example ledger -- config.txt INDEX`.

use std::collections::BTreeMap;

use electrode::typed::Application;
use electrode::{Context, Replica};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub(crate) balances: BTreeMap<String, u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Deposit {
        to: String,
        amount: u64,
    },
    Transfer {
        from: String,
        to: String,
        amount: u64,
    },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Rejected {
    InsufficientFunds,
    Overflow,
}

impl Application for Ledger {
    const NAME: &str = "ledger";
    type Command = Command;
    type Output = Result<(), Rejected>;
    type Query = String;
    type Answer = u64;

    fn apply(&mut self, _context: &Context, command: Command) -> Self::Output {
        let (Command::Deposit { to, amount } | Command::Transfer { to, amount, .. }) = &command;
        self.query(to.clone())
            .checked_add(*amount)
            .ok_or(Rejected::Overflow)?;
        if let Command::Transfer { from, .. } = &command {
            let rest = self.query(from.clone()).checked_sub(*amount);
            self.balances
                .insert(from.clone(), rest.ok_or(Rejected::InsufficientFunds)?);
        }
        *self.balances.entry(to.clone()).or_default() += amount;
        Ok(())
    }

    fn query(&self, account: String) -> u64 {
        self.balances.get(&account).copied().unwrap_or(0)
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(config), Some(index)) = (arguments.next(), arguments.next()) else {
        return Err("usage: ledger CONFIG INDEX".into());
    };
    let replica = Replica::typed(Ledger::default())
        .config(config)
        .index(index.parse()?);
    Ok(replica
        .on_role_change(|change| println!("{change:?}"))
        .run()?)
}
