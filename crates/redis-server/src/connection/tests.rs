//! Transcripts: bytes of a client, and the bytes that come back. The store is real, the network
//! isn't there.

use electrode_vr::StateMachine as _;

use super::*;
use crate::net::memory::Stream;
use crate::tests::lab::Lab;

/// Runs a transcript on a connection of its own: lines of input, and what comes back.
#[track_caller]
fn transcript(lines: &[(&str, &str)]) {
    let mut lab = Lab::new("");
    let connection = lab.connect();
    for (input, expected) in lines {
        let answer = lab.say(&connection, format!("{input}\r\n").as_bytes());
        assert_eq!(answer.trim_end(), *expected, "{input}");
    }
}

#[test]
fn commands_that_arrive_together_are_one_op_and_answered_in_order() {
    let mut lab = Lab::new("");
    let connection = lab.connect();
    let pipeline = b"set k v\r\nget k\r\nget\r\nPING\r\nget k\r\nnonsense a\r\ndel k\r\n";
    assert_eq!(
        lab.say(&connection, pipeline),
        "+OK $1 v -ERR wrong number of arguments for 'get' command +PONG $1 v \
         -ERR unknown command 'nonsense', with args beginning with: 'a'  :1 "
    );
    assert_eq!(lab.ops, 3);
    let long: Vec<u8> = b"set k v\r\n".repeat(3000);
    assert_eq!(lab.say(&connection, &long), "+OK ".repeat(3000));
    assert!(lab.ops <= 3 + 4);
}

#[test]
fn long_answers_come_in_several_ops() {
    let mut lab = Lab::new("");
    let connection = lab.connect();
    let value = "x".repeat(20_000);
    let set = format!("set k {value}\r\n");
    assert_eq!(lab.say(&connection, set.as_bytes()), "+OK ");
    let answer = lab.say(&connection, &b"get k\r\n".repeat(50));
    assert_eq!(answer, format!("$20000 {value} ").repeat(50));
}

#[test]
fn a_transaction_is_one_op() {
    transcript(&[
        ("multi", "+OK"),
        ("set a 1", "+QUEUED"),
        ("ping", "+QUEUED"),
        ("get a", "+QUEUED"),
        ("exec", "*3 +OK +PONG $1 1"),
        ("exec", "-ERR EXEC without MULTI"),
        ("multi", "+OK"),
        ("exec", "*0"),
        ("multi", "+OK"),
        ("multi", "-ERR MULTI calls can not be nested"),
        ("set a 2", "+QUEUED"),
        ("discard", "+OK"),
        ("discard", "-ERR DISCARD without MULTI"),
        ("get a", "$1 1"),
    ]);
}

#[test]
fn a_transaction_with_a_refused_command_is_not_executed() {
    transcript(&[
        ("multi", "+OK"),
        ("set a 1", "+QUEUED"),
        ("set", "-ERR wrong number of arguments for 'set' command"),
        ("set b 1", "+QUEUED"),
        (
            "exec",
            "-EXECABORT Transaction discarded because of previous errors.",
        ),
        ("exists a b", ":0"),
    ]);
}

#[test]
fn a_changed_key_aborts_the_transaction_that_watches_it() {
    let mut lab = Lab::new("");
    let (one, other) = (lab.connect(), lab.connect());
    assert_eq!(
        lab.say(&one, b"watch a b\r\nmulti\r\nset c 1\r\n"),
        "+OK +OK +QUEUED "
    );
    assert_eq!(
        lab.say(&one, b"watch a\r\n"),
        "-ERR WATCH inside MULTI is not allowed "
    );
    assert_eq!(lab.say(&other, b"set b 2\r\n"), "+OK ");
    assert_eq!(lab.say(&one, b"exec\r\nget c\r\n"), "*-1 $-1 ");
    // EXEC forgets the keys.
    assert_eq!(
        lab.say(&one, b"multi\r\nset c 1\r\nexec\r\n"),
        "+OK +QUEUED *1 +OK "
    );
    assert_eq!(lab.say(&one, b"watch a\r\n"), "+OK ");
    assert_eq!(lab.say(&other, b"set a 1\r\n"), "+OK ");
    assert_eq!(
        lab.say(&one, b"unwatch\r\nmulti\r\nexec\r\n"),
        "+OK +OK *0 "
    );
}

