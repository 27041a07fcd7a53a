//! Your own state machine, here a theatre's seats, gets the console, scenarios and time travel.
//!
//! ```sh
//! cargo run --example own_console
//! cargo run --example own_console -- examples/own_console/last_seat.jangada --open
//! ```

use std::collections::BTreeMap;
use std::process::ExitCode;

use jangada_machine::Machine;
use serde::{Deserialize, Serialize};

/// The guests by their seats.
#[derive(Default, Serialize, Deserialize)]
struct Seats(BTreeMap<u32, String>);

#[derive(Serialize, Deserialize)]
enum Command {
    Book { seat: u32, guest: String },
    Cancel(u32),
}

#[derive(Serialize, Deserialize)]
enum Refusal {
    TakenBy(String),
    NotBooked,
}

impl Machine for Seats {
    const NAME: &str = "seats";
    type Command = Command;
    type Reply = Result<(), Refusal>;
    type Query = u32;
    type Answer = Option<String>;

    fn apply(&mut self, command: Command) -> Self::Reply {
        match command {
            Command::Book { seat, guest } => {
                if let Some(other) = self.0.get(&seat) {
                    return Err(Refusal::TakenBy(other.clone()));
                }
                self.0.insert(seat, guest);
                Ok(())
            }
            Command::Cancel(seat) => self.0.remove(&seat).map(drop).ok_or(Refusal::NotBooked),
        }
    }

    fn query(&self, seat: u32) -> Option<String> {
        self.0.get(&seat).cloned()
    }
}

fn main() -> ExitCode {
    jangada::console::prompt::<Seats>()
}
