//! `electrode dev`, as a user runs it: by what it prints.

mod cluster;
mod quick_start;
mod signals;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use electrode_lab::{wait_for, wait_until};
use electrode_testkit::{is_root, require_root, require_tool};
use nix::sys::signal::Signal;
use redis::{Commands, Connection};
use tempfile::TempDir;

use crate::{ELECTRODE, Running, is_running, signal};

/// A running `electrode dev`.
struct Dev {
    process: Running,
    /// Its output, and its directory for temporary files.
    directory: TempDir,
}

impl Dev {
    /// Starts it on free ports, unless the arguments name others.
    fn spawn(mut command: Command, arguments: &[&str]) -> Dev {
        let directory = tempfile::tempdir().unwrap();
        let temporary = directory.path().join("tmp");
        fs::create_dir(&temporary).unwrap();
        for path in [directory.path(), &temporary] {
            fs::set_permissions(path, PermissionsExt::from_mode(0o777)).unwrap();
        }
        let output = File::create(directory.path().join("output")).unwrap();
        command.arg("dev").args(arguments);
        if command.get_current_dir().is_none() {
            command.current_dir(&directory);
        }
        for flag in ["--resp-port", "--http-port"] {
            if !arguments.contains(&flag) {
                command.args([flag, "0"]);
            }
        }
        command.env("TMPDIR", temporary).env_remove("SUDO_USER");
        command.stdin(Stdio::null()).process_group(0);
        command.stderr(output.try_clone().unwrap()).stdout(output);
        let process = Running::start(&mut command);
        Dev { process, directory }
    }

    fn start(arguments: &[&str]) -> Dev {
        Dev::spawn(Command::new(ELECTRODE), arguments).ready()
    }

    fn ready(mut self) -> Dev {
        self.expect("Ctrl-C stops", 1);
        self
    }

    /// The exit code and the output of one that doesn't start.
    fn refused(command: Command, arguments: &[&str]) -> (Option<i32>, String) {
        let mut dev = Dev::spawn(command, arguments);
        let code = dev.process.wait();
        dev.expect_nothing_left(&[]);
        (code, dev.output())
    }

    fn output(&self) -> String {
        fs::read_to_string(self.directory.path().join("output")).unwrap()
    }

    /// Waits until it has printed these words so many times.
    #[track_caller]
    fn expect(&mut self, words: &str, times: usize) {
        wait_until(words, || {
            let runs = self.process.0.try_wait().unwrap().is_none();
            let found = self.output().matches(words).count() >= times;
            assert!(runs || found, "{words}: {}", self.output());
            found
        });
    }

    /// The words of the first line that starts with this word.
    fn line(&self, first: &str) -> Vec<String> {
        let output = self.output();
        let words = |line: &str| Vec::from_iter(line.split_whitespace().map(str::to_owned));
        let mut lines = output.lines().map(words);
        let line = lines.find(|words| words.first().is_some_and(|word| word == first));
        line.unwrap_or_else(|| panic!("{first}: {output}"))
    }

    /// The three commands to try.
    fn commands(&self) -> Vec<String> {
        let output = self.output();
        let (_, rest) = output.split_once("kill its primary:\n\n").unwrap();
        rest.lines().take(3).map(str::to_owned).collect()
    }

    /// The replicas' latest processes.
    fn pids(&self) -> [u32; 3] {
        let output = self.output();
        ["0", "1", "2"].map(|replica| {
            let later = output.rsplit_once(&format!("replica {replica} (pid "));
            let later = later.map(|(_, rest)| rest.split(')').next().unwrap().to_owned());
            let pid = later.unwrap_or_else(|| self.line(replica).remove(2));
            pid.parse().unwrap()
        })
    }

    fn redis(&self) -> Connection {
        connect(&self.line("Redis")[1])
    }

    /// Ends it by a signal, and returns its exit code.
    fn stop(&mut self, by: Signal) -> Option<i32> {
        let (pid, replicas) = (self.process.0.id(), self.pids());
        // A terminal sends its signals to the process group.
        let group = nix::unistd::Pid::from_raw(pid.cast_signed());
        match by {
            Signal::SIGINT | Signal::SIGQUIT => nix::sys::signal::killpg(group, by).unwrap(),
            _ => signal(pid, by),
        }
        let code = self.process.wait();
        self.expect_nothing_left(&replicas);
        code
    }