#[test]
fn a_client_waits_for_an_element_and_those_after_it_for_its_answer() {
    let mut lab = Lab::new("");
    let [worker, other] = [lab.connect(), lab.connect()];
    for (wait, element) in [
        ("blpop none jobs 0", "*2 $4 jobs $1 a "),
        ("brpoplpush jobs done 0", "$1 a "),
        ("blmove jobs done left right 9", "$1 a "),
        ("blmpop 0 2 none jobs left", "*2 $4 jobs *1 $1 a "),
    ] {
        assert_eq!(lab.say(&other, b"rpush done x\r\nping\r\n"), ":1 +PONG ");
        let begin = format!("{wait}\r\nping\r\n");
        assert_eq!(lab.say(&worker, begin.as_bytes()), "", "{wait}");
        let before = lab.ops;
        lab.wait(1000);
        assert_eq!(lab.say(&worker, b""), "");
        assert_eq!(lab.ops, before, "it doesn't poll");
        assert_eq!(lab.say(&other, b"rpush jobs a\r\n"), ":1 ");
        assert_eq!(lab.say(&worker, b""), format!("{element}+PONG "), "{wait}");
        lab.say(&other, b"del done\r\n");
    }
}

#[test]
fn a_key_of_another_type_wakes_nobody() {
    let mut lab = Lab::new("");
    let [worker, other] = [lab.connect(), lab.connect()];
    for (wait, add, element) in [
        ("blpop jobs 0", "rpush jobs a", "*2 $4 jobs $1 a "),
        ("blmove jobs done left right 0", "rpush jobs a", "$1 a "),
        ("bzpopmin jobs 0", "zadd jobs 1 a", "*3 $4 jobs $1 a $1 1 "),
    ] {
        assert_eq!(lab.say(&worker, format!("{wait}\r\n").as_bytes()), "");
        assert_eq!(lab.say(&other, b"set jobs none\r\n"), "+OK ");
        assert_eq!(lab.say(&worker, b""), "", "{wait}");
        lab.say(&other, format!("del jobs\r\n{add}\r\n").as_bytes());
        assert_eq!(lab.say(&worker, b""), element, "{wait}");
    }
    assert_eq!(lab.say(&worker, b"blpop jobs 0.02\r\n"), "");
    lab.say(&other, b"set jobs none\r\n");
    lab.wait(30);
    assert_eq!(lab.say(&worker, b""), "*-1 ");
}

#[test]
fn info_counts_the_clients_that_wait() {
    let mut lab = Lab::new("");
    let [worker, other] = [lab.connect(), lab.connect()];
    let count = |lab: &mut Lab| {
        let info = lab.say(&other, b"info clients\r\n");
        info.split("blocked_clients:")
            .nth(1)
            .map(|rest| rest[..1].to_owned())
    };
    assert_eq!(lab.say(&worker, b"blpop jobs 0\r\n"), "");
    assert_eq!(count(&mut lab).as_deref(), Some("1"));
    drop(worker);
    assert_eq!(count(&mut lab).as_deref(), Some("0"));
}

