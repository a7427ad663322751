//! The slow log and the statistics have the time of a command's execution, and not of its wait.

use super::lab::Lab;

#[test]
fn a_command_that_has_only_waited_is_not_slow() {
    let mut lab = Lab::new("");
    let stream = lab.connect();
    lab.say(&stream, b"set n 0\r\n");
    lab.is_broken = true;
    lab.say(&stream, b"incr n\r\n");
    lab.is_broken = false;
    lab.wait(2000);
    assert_eq!(lab.say(&stream, b"slowlog len\r\n"), ":1 :0 ");
    assert!(
        lab.say(&stream, b"info\r\n")
            .contains(" total_requests:2 total_request_usec:2000000 ")
    );
}

#[cfg(feature = "lua")]
#[test]
fn every_command_is_timed_wherever_it_runs() {
    let mut lab = Lab::new("");
    let [stream, other] = [lab.connect(), lab.connect()];
    lab.say(&other, b"client setname other\r\n");
    lab.say(&stream, &b"incr n\r\n".repeat(200));
    lab.say(&stream, b"config set slowlog-log-slower-than 0\r\n");
    stream.send(b"set a 1\r\n");
    lab.say(&other, b"set b 1\r\n");
    lab.say(&stream, b"get a\r\n");
    lab.say(
        &other,
        b"eval \"for i = 1, 3 do redis.call('incr', 'n') end\" 0\r\nacl setuser u >secret\r\n",
    );
    let slow = lab.server.service().statistics.slow.iter().rev();
    let slow: Vec<_> = slow
        .map(|line| (&line.words[0][..], line.name.as_str()))
        .collect();
    assert_eq!(
        slow,
        [
            (&b"set"[..], ""),
            (b"set", "other"),
            (b"get", ""),
            (b"eval", "other")
        ]
    );
    assert!(
        lab.say(&stream, b"info commandstats\r\n")
            .contains("cmdstat_incr:calls=203,")
    );
    let histogram = lab.say(&stream, b"latency histogram INCR nothing\r\n");
    assert!(
        histogram.starts_with("*2 $4 incr *4 $5 calls :203 ") && histogram.ends_with(" :203 "),
        "{histogram}"
    );
}

#[test]
fn the_slow_log_has_a_connections_own_commands_without_passwords() {
    let mut lab = Lab::new("");
    let stream = lab.connect();
    lab.say(
        &stream,
        b"config set slowlog-log-slower-than 0\r\nclient list type normal\r\n",
    );
    lab.say(&stream, b"auth secret\r\nhello 2 auth u secret\r\n");
    let slow = lab.server.service().statistics.slow.iter().rev();
    let slow: Vec<_> = slow.map(|line| line.words.join(&b' ')).collect();
    assert_eq!(slow, [&b"client list type normal"[..], b"auth", b"hello"]);
}