    fn expect_nothing_left(&self, replicas: &[u32]) {
        let own = format!("electrode-{}-", self.process.0.id());
        let count = |directory: &Path| {
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
            names.filter(|name| name.starts_with(&own)).count()
        };
        wait_until("no process, namespace or directory", || {
            !replicas.iter().any(|pid| is_running(*pid))
                && count(Path::new("/run/netns")) == 0
                && count(&self.directory.path().join("tmp")) == 0
        });
    }
}

fn connect(address: &str) -> Connection {
    let client = redis::Client::open(format!("redis://{address}")).unwrap();
    client.get_connection().unwrap()
}

/// Runs a line in a shell, as in another terminal. Returns its output if it succeeds.
fn shell(line: &str) -> Option<String> {
    let mut shell = Command::new("sh");
    let output = shell.args(["-c", line]).current_dir("/").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    output.status.success().then_some(text)
}

fn page(url: &str) -> String {
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    page
}

/// The command as a user without privileges, who may not be able to reach the target directory.
fn without_root(directory: &Path) -> Command {
    if !is_root() {
        return Command::new(ELECTRODE);
    }
    fs::set_permissions(directory, PermissionsExt::from_mode(0o755)).unwrap();
    let binary = directory.join("electrode");
    // If this process wrote the file, another test's child might still have it open.
    let copied = Command::new("cp").arg(ELECTRODE).arg(&binary).status();
    assert!(copied.unwrap().success());
    let mut command = Command::new(binary);
    command.uid(65534).gid(65534);
    command
}

/// Tries all that is printed, and returns the output of `status`.
fn try_everything(dev: &mut Dev) -> String {
    for replica in ["0", "1", "2"] {
        let row = dev.line(replica);
        let () = connect(&row[3]).set(replica, "direct").unwrap();
        assert!(page(&row[4]).starts_with("HTTP/1.1 200"));
    }
    let master: (String, u16) = redis::cmd("SENTINEL")
        .arg(&["get-master-addr-by-name", "mymaster"])
        .query(&mut dev.redis())
        .unwrap();
    let mut master = connect(&format!("{}:{}", master.0, master.1));
    assert_eq!(master.get("2"), Ok("direct".to_owned()));

    let [write, status, kill] = &dev.commands()[..] else {
        panic!("{}", dev.output());
    };
    assert_eq!(shell(write).unwrap().to_lowercase(), "ok\n");
    let status = wait_for(status, || shell(status));
    shell(kill).unwrap();
    dev.expect("; restarting it", 1);
    // If the election is slow, a replica closes its connections meanwhile.
    let greeting = wait_for("a reply", || match dev.redis().get("greeting") {
        Err(error) if error.is_io_error() => None,
        reply => Some(reply),
    });
    assert_eq!(greeting, Ok("hello".to_owned()));
    assert!(page(&dev.line("Status")[2]).starts_with("HTTP/1.1 200"));
    dev.expect("failover: replica", 1);
    dev.expect("is back", 1);
    status
}

#[test]
fn without_root_the_printed_addresses_and_commands_work() {
    let directory = tempfile::tempdir().unwrap();
    let mut dev = Dev::spawn(without_root(directory.path()), &[]).ready();
    try_everything(&mut dev);
    assert_eq!(dev.stop(Signal::SIGINT), Some(0));
}

#[test]
fn on_the_fast_path_the_printed_addresses_and_commands_work() {
    if !require_root() {
        return;
    }
    let mut dev = Dev::start(&["--accelerate"]);
    let status = try_everything(&mut dev);
    assert_eq!(status.matches("(ingress ").count(), 3, "{status}");
    assert_eq!(dev.stop(Signal::SIGKILL), None);
}