#[test]
fn a_client_waits_no_longer_than_it_says() {
    let mut lab = Lab::new("");
    let worker = lab.connect();
    for (wait, nothing) in [
        ("bzpopmin none 0.02", "*-1 "),
        ("blmove a b left left 0.02", "*-1 "),
    ] {
        assert_eq!(lab.say(&worker, format!("{wait}\r\n").as_bytes()), "");
        lab.wait(30);
        assert_eq!(lab.say(&worker, b""), nothing, "{wait}");
    }
    let inside = b"multi\r\nblpop none 0\r\nexec\r\n";
    assert_eq!(lab.say(&worker, inside), "+OK +QUEUED *1 *-1 ");
    let wrong = lab.say(&worker, b"blpop none -1\r\n");
    assert_eq!(wrong, "-ERR timeout is negative ");
}

/// Whether a connection has bytes that its client hasn't read yet.
fn rings(stream: &Stream) -> bool {
    stream.unread().1 > 0 || stream.is_closed()
}

#[test]
fn of_those_who_wait_for_a_key_the_first_is_woken_and_then_the_next() {
    let mut lab = Lab::new("");
    let [one, two, other] = [lab.connect(), lab.connect(), lab.connect()];
    for worker in [&one, &two] {
        assert_eq!(lab.say(worker, b"blpop none jobs 0\r\n"), "");
    }
    assert_eq!(lab.say(&other, b"set another 1\r\n"), "+OK ");
    assert!(!rings(&one) && !rings(&two));
    assert_eq!(lab.say(&other, b"rpush jobs a\r\n"), ":1 ");
    assert!(rings(&one) && !rings(&two));
    assert_eq!(lab.say(&one, b""), "*2 $4 jobs $1 a ");
    assert_eq!(lab.say(&other, b"rpush jobs b\r\n"), ":1 ");
    assert_eq!(lab.say(&two, b""), "*2 $4 jobs $1 b ");
    // The one that has left is woken no more, and holds up nobody.
    assert_eq!(lab.say(&one, b"blpop jobs 0\r\n"), "");
    assert_eq!(lab.say(&two, b"blpop jobs 0\r\n"), "");
    drop(one);
    assert_eq!(lab.say(&other, b"rpush jobs c\r\n"), ":1 ");
    assert!(rings(&two));
}

#[test]
fn listeners_hear_what_is_published_in_their_channels_in_order() {
    let mut lab = Lab::new("");
    let [ear, other] = [lab.connect(), lab.connect()];
    let heard = lab.say(&ear, b"subscribe a b\r\npsubscribe a*\r\n");
    assert_eq!(
        heard,
        "*3 $9 subscribe $1 a :1 *3 $9 subscribe $1 b :2 *3 $10 psubscribe $2 a* :3 "
    );
    assert!(!rings(&ear));
    let said = b"publish a 1\r\npublish ab 2\r\npublish c 3\r\nmulti\r\npublish b 4\r\nexec\r\n";
    assert_eq!(lab.say(&other, said), ":2 :1 :0 +OK +QUEUED *1 :1 ");
    assert!(rings(&ear));
    assert_eq!(
        lab.say(&ear, b""),
        "*3 $7 message $1 a $1 1 *4 $8 pmessage $2 a* $1 a $1 1 *4 $8 pmessage $2 a* $2 ab $1 2 \
         *3 $7 message $1 b $1 4 "
    );
    assert_eq!(
        lab.say(
            &other,
            b"pubsub channels\r\npubsub numsub a x\r\npubsub numpat\r\n"
        ),
        "*2 $1 a $1 b *4 $1 a :1 $1 x :0 :1 "
    );
    for (input, expected) in [
        ("ping", "*2 $4 pong $0"),
        (
            "get a",
            "-ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
        ),
        (
            "unsubscribe b x",
            "*3 $11 unsubscribe $1 b :2 *3 $11 unsubscribe $1 x :2",
        ),
        ("unsubscribe", "*3 $11 unsubscribe $1 a :1"),
        ("unsubscribe", "*3 $11 unsubscribe $-1 :1"),
        ("punsubscribe", "*3 $12 punsubscribe $2 a* :0"),
        ("get a", "$-1"),
    ] {
        let answer = lab.say(&ear, format!("{input}\r\n").as_bytes());
        assert_eq!(answer.trim_end(), expected, "{input}");
    }
    assert_eq!(lab.say(&other, b"publish a 5\r\n"), ":0 ");
    assert!(!rings(&ear));
}

