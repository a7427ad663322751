//! Debian's Redis, for tests that compare with it.

use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command as Process, Stdio};
use std::time::{Duration, Instant};

use electrode_testkit::{is_installed, require_tool};
use redis::Connection;

pub(crate) struct Redis {
    process: Child,
    pub(crate) connection: Connection,
    directory: tempfile::TempDir,
}

impl Redis {
    /// The server also has the name `redis-check-rdb`, in a package that starts no service.
    pub(crate) fn start() -> Option<Redis> {
        Redis::start_as("redis-check-rdb")
    }

    /// Valkey, if it is installed. Debian 12 has only Redis.
    pub(crate) fn start_valkey() -> Option<Redis> {
        match is_installed("valkey-server") {
            true => Redis::start_as("valkey-server"),
            false => Redis::start(),
        }
    }

    /// The Valkey that `$ELECTRODE_VALKEY` names. The gate installs it.
    #[cfg(feature = "lua")]
    pub(crate) fn start_newest_valkey() -> Option<Redis> {
        let program = std::env::var(electrode_testkit::VALKEY);
        Redis::start_as(program.as_deref().unwrap_or("valkey-server"))
    }

    /// Whether it is Valkey 9.2 or later.
    #[cfg(feature = "lua")]
    pub(crate) fn is_valkey_9_2(&mut self) -> bool {
        let info: redis::InfoDict = self.call(&["info", "server"]).unwrap();
        let version: String = info.get("valkey_version").unwrap_or_default();
        let numbers = version.split('.').map_while(|it| it.parse::<u32>().ok());
        numbers.ge([9, 2])
    }

    /// Another connection.
    pub(crate) fn connect(&self) -> UnixStream {
        UnixStream::connect(self.directory.path().join("socket")).unwrap()
    }

    fn start_as(program: &str) -> Option<Redis> {
        require_tool(program).then_some(())?;
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        let mut command = Process::new(program);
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
                    directory,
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
