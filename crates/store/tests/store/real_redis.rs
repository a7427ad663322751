//! Debian's Redis, for tests that compare with it.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::Reply;

/// A real Redis.
pub(crate) struct Redis {
    process: Child,
    stream: BufReader<UnixStream>,
    directory: tempfile::TempDir,
}

impl Redis {
    /// `None` if it isn't installed.
    pub(crate) fn start() -> Option<Redis> {
        electrode_testkit::require_tool("redis-check-rdb").then_some(())?;
        // The server has this name too. So Debian's redis-tools is enough, and starts no service.
        Some(Redis::start_program("redis-check-rdb"))
    }

    pub(crate) fn start_program(program: &str) -> Redis {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let mut command = Command::new(program);
        command.arg0("redis-server");
        command
            .args([
                "--port",
                "0",
                "--save",
                "",
                "--enable-debug-command",
                "yes",
                "--sanitize-dump-payload",
                "yes",
                // Up to this length a hash of ours keeps its order.
                "--hash-max-listpack-value",
                "255",
                "--unixsocket",
            ])
            .arg(&socket);
        command
            .env("LC_ALL", "C")
            .current_dir(&directory)
            .stdout(Stdio::null());
        let mut process = command.spawn().unwrap();
        let begun = Instant::now();
        let stream = loop {
            match UnixStream::connect(&socket) {
                Ok(stream) => break stream,
                Err(error) if begun.elapsed() > Duration::from_secs(20) => {
                    let _ = process.kill();
                    panic!("redis-server doesn't answer: {error}");
                }
                Err(_) => std::thread::sleep(Duration::from_millis(10)),
            }
        };
        Redis {
            process,
            stream: BufReader::new(stream),
            directory,
        }
    }

    pub(crate) fn run<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Reply {
        let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            bytes.extend(format!("${}\r\n", word.as_ref().len()).into_bytes());
            bytes.extend([word.as_ref(), b"\r\n"].concat());
        }
        self.stream.get_mut().write_all(&bytes).unwrap();
        self.reply()
    }

    /// Runs a command whose words have spaces between them, and which has to succeed.
    #[track_caller]
    pub(crate) fn ok(&mut self, command: &str) -> Reply {
        let reply = self.run(&command.split(' ').collect::<Vec<_>>());
        assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
        reply
    }

    /// Its data as an RDB file.
    pub(crate) fn save(&mut self) -> Vec<u8> {
        self.ok("save");
        std::fs::read(self.directory.path().join("dump.rdb")).unwrap()
    }

    /// Replaces its data.
    pub(crate) fn load(&mut self, file: &[u8]) {
        std::fs::write(self.directory.path().join("dump.rdb"), file).unwrap();
        self.ok("debug reload nosave");
    }

    /// Swaps the connection for another one; a new one if there is none.
    pub(crate) fn switch(&mut self, other: &mut Option<BufReader<UnixStream>>) {
        let connect = || UnixStream::connect(self.directory.path().join("socket")).unwrap();
        let other = other.get_or_insert_with(|| BufReader::new(connect()));
        std::mem::swap(&mut self.stream, other);
    }

    pub(crate) fn reply(&mut self) -> Reply {
        let mut line = String::new();
        self.stream.read_line(&mut line).unwrap();
        let (kind, text) = line.trim_end().split_at(1);
        match kind {
            "+" => Reply::Status(text.to_owned()),
            "-" => Reply::Error(text.to_owned()),
            ":" => Reply::Integer(text.parse().unwrap()),
            "$" if text == "-1" => Reply::Null,
            "*" if text == "-1" => Reply::NullArray,
            "$" => {
                let mut bytes = vec![0; text.parse::<usize>().unwrap() + 2];
                self.stream.read_exact(&mut bytes).unwrap();
                bytes.truncate(bytes.len() - 2);
                Reply::Bulk(bytes)
            }
            "*" => Reply::Array((0..text.parse().unwrap()).map(|_| self.reply()).collect()),
            _ => panic!("{line:?}"),
        }
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
