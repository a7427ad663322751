//! Three servers with Sentinel ports, each on a host of its own, and their failures.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use electrode_lab::{Child, Host, HostFaults as _, HostOptions, Link, TestGroup, slowness};
use electrode_testkit::is_installed;

use crate::launch;

pub(super) const DATA_PORT: u16 = 6379;
pub(super) const SENTINEL_PORT: u16 = 26379;
pub(super) const PASSWORD: &str = "data";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// With a password for the data.
    Ours,
    /// With TLS, names, and a password for Sentinel too.
    OursWithTls,
    /// Valkey, or else Redis, with a Sentinel beside each server.
    Peer,
}

/// What happens to the primary. It is the first in the clients' lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Failure {
    Kill,
    /// It hands over, so that clients may stay at a backup, and is then killed.
    KillFormer,
    Stop,
    /// It reaches no other replica. Clients reach all.
    CutOff,
    /// The same, and for a while clients reach only it. The gap counts from the end of that.
    Minority,
    /// It restarts without its state, and can't finish its recovery.
    Recovering,
    HandOver,
    /// `electrode member replace` moves it to the spare host.
    Replace,
}

impl Failure {
    pub(super) const ALL: [Failure; 8] = [
        Failure::Kill,
        Failure::KillFormer,
        Failure::Stop,
        Failure::CutOff,
        Failure::Minority,
        Failure::Recovering,
        Failure::HandOver,
        Failure::Replace,
    ];
}

pub(super) struct Servers {
    pub(super) kind: Kind,
    /// The peer's server and Sentinel on each host.
    peers: Vec<[Child; 2]>,
    /// The replicas' hosts, and a spare one.
    hosts: Vec<Host>,
    pub(super) group: TestGroup,
}

impl Servers {
    /// `None` without root.
    pub(super) fn start(kind: Kind) -> Option<Servers> {
        let launch = launch(slowness()).accelerate("all");
        let group = TestGroup::in_namespaces(3, false, HostOptions::default(), &launch)?;
        let hosts = [&group.hosts[..], &[group.lab.host("r3").unwrap()]].concat();
        let mut servers = Servers {
            kind,
            peers: Vec::new(),
            hosts,
            group,
        };
        let names = (servers.hosts.iter()).map(|it| format!("{} {}.test\n", it.ip(), it.name()));
        fs::write(servers.file("hosts"), names.collect::<String>()).unwrap();
        match kind {
            Kind::Peer => servers.start_peers(),
            _ => servers.start_replicas(),
        }
        Some(servers)
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.group.lab.scratch().join(name)
    }

    /// How clients name the hosts. The spare one is last.
    pub(super) fn names(&self) -> Vec<String> {
        let name = |host: &Host| match self.kind {
            Kind::OursWithTls => format!("{}.test", host.name()),
            _ => host.ip().to_string(),
        };
        self.hosts.iter().map(name).collect()
    }