#[test]
fn a_client_that_wants_no_answers_still_hears_messages() {
    let mut lab = Lab::new("");
    let [ear, other] = [lab.connect(), lab.connect()];
    for (input, expected) in [
        ("client reply skip\r\nset a 1\r\nget a", "$1 1"),
        ("client reply skip\r\nnonsense\r\nget a", "$1 1"),
        ("client reply off\r\nset a 2\r\nget a\r\nping", ""),
        ("client reply skip\r\nget a\r\nget a", ""),
        ("subscribe c", "*3 $9 subscribe $1 c :1"),
        ("unsubscribe c", "*3 $11 unsubscribe $1 c :0"),
        ("client reply on\r\nget a", "+OK $1 2"),
        ("client reply off\r\nsubscribe c", "*3 $9 subscribe $1 c :1"),
    ] {
        let answer = lab.say(&ear, format!("{input}\r\n").as_bytes());
        assert_eq!(answer.trim_end(), expected, "{input}");
    }
    assert_eq!(lab.say(&other, b"publish c 1\r\n"), ":1 ");
    assert_eq!(lab.say(&ear, b""), "*3 $7 message $1 c $1 1 ");
}

#[test]
fn in_the_third_version_messages_are_pushed_between_answers() {
    let mut lab = Lab::new("");
    let [ear, other] = [lab.connect(), lab.connect()];
    lab.say(&ear, b"hello 3\r\n");
    assert_eq!(
        lab.say(&ear, b"subscribe a\r\n"),
        ">3 $9 subscribe $1 a :1 "
    );
    lab.say(&other, b"publish a 1\r\n");
    assert_eq!(
        lab.say(&ear, b"get a\r\nping\r\n"),
        ">3 $7 message $1 a $1 1 _ +PONG "
    );
    assert_eq!(lab.say(&ear, b"reset\r\n"), "+RESET ");
    assert_eq!(lab.say(&other, b"publish a 1\r\n"), ":0 ");
}

#[test]
fn channels_tell_of_changed_keys_in_the_words_of_redis() {
    let mut lab = Lab::new("");
    let [ear, other] = [lab.connect(), lab.connect()];
    lab.say(&other, b"config set notify-keyspace-events KEA\r\n");
    lab.say(&ear, b"psubscribe __keyevent@0__:*\r\n");
    for (input, expected) in [
        ("set a 1", "set a"),
        ("setex a 100 1", "set a, expire a"),
        ("persist a", "persist a"),
        ("incr a", "incrby a"),
        ("rpush l 1 2", "rpush l"),
        ("lpop l 2", "lpop l, del l"),
        ("hset h f 1", "hset h"),
        ("hset h f 1", "hset h"),
        ("hdel h g", ""),
        ("rename a b", "rename_from a, rename_to b"),
        ("del b h x", "del b, del h"),
        ("get a", ""),
        ("publish a 1", ""),
    ] {
        lab.say(&other, format!("{input}\r\n").as_bytes());
        let heard = lab.say(&ear, b"");
        let events = heard.split("@0__:").skip(1);
        let events = events.filter(|event| !event.starts_with('*'));
        let words = events.map(|event| {
            let words: Vec<&str> = event.split(' ').collect();
            format!("{} {}", words[0], words[2])
        });
        let events: Vec<String> = words.collect();
        assert_eq!(events.join(", "), expected, "{input}");
    }
    // No write has to come for it.
    lab.say(&other, b"psetex c 1 1\r\n");
    lab.wait(20);
    let heard = lab.say(&ear, b"");
    assert_eq!(heard.matches("__keyevent@0__:expired $1 c").count(), 1);
}