#[test]
fn one_connection_of_redis_cli_is_served_while_each_replica_is_killed_in_turn() {
    if !require_tool("redis-cli") {
        return;
    }
    let mut dev = Dev::start(&[]);
    let file = dev.directory.path().join("counted");
    let mut cli = Command::new("redis-cli");
    cli.args(["-u", &format!("redis://{}", dev.line("Redis")[1])]);
    cli.args(["-r", "-1", "-i", "0.02", "incr", "counter"]);
    let mut cli = Running::start(cli.stdout(File::create(&file).unwrap()));
    let counted = || -> Vec<u64> {
        let text = fs::read_to_string(&file).unwrap();
        text.lines().filter_map(|line| line.parse().ok()).collect()
    };
    let mut counts_on = || {
        let before = counted().len();
        wait_until("more replies", || {
            assert_eq!(cli.0.try_wait().unwrap(), None, "redis-cli has exited");
            counted().len() > before + 3
        });
    };
    counts_on();
    for replica in 0..3 {
        signal(dev.pids()[replica], Signal::SIGKILL);
        counts_on();
        dev.expect("is back", replica + 1);
    }
    assert!(counted().is_sorted_by(|one, next| one < next));
}

#[test]
fn redis_cli_is_served_through_a_new_quota_a_new_password_and_failovers() {
    if !require_tool("redis-cli") {
        return;
    }
    let mut dev = Dev::start(&[]);
    let address = dev.line("Redis").remove(1);
    let cli = |password: &str, words: &str| {
        let line = format!("redis-cli --no-auth-warning -u redis://default:{password}@{address}");
        shell(&format!("{line} {words} 2>&1")).unwrap_or_default()
    };
    assert_eq!(cli("any", "set key value"), "OK\n");
    assert_eq!(cli("any", "config set maxmemory 1"), "OK\n");
    assert!(cli("any", "set other value").starts_with("OOM"));
    assert_eq!(cli("any", "config set maxmemory 64mb"), "OK\n");
    assert_eq!(cli("any", "config set requirepass secret"), "OK\n");
    for replica in 0..3 {
        signal(dev.pids()[replica], Signal::SIGKILL);
        dev.expect("is back", replica + 1);
        assert!(cli("any", "get key").contains("NOAUTH"));
        assert_eq!(cli("secret", "get key"), "value\n");
        assert_eq!(
            cli("secret", "config get maxmemory"),
            "maxmemory\n67108864\n"
        );
    }
}

#[test]
fn the_data_survives_a_kill_of_all_replicas() {
    let mut dev = Dev::start(&[]);
    let () = dev.redis().set("key", "value").unwrap();
    for pid in dev.pids() {
        signal(pid, Signal::SIGKILL);
    }
    dev.expect("no quorum", 1);
    dev.expect("is back", 3);
    assert_eq!(dev.redis().get("key"), Ok("value".to_owned()));
}

#[test]
fn nothing_is_left_after_any_signal() {
    for (by, code) in [
        (Signal::SIGTERM, Some(0)),
        (Signal::SIGABRT, None),
        (Signal::SIGKILL, None),
    ] {
        let mut without_core = Command::new("prlimit");
        without_core.args(["--core=0", ELECTRODE]);
        let mut dev = Dev::spawn(without_core, &[]).ready();
        assert_eq!(dev.stop(by), code, "{by}");
    }
}

#[test]
fn the_data_outlasts_ctrl_c_unless_it_is_temporary() {
    let directory = tempfile::tempdir().unwrap();
    for (arguments, count) in [(&[][..], 1), (&["--temporary"], 1), (&[], 2)] {
        let mut command = Command::new(ELECTRODE);
        command.current_dir(&directory);
        let mut dev = Dev::spawn(command, arguments).ready();
        assert_eq!(dev.redis().incr("runs", 1), Ok(count));
        assert_eq!(dev.stop(Signal::SIGINT), Some(0));
    }
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
}

