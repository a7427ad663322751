//! One side of the production benchmark: its servers, and clients that log in.

use std::any::Any;
use std::fs;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use electrode_lab::Host;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use tempfile::TempDir;

use super::Variant;
use crate::Options;

use crate::measured::{Measured, until_started};
use crate::network::{Link, Network};
use crate::peers::Peers;
use crate::store::connections::{Connections, Steps, Stream};
use crate::store::servers::{PORT, VALUE_BYTES, Work, command, key, peer, peer_version};
use electrode_load::Load;

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/operating/production.md"
);
pub(crate) const PASSWORD: &str = "0123456789abcdef0123456789abcdef";
const LIMIT_MIB: &str = "4096";

/// The permissions that `electrode init` gives its user.
const RULES: &str = "~* &* +@all -@admin +role -flushall -flushdb";

const CERTIFICATE: &str = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench \
    -addext subjectAltName=DNS:bench -addext basicConstraints=CA:FALSE -keyout key -out certificate && cat certificate key > tls";

/// A library that makes each sync take 2 ms longer.
const SLOW_SYNCS: &str = "cc -shared -fPIC -o slow.so -x c - <<END
#include <sys/syscall.h>
#include <unistd.h>
int fsync(int file) { usleep(2000); return syscall(SYS_fsync, file); }
int fdatasync(int file) { usleep(2000); return syscall(SYS_fdatasync, file); }
END";

/// What all sides of a variant share.
pub(crate) struct Files {
    variant: Variant,
    directory: TempDir,
    /// The page's flags, with read leases and a fixed memory limit.
    flags: Vec<String>,
}

impl Files {
    pub(in crate::store) fn make(variant: Variant) -> Result<Files> {
        let (page, directory) = (fs::read_to_string(PAGE).context(PAGE)?, TempDir::new()?);
        fs::write(
            directory.path().join("users"),
            format!("user app on >{PASSWORD} {RULES}\n"),
        )?;
        let flags =
            (page.split_once("ELECTRODE_OPTIONS=")).and_then(|(_, rest)| rest.split('"').next());
        let flags = flags.with_context(|| format!("{PAGE} has no ELECTRODE_OPTIONS"))?;
        let flags = format!("{flags} --read-leases --memory-limit-mib {LIMIT_MIB}");
        let script = match variant {
            Variant::Tls => CERTIFICATE,
            Variant::SlowDisks => SLOW_SYNCS,
            Variant::Plain | Variant::Five => "",
        };
        let made = Command::new("sh")
            .args(["-c", script])
            .current_dir(&directory)
            .output()?;
        ensure!(
            made.status.success(),
            "{}",
            String::from_utf8_lossy(&made.stderr)
        );
        let flags = flags.split_whitespace().map(Into::into).collect();
        Ok(Files {
            variant,
            directory,
            flags,
        })
    }

    /// Gives the groups that start from now on this flag too.
    pub(super) fn add_flag(&mut self, flag: &str) {
        self.flags.push(flag.into());
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn replicas(&self) -> usize {
        if self.variant == Variant::Five { 5 } else { 3 }
    }

    fn environment(&self) -> Option<(&'static str, PathBuf)> {
        (self.variant == Variant::SlowDisks).then(|| ("LD_PRELOAD", self.path("slow.so").into()))
    }

    #[allow(deprecated, reason = "the handshake isn't measured")]
    fn tls(&self) -> Result<Option<Arc<ClientConfig>>> {
        if self.variant != Variant::Tls {
            return Ok(None);
        }
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.path("certificate"))?)?;
        Ok(Some(Arc::new(
            ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
                .with_safe_default_protocol_versions()?
                .with_root_certificates(roots)
                .with_no_client_auth(),
        )))
    }
}

pub(crate) struct Side {
    primary: SocketAddr,
    client: Host,
    tls: Option<Arc<ClientConfig>>,
    /// The number of the peer's replicas.
    peers: Option<usize>,
    _processes: Box<dyn Any>,
}

fn exchange(stream: &mut Stream, commands: &str, due: &str) -> Result<()> {
    stream.write_all(commands.as_bytes())?;
    let mut came = vec![0; due.len()];
    stream.read_exact(&mut came)?;
    ensure!(
        came == due.as_bytes(),
        "the reply is {}",
        came.escape_ascii()
    );
    Ok(())
}

impl Side {
    /// A group with these programs, and perhaps another durability than adaptive.
    pub(crate) fn group(
        options: &Options,
        files: &Files,
        link: Link,
        (programs, durability): (&str, Option<&str>),
    ) -> Result<Measured> {
        let flags: Vec<&str> = files.flags.iter().map(String::as_str).collect();
        let mut launch = options
            .launch_in(durability.unwrap_or("adaptive"), programs)?
            .with(&flags)
            .with(&["--resp-users", &files.path("users")]);
        if files.variant == Variant::Tls {
            launch = launch.with(&["--resp-tls", &files.path("tls")]);
        }
        launch.environment.extend(files.environment());
        Measured::within(Network::of(link, files.replicas())?, &launch, true)
    }

