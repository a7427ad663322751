//! What aborts a transaction: the conditions of EXEC, and swaps of its watched keys.

use electrode_store::{Kv, level};

use super::lab::Lab;

const ABORTED: &str = "*-1 ";
const DISCARDED: &str = "-EXECABORT Transaction discarded because of: ";

#[test]
fn a_transaction_runs_only_if_all_conditions_hold() {
    let bodies = ["incr n", "eval \"return redis.call('incr','n')\" 0"];
    for body in &bodies[..1 + usize::from(cfg!(feature = "lua"))] {
        let mut lab = Lab::new("");
        let client = lab.connect();
        lab.say(&client, b"set s a\nrpush l a\nset gone a px 5\n");
        lab.wait(10);
        for (conditions, reply) in [
            ("ifeq s a", "*1 :1 "),
            ("ifeq s b", ABORTED),
            ("ifeq none a", ABORTED),
            ("ifne s a", ABORTED),
            ("IFNE s b ifne none a nx gone xx l", "*1 :2 "),
            ("xx s nx l", ABORTED),
            ("xx gone", ABORTED),
            ("ifne l a", &format!("{DISCARDED}WRONGTYPE")),
            ("nx s ifeq s", &format!("{DISCARDED}invalid check")),
            ("other s", &format!("{DISCARDED}invalid check")),
            ("ifeq n 2", "*1 :3 "),
        ] {
            let input = format!("multi\n{body}\nexec {conditions}\n");
            let replies = lab.say(&client, input.as_bytes());
            assert!(
                replies.starts_with(&format!("+OK +QUEUED {reply}")),
                "{conditions}: {replies}"
            );
        }
    }
}

#[test]
fn pipelined_conditions_see_the_transactions_before_them() {
    let mut lab = Lab::new("");
    let client = lab.connect();
    let input = "multi\nincr n\nexec nx n\n".repeat(2) + "multi\nexec ifeq n 1\nmulti\nexec nx n\n";
    assert_eq!(
        lab.say(&client, input.as_bytes()),
        "+OK +QUEUED *1 :1 +OK +QUEUED *-1 +OK *0 +OK *-1 "
    );
    // The read before it stays out of the log.
    assert_eq!(
        lab.say(&client, b"exists n\nmulti\nexists n\nexec nx n\n"),
        ":1 +OK +QUEUED *-1 "
    );
}

#[test]
fn a_condition_needs_the_permission_to_read_its_key() {
    let mut lab = Lab::new("user default on nopass ~k* %W~w* +@all");
    let client = lab.connect();
    for key in ["other", "w"] {
        let input = format!("multi\nincr k\nexec nx {key}\nexists k\n");
        assert_eq!(
            lab.say(&client, input.as_bytes()),
            format!("+OK +QUEUED {DISCARDED}NOPERM No permissions to access a key :0 ")
        );
    }
}

#[test]
fn new_options_are_refused_beside_the_previous_release() {
    let mut lab = Lab::with("", Kv::default(), level::PREVIOUS);
    let client = lab.connect();
    lab.say(&client, b"set s a\n");
    for input in [
        "multi\nincr n\nexec nx s\n",
        "increx n\n",
        "move s 1 replace\n",
        "sismember t a xx\n",
        "zrange z 0 1 xx\n",
    ] {
        let mut replies = lab.say(&client, input.as_bytes());
        (0..60).for_each(|_| lab.wait(100));
        replies += &lab.say(&client, b"");
        assert!(replies.contains("release"), "{input}: {replies}");
    }
    assert_eq!(lab.say(&client, b"exists n\nexists s\n"), ":0 :1 ");
}

#[test]
fn a_swap_that_was_undone_aborts_a_transaction() {
    let mut lab = Lab::new("");
    let client = lab.connect();
    lab.say(&client, b"set here 1\nselect 1\nset there 1\nselect 0\n");
    for key in ["here", "there"] {
        for (between, reply) in [
            ("swapdb 0 1\nswapdb 1 0", ABORTED),
            ("swapdb 1 2\nswapdb 2 1", "*0 "),
        ] {
            let input = format!("watch {key}\n{between}\nmulti\nexec\n");
            let replies = lab.say(&client, input.as_bytes());
            assert_eq!(replies, format!("+OK +OK +OK +OK {reply}"), "{input}");
        }
    }
}