#[test]
fn a_listener_that_missed_something_is_disconnected() {
    let mut lab = Lab::new("");
    let [ear, other] = [lab.connect(), lab.connect()];
    lab.say(&ear, b"subscribe a\r\n");
    // The replica gets its state from another one.
    let state = lab.machine.snapshot();
    lab.machine.restore(state).unwrap();
    lab.settle();
    assert!(rings(&ear));
    assert_eq!(lab.say(&ear, b""), "(closed)");
    drop(ear);
    // It takes nothing for too long.
    let ear = lab.sockets.connect(100);
    lab.say(&ear, b"subscribe a\r\n");
    let message = format!("publish a {}\r\n", "x".repeat(30_000));
    let heard = (0..2000).take_while(|_| lab.say(&other, message.as_bytes()) == ":1 ");
    assert!((1000..1200).contains(&heard.count()), "32 MiB wait for it");
    assert!(ear.is_closed());
}

#[test]
fn an_unknown_outcome_is_told_and_never_tried_again() {
    let mut lab = Lab::new("");
    let connection = lab.connect();
    lab.say(&connection, b"set z 1\r\n");
    lab.is_broken = true;
    for (input, expected) in [
        (
            "set a 1\r\nset b 1",
            "-UNKNOWN no reply within 5000 ms: whether the operation was executed isn't known -UNKNOWN",
        ),
        ("get a", "-TRYAGAIN no reply within 5000 ms "),
        (
            "multi\r\nset a 1\r\nexec",
            "+OK +QUEUED -TRYAGAIN no reply within 5000 ms, and it was not sent",
        ),
    ] {
        assert_eq!(lab.say(&connection, format!("{input}\r\n").as_bytes()), "");
        lab.wait(5000);
        let answer = lab.say(&connection, b"");
        assert!(answer.starts_with(expected), "{answer}");
    }
    lab.is_broken = false;
    assert_eq!(lab.say(&connection, b"get a\r\n"), "$-1 ");
}

const USERS: &str =
    "user web on >secret ~web:* &news:* +@all\nuser report on >secret ~* +@read +@connection";

#[test]
fn a_client_has_to_log_in_where_there_are_users() {
    let mut lab = Lab::new(USERS);
    let connection = lab.connect();
    for (input, expected) in [
        ("get web:a", "-NOAUTH Authentication required."),
        (
            "auth web wrong",
            "-WRONGPASS invalid username-password pair or user is disabled.",
        ),
        ("auth web secret", "+OK"),
        ("acl whoami", "$3 web"),
        ("set web:a 1", "+OK"),
        ("set a 1", "-NOPERM No permissions to access a key"),
        ("del web:a a", "-NOPERM No permissions to access a key"),
        ("hello 2 auth report secret setname r", HELLO_2),
        ("client getname", "$1 r"),
        ("get web:a", "$1 1"),
        (
            "set web:a 2",
            "-NOPERM User report has no permissions to run the 'set' command",
        ),
        (
            "publish a 1",
            "-NOPERM User report has no permissions to run the 'publish' command",
        ),
        ("auth web secret", "+OK"),
        ("publish news:a 1", ":0"),
        (
            "subscribe other",
            "-NOPERM No permissions to access a channel",
        ),
        ("psubscribe news:*", "*3 $10 psubscribe $6 news:* :1"),
        ("reset", "+RESET"),
        ("get web:a", "-NOAUTH Authentication required."),
        ("quit", "+OK (closed)"),
    ] {
        let answer = lab.say(&connection, format!("{input}\r\n").as_bytes());
        assert_eq!(answer.trim_end(), expected, "{input}");
    }
}

const HELLO_2: &str = "*14 $6 server $5 redis $7 version $5 7.4.0 $5 proto :2 $2 id :1 $4 mode \
                       $10 standalone $4 role $6 master $7 modules *0";