#[test]
fn a_data_directory_keeps_the_data_and_has_one_user() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("Ann's data");
    let arguments = ["--data-dir", path.to_str().unwrap()];
    let refusal = |arguments: &[&str], words: &str| {
        let (code, output) = Dev::refused(Command::new(ELECTRODE), arguments);
        assert!(code == Some(1) && output.contains(words), "{output}");
    };
    let mut first = Dev::start(&arguments);
    let () = first.redis().set("key", "value").unwrap();
    wait_for("the printed command", || shell(&first.commands()[1]));
    refusal(&arguments, "is in use by another `electrode dev`");
    assert_eq!(first.stop(Signal::SIGINT), Some(0));
    let mut second = Dev::start(&arguments);
    assert_eq!(second.redis().get("key"), Ok("value".to_owned()));
    second.stop(Signal::SIGTERM);

    let parent = directory.path().to_str().unwrap();
    refusal(&["--data-dir", parent], "name an empty or new directory");
    if require_root() {
        let accelerated = [&arguments[..], &["--accelerate"]].concat();
        refusal(&accelerated, "was created without --accelerate");
    }
    // Another start may help against the second failure, but not against the first.
    fs::write(path.join("r1/promise"), "").unwrap();
    refusal(&arguments, "promise are damaged");
    fs::remove_dir_all(path.join("r1")).unwrap();
    fs::write(path.join("r1"), "").unwrap();
    let (code, output) = Dev::refused(Command::new(ELECTRODE), &arguments);
    assert_eq!(code, Some(1), "{output}");
    for words in ["restarting it in 500ms", "replica 1 can't start", "data/r1"] {
        assert!(output.contains(words), "{output}");
    }
}

#[test]
fn a_busy_port_is_named_with_its_flag() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    for flag in ["--resp-port", "--http-port"] {
        let (code, output) = Dev::refused(Command::new(ELECTRODE), &[flag, &port]);
        assert_eq!(code, Some(1), "{output}");
        let named = output.contains(&format!("port {port} is in use"));
        assert!(named && output.contains(flag), "{output}");
    }
}

#[test]
fn options_that_cannot_work_are_usage_errors() {
    let directory = tempfile::tempdir().unwrap();
    for (arguments, words) in [
        (&["--accelerate"][..], "--accelerate needs root"),
        (&["--resp-port", "65533"], "at most 65532"),
        (&["--resp-port", "20000", "--http-port", "20003"], "overlap"),
    ] {
        let (code, output) = Dev::refused(without_root(directory.path()), arguments);
        assert!(code == Some(2) && output.contains(words), "{output}");
    }
}

#[test]
fn connections_beyond_the_limit_are_refused_and_the_others_are_served() {
    use std::os::fd::AsRawFd;
    use std::time::Duration;

    use nix::errno::Errno;
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    use nix::sys::socket::{MsgFlags, recv};
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    if !electrode_testkit::require(files >= 8192, "the limit of open files is below 8,192") {
        return;
    }
    setrlimit(Resource::RLIMIT_NOFILE, files, files).unwrap();
    let dev = Dev::start(&[]);
    let address = dev.line("Redis").remove(1);
    let connect = || {
        let stream = TcpStream::connect(&address).unwrap();
        let timeout = Duration::from_secs(5);
        stream.set_read_timeout(Some(timeout)).unwrap();
        stream
    };
    let receives = |mut stream: &TcpStream, expected: &[u8]| {
        let mut reply = vec![0; expected.len()];
        stream.read_exact(&mut reply).is_ok() && reply == expected
    };
    let mut others: Vec<TcpStream> = Vec::new();
    // On a busy machine a failover closes some connections, which makes room for new ones.
    wait_until("a refused connection beside a served one", || {
        others.retain(|stream| {
            let flags = MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT;
            recv(stream.as_raw_fd(), &mut [0], flags) == Err(Errno::EAGAIN)
        });
        others.resize_with(2000, connect);
        receives(&connect(), b"-ERR max number of clients reached\r\n")
            && others[0].write_all(b"SET served 1\r\n").is_ok()
            && receives(&others[0], b"+OK\r\n")
    });
    drop(others);
    wait_until("room for a new client", || {
        let client = redis::Client::open(format!("redis://{address}")).unwrap();
        let served = client.get_connection().and_then(|mut it| it.get("served"));
        served == Ok(1)
    });
}
