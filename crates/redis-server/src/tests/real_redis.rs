//! Debian's Redis, for tests that compare with it.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command as Process, Stdio};
use std::time::{Duration, Instant};

use electrode_testkit::require_tool;
use redis::Connection;

pub(crate) struct Redis {
    process: Child,
    pub(crate) connection: Connection,
    _directory: tempfile::TempDir,
}

impl Redis {
    /// The server also has the name `redis-check-rdb`, in a package that starts no service.
    pub(crate) fn start() -> Option<Redis> {
        require_tool("redis-check-rdb").then_some(())?;
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let mut command = Process::new("redis-check-rdb");
        command.arg0("redis-server").current_dir(&directory);
        command.args(["--port", "0", "--save", "", "--unixsocket"]);
        let mut process = command.arg(&socket).stdout(Stdio::null()).spawn().unwrap();
        let client = redis::Client::open(format!("unix://{}", socket.display())).unwrap();
        let deadline = Instant::now() + Duration::from_secs(120);
        while Instant::now() < deadline {
            if let Ok(connection) = client.get_connection() {
                return Some(Redis {
                    process,
                    connection,
                    _directory: directory,
                });
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        let _ = (process.kill(), process.wait());
        panic!("redis-server doesn't listen");
    }

    pub(crate) fn call<T: redis::FromRedisValue>(
        &mut self,
        words: &[&str],
    ) -> redis::RedisResult<T> {
        redis::cmd(words[0])
            .arg(&words[1..])
            .query(&mut self.connection)
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}