#[test]
fn hello_chooses_the_version_of_the_protocol() {
    transcript(&[
        ("hello", HELLO_2),
        ("get a", "$-1"),
        ("hello 4", "-NOPROTO unsupported protocol version"),
        (
            "hello 3 nonsense",
            "-ERR Syntax error in HELLO option 'nonsense'",
        ),
        ("get a", "$-1"),
        (
            "hello 3",
            &HELLO_2.replace("*14", "%7").replace("proto :2", "proto :3"),
        ),
        ("get a", "_"),
        ("config get port", "%1 $4 port $4 6379"),
        ("reset", "+RESET"),
        ("get a", "$-1"),
    ]);
}

#[test]
fn clients_find_out_about_the_server_and_themselves() {
    transcript(&[
        ("client setname a-name", "+OK"),
        ("client getname", "$6 a-name"),
        ("client setinfo lib-name x", "+OK"),
        ("client id", ":1"),
        (
            "client pause 1",
            "-ERR unknown subcommand 'pause'. Try CLIENT HELP.",
        ),
        (
            "client setname",
            "-ERR wrong number of arguments for 'client|setname' command",
        ),
        ("select 0", "+OK"),
        ("select 16", "-ERR DB index is out of range"),
        ("echo hello", "$5 hello"),
        ("role", "*3 $6 master :0 *0"),
        ("wait 1 0", ":1"),
        ("command getkeys del a b", "*2 $1 a $1 b"),
        ("command getkeys eval return 0", "*0"),
        ("command info nonsense", "*1 *-1"),
        (
            "command list filterby pattern config|?et",
            "*2 $10 config|get $10 config|set",
        ),
        (
            "command list filterby aclcat bitmap",
            "*7 $8 bitcount $8 bitfield $11 bitfield_ro $5 bitop $6 bitpos $6 getbit $6 setbit",
        ),
        ("command list filterby module any", "*0"),
        ("command list any", "-ERR syntax error"),
        (
            "config get save appendonly",
            "*4 $10 appendonly $2 no $4 save $0",
        ),
        (
            "sentinel get-master-addr-by-name any",
            "*2 $9 127.0.0.1 $4 6379",
        ),
        ("acl whoami", "$7 default"),
    ]);
}

#[test]
fn every_command_is_described_in_both_versions() {
    let mut lab = Lab::new("");
    let connection = lab.connect();
    for version in ["hello 2\r\n", "hello 3\r\n"] {
        lab.say(&connection, version.as_bytes());
        for question in ["command\r\n", "command docs\r\n", "command info client\r\n"] {
            let answer = lab.say(&connection, question.as_bytes());
            assert!(answer.contains("client|setinfo"), "{question}: {answer}");
        }
        assert!(
            lab.say(&connection, b"info\r\n")
                .contains("redis_version:7.4.0 ")
        );
        assert!(lab.say(&connection, b"time\r\n").starts_with("*2 $10 "));
        assert!(
            lab.say(&connection, b"client list\r\n")
                .contains("id=1 addr=127.0.0.1:5000 ")
        );
    }
}

#[test]
fn a_violation_of_the_protocol_closes_after_the_answers_before_it() {
    transcript(&[(
        "set a 1\r\n*1\r\nnonsense\r\nset a 2",
        "+OK -ERR Protocol error: expected '$', got 'n' (closed)",
    )]);
}

#[test]
fn a_command_over_the_limit_is_refused_and_the_connection_goes_on() {
    let mut lab = Lab::new("");
    let connection = lab.connect();
    lab.say(&connection, b"*3\r\n$3\r\nset\r\n$1\r\na\r\n$135000000\r\n");
    let part = vec![b'x'; 1_000_000];
    (0..135).for_each(|_| assert_eq!(lab.say(&connection, &part), ""));
    let answer = lab.say(&connection, b"\r\nget a\r\n");
    assert_eq!(
        answer,
        "-ERR the command is longer than 134217728 bytes (32768 if it is inline) $-1 "
    );
}

