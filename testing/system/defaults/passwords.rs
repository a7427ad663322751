//! Passwords stay out of the process list.

use std::fs::{self, File};
use std::io::Read as _;
use std::net::TcpListener;

use electrode_lab::patience;
use redis::Commands as _;

use crate::Running;
use crate::redis::harness::Group;

#[test]
fn a_server_gets_its_password_and_the_process_list_does_not() {
    const PASSWORD: &str = "a-long-password";
    let group = Group::start();
    let file = group.lab.scratch().join("password");
    fs::write(&file, format!("{PASSWORD}\r\n")).unwrap();
    let in_url = format!("ann:{PASSWORD}");
    for (command, mode) in [("import", "--follow"), ("export", "--cut-over")] {
        for (login, flags) in [
            (&*in_url, &[][..]),
            ("ann", &["--password-file", file.to_str().unwrap()]),
            ("ann", &["--password-file", "-"]),
        ] {
            let server = TcpListener::bind("127.0.0.1:0").unwrap();
            server.set_nonblocking(true).unwrap();
            let url = format!("redis://{login}@{}", server.local_addr().unwrap());
            let mut command = group.electrode(command);
            command.args([mode, &url, "--timeout", "120"]).args(flags);
            let process = Running::start(command.stdin(File::open(&file).unwrap()));
            let (mut stream, _) = group.poll("its connection", || server.accept().ok());
            stream.set_read_timeout(Some(patience())).unwrap();
            let expected = format!("*3\r\n$4\r\nAUTH\r\n$3\r\nann\r\n$15\r\n{PASSWORD}\r\n");
            let mut received = vec![0; expected.len()];
            stream.read_exact(&mut received).unwrap();
            assert_eq!(received, expected.as_bytes());
            let listed = fs::read_to_string(format!("/proc/{}/cmdline", process.0.id())).unwrap();
            assert!(
                listed.contains("@127.0.0.1") && !listed.contains(PASSWORD),
                "{listed}"
            );
        }
    }

    let flags = ["--password-file", file.to_str().unwrap(), "--timeout=120"];
    for words in [&["on >old ~* +@all", "--timeout=120"][..], &flags] {
        let output = group.run(&[&["users", "set", "web"], words].concat());
        assert!(output.status.success(), "{output:?}");
    }
    let log_in = |password: &str| {
        let mut connection = redis::Client::open(group.addresses.url(0))?.get_connection()?;
        redis::cmd("AUTH")
            .arg(&["web", password])
            .exec(&mut connection)?;
        connection.ping::<()>()
    };
    assert!(log_in(PASSWORD).is_ok() && log_in("old").is_err());
}