    /// A command on the clients' host, which knows the names.
    pub(super) fn command(&self, program: &Command) -> Command {
        // It runs in a mount namespace of its own.
        let mut command = self.group.client.command("sh");
        command.args(["-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#]);
        command
            .arg(self.file("hosts"))
            .arg(program.get_program())
            .args(program.get_args());
        command.envs(
            program
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        command.stdin(Stdio::null());
        command
    }

    fn make_certificates(&self) {
        let script = "new='openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -days 2'
            $new -subj /CN=authority -keyout ca.key -out ca.pem -addext keyUsage=keyCertSign
            $new -subj /CN=server -keyout key.pem -out chain.pem -CA ca.pem -CAkey ca.key \
                -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:r0.test,DNS:r1.test,DNS:r2.test,DNS:r3.test
            cat chain.pem key.pem > server.pem";
        let made = Command::new("sh")
            .args(["-ec", script])
            .current_dir(self.file(""))
            .output();
        assert!(made.as_ref().unwrap().status.success(), "{made:?}");
    }

    fn start_replicas(&mut self) {
        let users = format!("user default on >{PASSWORD} ~* &* +@all\n");
        fs::write(self.file("users"), users).unwrap();
        if self.kind == Kind::OursWithTls {
            fs::write(self.file("password"), "watch\n").unwrap();
            self.make_certificates();
        }
        for index in 0..3 {
            self.configure(index);
        }
        self.group.start_all().unwrap();
        self.group.wait_ready();
        self.wait_for_master(0);
    }

    fn configure(&mut self, index: usize) {
        let file = |option: &str, name: &str| format!("--{option}={}", self.file(name).display());
        let mut options = vec![
            format!("--resp=0.0.0.0:{DATA_PORT}"),
            format!("--resp-sentinel=0.0.0.0:{SENTINEL_PORT}"),
            "--resp-roles".into(),
            file("resp-users", "users"),
        ];
        if self.kind == Kind::OursWithTls {
            options.push(format!("--resp-announce={}", self.names()[index]));
            options.push(file("resp-tls", "server.pem"));
            options.push(file("resp-sentinel-password-file", "password"));
        }
        self.group.launch_mut(index).arguments.extend(options);
    }

    /// Makes this replica the primary, and waits until the others follow it.
    fn wait_for_master(&self, index: usize) {
        self.group.poll("the roles", || {
            if self.group.primary() != index {
                let _ = self
                    .group
                    .run(&["transfer-primary", "--to", &index.to_string()]);
            }
            let follows = |at| self.ask(at, DATA_PORT, "role").starts_with("slave");
            (0..3).all(|at| follows(at) == (at != index)).then_some(())
        });
    }

    fn start_peers(&mut self) {
        let master = self.hosts[0].ip();
        for index in 0..3 {
            let mut lines = format!(
                "port {DATA_PORT}\nsave \"\"\nrepl-diskless-sync-delay 0\nrequirepass {PASSWORD}\nmasterauth {PASSWORD}\n"
            );
            if index > 0 {
                lines += &format!("replicaof {master} {DATA_PORT}\n");
            }
            let server = self.start_peer(index, "redis-server", &lines);
            let sentinel = format!(
                "port {SENTINEL_PORT}\nsentinel monitor mymaster {master} {DATA_PORT} 2\n\
                 sentinel auth-pass mymaster {PASSWORD}\nsentinel down-after-milliseconds mymaster 1000\n\
                 sentinel failover-timeout mymaster 3000\n"
            );
            self.peers
                .push([server, self.start_peer(index, "redis-sentinel", &sentinel)]);
        }
        self.group.poll("the Sentinels", || {
            let knows = |at| {
                self.ask(at, SENTINEL_PORT, "info sentinel")
                    .contains("slaves=2,sentinels=3")
            };
            (0..3).all(knows).then_some(())
        });
    }

    fn start_peer(&self, index: usize, name: &str, lines: &str) -> Child {
        let directory = self.file(&format!("{name}-{index}"));
        fs::create_dir(&directory).unwrap();
        fs::write(
            directory.join("conf"),
            format!("protected-mode no\n{lines}"),
        )
        .unwrap();
        let program = if is_installed("valkey-server") {
            "valkey-server"
        } else {
            "redis-check-rdb"
        };
        // It chooses what it does by its name.
        let mut command = self.hosts[index].command("bash");
        command.args(["-c", &format!("exec -a {name} {program} conf")]);
        command.current_dir(directory).stdout(Stdio::null());
        self.hosts[index].spawn(command).unwrap()
    }

    /// What `redis-cli` prints.
    fn ask(&self, index: usize, port: u16, line: &str) -> String {
        let mut cli = Command::new("redis-cli");
        cli.args(["-h", &self.names()[index], "-p", &port.to_string()]);
        if port == DATA_PORT {
            cli.env("REDISCLI_AUTH", PASSWORD);
        }
        if self.kind == Kind::OursWithTls {
            cli.args(["--tls", "--cacert"]).arg(self.file("ca.pem"));
        }
        let output = self.command(cli.args(line.split(' '))).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    /// A set as the majority has it.
    pub(super) fn members(&self, key: &str) -> BTreeSet<u64> {
        self.group.poll("the set", || {
            let is_master = |at: &usize| self.ask(*at, DATA_PORT, "role").starts_with("master");
            let at = if self.kind == Kind::Peer {
                (1..3).find(is_master)?
            } else {
                1
            };
            let members = self.ask(at, DATA_PORT, &format!("smembers {key}"));
            let members: Option<BTreeSet<u64>> =
                members.lines().map(|it| it.parse().ok()).collect();
            members.filter(|it| !it.is_empty())
        })
    }

    /// Cuts or mends the links between a host and replicas 1 and 2.
    fn cut(&self, host: &Host, cut: bool) {
        let link = Link {
            cut,
            ..Link::default()
        };
        for other in &self.hosts[1..3] {
            other.set_link(host, link).unwrap();
            host.set_link(other, link).unwrap();
        }
    }

    fn succeeds(&self, words: &[&str]) {
        let output = self.group.run(words);
        assert!(output.status.success(), "{output:?}");
    }

    /// Returns the time from which the gap counts.
    pub(super) fn fail(&mut self, failure: Failure) -> Instant {
        let first = self.hosts[0].clone();
        if self.kind != Kind::Peer {
            self.wait_for_master(0);
        }
        if failure == Failure::KillFormer {
            self.wait_for_master(1);
        }
        // The first call loads the injectors, which takes a while.
        self.cut(&first, false);
        let since = Instant::now();
        match (failure, self.peers.first_mut()) {
            (Failure::Kill, Some(peer)) => peer.iter_mut().for_each(|it| it.kill().unwrap()),
            (Failure::Stop, Some(peer)) => peer.iter().for_each(|it| it.pause().unwrap()),
            (Failure::Kill | Failure::KillFormer, _) => self.group.kill(0),
            (Failure::Stop, _) => self.group.pause(0),
            (Failure::CutOff, _) => self.cut(&first, true),
            (Failure::Minority, _) => {
                self.cut(&first, true);
                self.cut(&self.group.client, true);
                std::thread::sleep(Duration::from_secs(3));
                self.cut(&self.group.client, false);
                return Instant::now();
            }
            (Failure::Recovering, _) => {
                self.cut(&first, true);
                self.group.kill(0);
                self.group.spawn(0);
            }
            (Failure::HandOver, _) => self.succeeds(&["transfer-primary"]),
            (Failure::Replace, _) => self.replace(),
        }
        since
    }

    fn replace(&mut self) {
        let spare = self.hosts[3].clone();
        let address = SocketAddr::new(spare.ip(), self.group.addresses[0].port()).to_string();
        self.succeeds(&["member", "add", &address]);
        let members = self.group.run(&["member", "list", "--as-config"]).stdout;
        fs::write(self.group.config(), members).unwrap();
        self.group
            .add(spare, false, 3, &launch(slowness()))
            .unwrap();
        self.configure(3);
        self.group.spawn(3);
        self.succeeds(&["member", "replace", "0", &address]);
        assert_eq!(self.group.wait_exit(0), Some(2));
        // The next failover may choose it, although no Sentinel client was told its address.
        self.succeeds(&["transfer-primary", "--to", "3"]);
    }
}
