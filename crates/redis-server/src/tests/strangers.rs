//! What a client without a secret can't do.

use super::lab::Lab;

#[test]
fn no_http_request_runs_its_body() {
    let long_path = format!("POST /{}", "a".repeat(40_000));
    for start in ["POST /", "post /x?y", "PUT /", "GET /", "SET /", &long_path] {
        for host in ["Host: localhost", "host:localhost"] {
            let request = format!(
                "{start} HTTP/1.1\r\n{host}\r\nContent-Length: 16\r\n\r\nexec\r\nflushall\r\n"
            );
            for (before, chunk) in [
                ("", 1 << 20),
                ("", 7),
                ("incr n\r\n", 1 << 20),
                ("multi\r\n", 64),
            ] {
                let mut lab = Lab::new("");
                let owner = lab.connect();
                assert_eq!(lab.say(&owner, b"set kept 1\r\n"), "+OK ");
                let browser = lab.connect();
                let bytes = format!("{before}{request}").into_bytes();
                let replies: String = (bytes.chunks(chunk))
                    .map(|chunk| lab.say(&browser, chunk))
                    .collect();
                assert!(replies.ends_with("(closed)"), "{replies}");
                assert_eq!(lab.say(&owner, b"get kept\r\n"), "$1 1 ");
            }
        }
    }
}

#[test]
fn without_a_password_only_loopback_clients_are_served() {
    let mut lab = Lab::new("user default on nopass ~* +@all\nuser web on >secret ~* +@all");
    for host in ["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1"] {
        let local = lab.sockets.connect_from(host.parse().unwrap());
        assert_eq!(lab.say(&local, b"set k v\r\nquit\r\n"), "+OK +OK (closed)");
    }
    for host in ["192.0.2.1", "2001:db8::1", "::ffff:192.0.2.1"] {
        let other = lab.sockets.connect_from(host.parse().unwrap());
        for login in ["auth default any", "hello 3", "hello 3 auth default any"] {
            let replies = lab.say(&other, format!("{login}\r\nget k\r\n").as_bytes());
            assert_eq!(replies.matches("-DENIED").count(), 2, "{replies}");
        }
        assert_eq!(
            lab.say(&other, b"auth web secret\r\nget k\r\n"),
            "+OK $1 v "
        );
        let replies = lab.say(&other, b"reset\r\nget k\r\nquit\r\n");
        assert!(replies.starts_with("+RESET -DENIED"), "{replies}");
    }
}
