//! The commands by which an operator looks at a replica.

use electrode_redis_machine::table;

use super::lab::Lab;

const USERS: &str = "user default on nopass ~* &* +@all\nuser web on >secret ~web:* &news +get +publish +multi +discard";

#[test]
fn help_names_every_subcommand_also_in_a_transaction() {
    let mut lab = Lab::new("");
    let client = lab.connect();
    let parents = table::all().filter(|it| !it.subcommands.is_empty());
    for command in parents.filter(|it| !["cluster", "sentinel"].contains(&it.name)) {
        let help = lab.say(&client, format!("{} HELP\r\n", command.name).as_bytes());
        for sub in command.subcommands {
            assert!(
                help.contains(&format!("+{} ", sub.name.to_uppercase())),
                "{help}"
            );
        }
        let queued = format!("multi\r\n{} help\r\nexec\r\n", command.name);
        assert_eq!(
            lab.say(&client, queued.as_bytes()),
            format!("+OK +QUEUED *1 {help}")
        );
    }
    assert_eq!(lab.ops, 0);
}

#[test]
fn the_acl_log_counts_refusals_and_keeps_no_password() {
    let mut lab = Lab::new(USERS);
    let (admin, web) = (lab.connect(), lab.connect());
    lab.say(&web, b"auth web guess\r\nauth web secret\r\nget other\r\npublish sports x\r\nget other\r\nmulti\r\nconfig get *\r\ndiscard\r\n");
    let log = lab.say(&admin, b"acl log\r\n");
    let words: Vec<_> = log
        .split(' ')
        .filter(|word| !word.starts_with('$'))
        .collect();
    let entries = words.windows(10).filter(|words| words[0] == "count");
    let entries: Vec<_> = entries
        .map(|it| [it[1], it[3], it[5], it[7], it[9]].join(" "))
        .collect();
    let expected = [
        ":1 command multi config|get web",
        ":2 key toplevel other web",
        ":1 channel toplevel sports web",
        ":1 auth toplevel auth web",
    ];
    assert_eq!(entries, expected);
    assert!(!log.contains("guess"), "{log}");
    assert!(lab.say(&web, b"acl log\r\n").starts_with("-NOPERM"));

    for number in 0..200 {
        lab.say(
            &web,
            format!("auth {number}{} x\r\n", "n".repeat(9000)).as_bytes(),
        );
    }
    let log = lab.say(&admin, b"acl log 1000\r\n");
    assert!(log.starts_with("*128 ") && log.len() < 128 << 10);
    assert_eq!(lab.say(&admin, b"acl log reset\r\nacl log\r\n"), "+OK *0 ");
}

#[test]
fn passwords_have_the_asked_bits_and_differ() {
    let mut lab = Lab::new("");
    let client = lab.connect();
    for (bits, start) in [
        ("", "$64 "),
        ("5", "$2 "),
        ("4096", "$1024 "),
        ("0", "-ERR"),
        ("4097", "-ERR"),
    ] {
        let reply = lab.say(&client, format!("acl genpass {bits}\r\n").as_bytes());
        assert!(reply.starts_with(start), "{bits}: {reply}");
    }
    assert_ne!(
        lab.say(&client, b"acl genpass\r\n"),
        lab.say(&client, b"acl genpass\r\n")
    );
}

#[test]
fn memory_stats_and_the_command_log_agree_with_their_older_commands() {
    let mut lab = Lab::new("");
    let client = lab.connect();
    lab.say(&client, b"config set slowlog-log-slower-than 0\r\nmset a 1 b 2\r\nconfig set commandlog-execution-slower-than -1\r\n");
    assert!(
        lab.say(&client, b"memory stats\r\n")
            .contains("keys.count :2 ")
    );
    let slow = lab.say(&client, b"slowlog get 5\r\n");
    assert!(slow.contains("mset"), "{slow}");
    assert_eq!(lab.say(&client, b"commandlog get 5 slow\r\n"), slow);
    assert!(
        lab.say(&client, b"commandlog len large-reply\r\n")
            .starts_with("-ERR")
    );
    assert_eq!(
        lab.say(&client, b"commandlog reset SLOW\r\nslowlog len\r\n"),
        "+OK :0 "
    );
}