    /// Such a group, with clients at its primary.
    pub(super) fn ours(
        options: &Options,
        files: &Files,
        link: Link,
        flags: (&str, Option<&str>),
    ) -> Result<Side> {
        let measured = Side::group(options, files, link, flags)?;
        let side = Side::at(files, &measured, measured.wait()?)?;
        Ok(Side {
            _processes: Box::new(measured),
            ..side
        })
    }

    /// Clients at one replica of a group.
    pub(super) fn at(files: &Files, measured: &Measured, replica: usize) -> Result<Side> {
        Ok(Side {
            primary: (measured.group.hosts[replica].ip(), PORT).into(),
            client: measured.network.client_of(replica),
            tls: files.tls()?,
            peers: None,
            _processes: Box::new(()),
        })
    }

    /// The peer, perhaps with an AOF.
    pub(super) fn peer(files: &Files, link: Link, has_log: bool) -> Result<Side> {
        let (program, _) = peer().with_context(peer_version)?;
        let port = match files.variant {
            Variant::Tls => format!(
                "--port 0 --tls-port {PORT} --tls-replication yes --tls-auth-clients no --tls-key-file \"$0/key\" \
                 --tls-cert-file \"$0/certificate\" --tls-ca-cert-file \"$0/certificate\""
            ),
            _ => format!("--port {PORT}"),
        };
        let log = if has_log {
            "--appendonly yes --appendfsync everysec"
        } else {
            ""
        };
        let peers = Peers::within(
            Network::of(link, files.replicas())?,
            PORT,
            &|index, hosts, _| {
                let replica = (index > 0).then(|| format!("--replicaof {} {PORT}", hosts[0].ip()));
                let mut command = hosts[index].command("bash");
                command.envs(files.environment()).arg("-c").arg(format!(
                "mkdir \"$0/{index}\" && exec -a redis-server {program} {port} --bind {} --save '' --protected-mode no \
                 --repl-diskless-sync-delay 0 --maxmemory {LIMIT_MIB}mb --aclfile \"$0/users\" --dir \"$0/{index}\" {log} {}",
                hosts[index].ip(),
                replica.unwrap_or_default()
            ));
                command.arg(files.directory.path());
                command
            },
        )?;
        Ok(Side {
            primary: peers.addresses[0],
            client: peers.client.clone(),
            tls: files.tls()?,
            peers: Some(files.replicas() - 1),
            _processes: Box::new(peers),
        })
    }

    fn open(&self) -> Result<Stream> {
        let primary = self.primary;
        let socket = self.client.in_namespace(|| TcpStream::connect(primary))??;
        socket.set_nodelay(true)?;
        let name = "bench".try_into()?;
        let tls = self
            .tls
            .clone()
            .map(|config| ClientConnection::new(config, name));
        let mut stream = Stream {
            socket,
            tls: tls.transpose()?.map(Box::new),
        };
        exchange(&mut stream, &command(&["AUTH", "app", PASSWORD]), "+OK\r\n")?;
        Ok(stream)
    }

    /// The primary's process.
    pub(super) fn process_id(&self) -> Result<u32> {
        let mut stream = self.open()?;
        stream.write_all(b"INFO server\r\n")?;
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        let pid = lines.find_map(|line| line.strip_prefix("process_id:")?.parse().ok());
        pid.context("INFO has no process_id")
    }

    /// Returns when every replica has so many keys.
    pub(super) fn fill(&self, keys: usize) -> Result<()> {
        let wait = |count| (format!("WAIT {count} 0\r\n"), format!(":{count}\r\n"));
        let (wait, waited) = self.peers.map(wait).unwrap_or_default();
        let settle = || {
            exchange(
                &mut self.open()?,
                &format!("SET a b\r\n{wait}"),
                &format!("+OK\r\n{waited}"),
            )
        };
        until_started("the servers", settle)?;
        let (mut stream, value) = (self.open()?, "v".repeat(VALUE_BYTES));
        for first in (0..keys).step_by(5000) {
            let commands =
                (first..first + 5000).map(|number| command(&["SET", &key(number, keys), &value]));
            exchange(
                &mut stream,
                &commands.collect::<String>(),
                &"+OK\r\n".repeat(5000),
            )?;
        }
        settle()
    }

    /// The peer's writes wait for a majority.
    pub(super) fn adapt(&self, work: Work, steps: &Steps) -> Steps {
        let Some(replicas) = self
            .peers
            .filter(|_| matches!(work, Work::Set | Work::Creation))
        else {
            return steps.clone();
        };
        let wait = command(&["WAIT", &(replicas / 2).to_string(), "0"]);
        Steps {
            commands: steps
                .commands
                .iter()
                .map(|step| [step, &*wait].concat())
                .collect(),
            answers: format!("{}:#\r\n", steps.answers),
        }
    }

    pub(super) fn load(&self, connections: usize, steps: Steps) -> Result<Load> {
        let streams: Vec<Stream> = (0..connections)
            .map(|_| self.open())
            .collect::<Result<_>>()?;
        let mut load = Load::default();
        load.add(Box::new(Connections::new(streams, steps)?))?;
        Ok(load)
    }
}