/// SET with a value of so many bytes.
fn set(key: &str, length: usize) -> Vec<u8> {
    let mut command = format!("*3\r\n$3\r\nset\r\n$1\r\n{key}\r\n${length}\r\n").into_bytes();
    command.extend(std::iter::repeat_n(b'x', length));
    command.extend(b"\r\n");
    command
}

#[test]
fn a_long_value_is_stored_and_read_beside_others_and_in_a_transaction() {
    let mut lab = Lab::new("");
    let connection = lab.connect();
    let long = "x".repeat(1_024_000);
    let input = [
        &b"set b 1\r\n"[..],
        &set("a", long.len()),
        b"get b\r\nget a\r\nget b\r\n",
    ]
    .concat();
    let answer = lab.say(&connection, &input);
    assert!(answer == format!("+OK +OK $1 1 $1024000 {long} $1 1 "));
    let input = [&b"multi\r\n"[..], &set("c", 600_000), b"get a\r\nexec\r\n"].concat();
    let answer = lab.say(&connection, &input);
    assert!(answer == format!("+OK +QUEUED +QUEUED *2 +OK $1024000 {long} "));
    assert_eq!(
        lab.say(&connection, b"setrange a 536870912 x\r\nstrlen a\r\n"),
        "-ERR string exceeds maximum allowed size (536870912 bytes) :1024000 "
    );
}

#[test]
fn long_commands_share_their_room_and_strangers_have_none() {
    let mut lab = Lab::new("");
    let [one, two] = [lab.connect(), lab.connect()];
    // One long command is on its way, and others take the rest of the room.
    let command = set("a", 500_000);
    assert_eq!(lab.say(&one, &command[..100]), "");
    let mut others = Vec::new();
    while let Some(lease) = lab.server.service().room.take(100_000) {
        others.push(lease);
    }
    let refused = "-TRYAGAIN too many long commands at a time: it was not executed ";
    assert_eq!(lab.say(&two, &set("b", 500_000)), "");
    lab.wait(5000);
    assert_eq!(lab.say(&two, b""), refused);
    assert_eq!(lab.say(&two, &set("b", 30_000)), "+OK ");
    assert_eq!(lab.say(&one, &command[100..]), "+OK ");
    assert_eq!(lab.say(&two, &set("b", 700_000)), "");
    drop(others);
    assert_eq!(lab.say(&two, b""), "+OK ");
    // One that stops half way is closed, and gives its room back.
    assert_eq!(lab.say(&one, &command[..100]), "");
    lab.wait(31_000);
    assert!(one.is_closed() && lab.server.service().room.take(1 << 30).is_some());
    let mut lab = Lab::new(USERS);
    let stranger = lab.connect();
    let refused = "-NOAUTH Authentication required. ";
    assert_eq!(lab.say(&stranger, &set("a", 500_000)), refused);
}

#[test]
fn connections_over_the_limit_are_refused_until_others_end() {
    let mut lab = Lab::new("");
    let mut open: Vec<_> = (0..4).map(|_| lab.connect()).collect();
    let refused = "-ERR max number of clients reached (closed)";
    assert_eq!(lab.say(&lab.connect(), b"ping\r\n"), refused);
    open.pop();
    lab.settle();
    assert_eq!(lab.say(&lab.connect(), b"ping\r\n"), "+PONG ");
}

