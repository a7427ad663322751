//! What the server puts into the log, and what it keeps out of it.

use electrode_store::batch::{Header, Kind};
use electrode_store::{Kv, level};

use super::lab::Lab;

fn header(op: &[u8]) -> Header {
    Header::read(op).unwrap().0
}

#[test]
fn below_level_3_only_the_primary_executes_a_scan_that_goes_with_a_write() {
    for (level, kind) in [
        (level::BATCHES, Kind::Effects),
        (level::SETTINGS, Kind::Batch),
    ] {
        let mut lab = Lab::with("", Kv::default(), level);
        let client = lab.connect();
        lab.say(&client, b"sadd s a\r\nzadd z 1 a\r\n");
        for (lines, replies) in [
            ("sscan s 0\r\nset k 1", "*2 $1 0 *1 $1 a +OK "),
            (
                "multi\r\nzscan z 0\r\nset k 2\r\nexec",
                "*2 *2 $1 0 *2 $1 a $1 1 +OK ",
            ),
        ] {
            let said = lab.say(&client, format!("{lines}\r\n").as_bytes());
            assert!(said.ends_with(replies), "{said}");
            assert_eq!(header(&lab.executed).kind, kind, "{lines}");
        }
    }
}
