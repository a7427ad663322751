use serde::{Deserialize, Serialize};

use super::encoding::{COMMAND, QUERY, decode_result, encode_op};
use super::*;
use crate::{ClientId, OpNumber, StateMachine, UnixTime};

const CONTEXT: Context = Context::new(OpNumber(2), ClientId(1), UnixTime(1));

/// The first release of a counter.
#[derive(Default, Serialize, Deserialize)]
struct Old(u8);

#[derive(Serialize, Deserialize)]
enum OldCommand {
    Add(u8),
}

impl Application for Old {
    const NAME: &str = "counter";
    type Command = OldCommand;
    type Output = u32;
    type Query = ();
    type Answer = u32;

    fn apply(&mut self, _: &Context, OldCommand::Add(step): OldCommand) -> u32 {
        self.0 = self.0.wrapping_add(step);
        self.0.into()
    }

    fn query(&self, (): ()) -> u32 {
        self.0.into()
    }
}

/// The next release: another name for the type, a wider state, and a new command.
#[derive(Default, Serialize, Deserialize)]
struct New(u32);

#[derive(Serialize, Deserialize)]
enum NewCommand {
    Add(u8),
    Double,
}

impl Application for New {
    const NAME: &str = "counter";
    const LEVEL: u32 = 1;
    const STATE_VERSION: u32 = 1;
    type Command = NewCommand;
    type Output = u32;
    type Query = ();
    type Answer = u32;

    fn apply(&mut self, _: &Context, command: NewCommand) -> u32 {
        self.0 += match command {
            NewCommand::Add(step) => step.into(),
            NewCommand::Double => self.0,
        };
        self.0
    }

    fn query(&self, (): ()) -> u32 {
        self.0
    }

    fn level_of(command: &NewCommand) -> u32 {
        matches!(command, NewCommand::Double).into()
    }

    fn migrate(_: u32, state: &[u8]) -> Result<New, RestoreError> {
        decode_state(state).map(|Old(count)| New(count.into()))
    }
}

#[test]
fn the_stored_bytes_stay_the_same() {
    let mut machine = Typed::new(Old(0));
    let op = encode_op::<Old>(COMMAND, &OldCommand::Add(200)).unwrap();
    assert_eq!(op, [0xc0, 0x23, 0xde, 0xac, 0x9c, 0, 200]);
    assert_eq!(machine.apply(&CONTEXT, &op), [0xd0, 200, 1]);
    assert_eq!(machine.snapshot(), [0, 200]);
}

#[test]
fn both_releases_reject_a_new_command_alike_until_the_level_rises() {
    let (mut old, mut new) = (Typed::new(Old(3)), Typed::new(New(3)));
    let op = encode_op::<New>(COMMAND, &NewCommand::Double).unwrap();
    let rejection = old.apply(&CONTEXT, &op);
    assert_eq!(new.apply(&CONTEXT, &op), rejection);
    assert_eq!(
        decode_result::<New, u32>(&rejection),
        Err(Error::Unsupported)
    );
    let result = new.apply(&CONTEXT.at_level(new.level()), &op);
    assert_eq!(decode_result::<New, u32>(&result), Ok(6));
}

#[test]
fn a_state_of_another_version_is_migrated_or_refused() {
    let (mut old, mut new) = (Typed::new(Old(200)), Typed::new(New(0)));
    new.restore(old.snapshot()).unwrap();
    assert_eq!(new.query(()), 200);
    let error = old.restore(new.snapshot()).unwrap_err();
    assert!(error.0.contains("version 1"), "{error}");
    for damaged in [vec![], vec![0], vec![0, 1, 2]] {
        assert!(old.restore(damaged).is_err());
    }
    assert_eq!(old.query(()), 200);
}

#[test]
fn bytes_that_do_not_decode_change_nothing() {
    let mut machine = Typed::new(Old(7));
    let op = encode_op::<Old>(COMMAND, &OldCommand::Add(1)).unwrap();
    let query = encode_op::<Old>(QUERY, &()).unwrap();
    let cut = (0..op.len()).map(|length| op[..length].to_vec());
    let extended = [&op, &query].map(|op| [op, &[0][..]].concat());
    for bytes in cut.chain(extended) {
        let result = machine.apply(&CONTEXT, &bytes);
        assert_eq!(decode_result::<Old, u32>(&result), Err(Error::Unsupported));
    }
    assert_eq!(machine.read(&op), None);
    assert_eq!(machine.read(&query), Some(machine.apply(&CONTEXT, &query)));
    assert_eq!(machine.query(()), 7);
}