/// Every command with every number of words, and words that mean something somewhere.
#[test]
fn no_call_causes_a_panic_and_every_one_has_an_answer() {
    const WORDS: [&str; 21] = [
        "",
        "a",
        "0",
        "1",
        "2",
        "3",
        "-1",
        "*",
        "get",
        "info",
        "docs",
        "auth",
        "setname",
        "on",
        "list",
        "id",
        "lib-name",
        "9223372036854775807",
        "nan",
        "default",
        "@all",
    ];
    let mut lab = Lab::new("");
    let mut at = 0_usize;
    for command in table::all() {
        for count in 0..7 {
            for _ in 0..20 {
                let connection = lab.connect();
                let sub = command
                    .subcommands
                    .get(at % (command.subcommands.len() + 1));
                let mut call = format!("*{}\r\n", 1 + count);
                let names = std::iter::once(command.name).chain(sub.map(|sub| sub.name));
                let others =
                    (0..count).map(|word| WORDS[(at * 5 + word * (1 + at / 21)) % WORDS.len()]);
                for word in names.chain(others).take(1 + count) {
                    call += &format!("${}\r\n{word}\r\n", word.len());
                }
                if sub.is_some_and(|sub| sub.name.ends_with("user")) {
                    // It would wait for the other replicas' reports, or lock the test out.
                    at += 1;
                    continue;
                }
                let answer = lab.say(&connection, call.as_bytes());
                let waits = command.flags.contains(Flags::BLOCKING)
                    || ["sync", "psync", "wait", "waitaof"].contains(&command.name);
                assert!(waits || !answer.is_empty(), "{call:?}");
                at += 1;
            }
        }
    }
}

#[test]
fn readers_of_a_stream_wait_for_its_next_entry_and_all_get_it() {
    let mut lab = Lab::new("");
    let [one, two, other] = [(); 3].map(|()| lab.connect());
    assert_eq!(lab.say(&other, b"xadd s 1-1 a b\r\n"), "$3 1-1 ");
    for reader in [&one, &two] {
        let wait = b"xread block 0 streams none s 0 $\r\n";
        assert_eq!(lab.say(reader, wait), "");
        // It looks again, and the last entry is still the one of the beginning.
        assert_eq!(lab.say(reader, b""), "");
    }
    assert_eq!(lab.say(&other, b"xadd s 1-2 c d\r\n"), "$3 1-2 ");
    assert!(rings(&one) && rings(&two));
    let entry = "*1 *2 $1 s *1 *2 $3 1-2 *2 $1 c $1 d ";
    assert_eq!(lab.say(&one, b""), entry);
    assert_eq!(lab.say(&two, b""), entry);
    let nothing = b"xread streams s $\r\nxread block 20 streams s $\r\n";
    assert_eq!(lab.say(&other, nothing), "*-1 ");
    lab.wait(30);
    assert_eq!(lab.say(&other, b""), "*-1 ");
    let inside = b"multi\r\nxread block 0 streams s $\r\nexec\r\n";
    assert_eq!(lab.say(&other, inside), "+OK +QUEUED *1 *-1 ");
}

#[test]
fn consumers_of_a_group_share_the_entries() {
    let mut lab = Lab::new("");
    let [one, two, other] = [(); 3].map(|()| lab.connect());
    let create = b"xgroup create s g 0 mkstream\r\n";
    assert_eq!(lab.say(&other, create), "+OK ");
    for (worker, name) in [(&one, "one"), (&two, "two")] {
        let wait = format!("xreadgroup group g {name} count 1 block 0 streams s >\r\n");
        assert_eq!(lab.say(worker, wait.as_bytes()), "");
    }
    assert_eq!(
        lab.say(&other, b"xadd s 1 a b\r\nxadd s 2 c d\r\n"),
        "$3 1-0 $3 2-0 "
    );
    assert_eq!(lab.say(&one, b""), "*1 *2 $1 s *1 *2 $3 1-0 *2 $1 a $1 b ");
    assert_eq!(lab.say(&two, b""), "*1 *2 $1 s *1 *2 $3 2-0 *2 $1 c $1 d ");
    assert_eq!(
        lab.say(&other, b"xack s g 1\r\nxpending s g\r\n"),
        ":1 *4 :1 $3 2-0 $3 2-0 *1 *2 $3 two $1 1 "
    );
}
