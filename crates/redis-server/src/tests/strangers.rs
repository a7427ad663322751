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
