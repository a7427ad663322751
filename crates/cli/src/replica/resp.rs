//! `--resp`: Redis's protocol in the replica's event loop.

use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::PathBuf;

use anyhow::{Context, bail};
use electrode::{Durability, without_signals};
use electrode_config::text::{self, Comments};
use electrode_redis_machine::acl::Users;
use electrode_redis_server::net::tls::Tls;
use electrode_redis_server::{Machine, Server, Settings};
use electrode_replica::key_files::read_client_keys;
use electrode_replica::{Local, PolledFront};
use electrode_vr::Time;

use super::Replica;
use super::app::App;
use super::key::{client_keys, is_none};

/// The front as the command line describes it.
pub(super) struct Front {
    address: SocketAddr,
    users: Users,
    tls: Option<Tls>,
    quota: u64,
    timeout_factor: u32,
    master_name: String,
}

/// A backup's front is a client of the primary like others: it needs a key that may do everything.
fn check_key(arguments: &Replica) -> anyhow::Result<()> {
    let credentials = std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from);
    let file = client_keys(arguments.client_keys.clone(), credentials.as_deref());
    let Some(file) = file else {
        return Ok(());
    };
    let name = file.display();
    let keys = read_client_keys(&file).with_context(|| format!("the client keys file {name}"))?;
    if keys.unrestricted().is_none() && !keys.anyone {
        bail!("--resp needs an unrestricted client key, and {name} has none");
    }
    Ok(())
}

/// A file that systemd passes to the service.
fn credential(name: &str) -> Option<PathBuf> {
    let directory = PathBuf::from(std::env::var_os("CREDENTIALS_DIRECTORY")?);
    Some(directory.join(name)).filter(|file| file.exists())
}

/// The certificate, if connections are to be encrypted.
fn tls(arguments: &Replica) -> anyhow::Result<Option<Tls>> {
    let file = arguments.resp_tls.clone();
    let unit = || credential("resp-tls").filter(|file| !is_none(file));
    let Some(file) = file.or_else(unit) else {
        if arguments.resp_tls_clients.is_some() {
            bail!("--resp-tls-clients is given, but no --resp-tls");
        }
        return Ok(None);
    };
    let tls = Tls::load(file, arguments.resp_tls_clients.clone());
    Ok(Some(tls.context("the certificate for --resp")?))
}

impl Front {
    /// `None` if it isn't asked for.
    pub(super) fn new(arguments: &Replica) -> anyhow::Result<Option<Front>> {
        let Some(address) = arguments.resp else {
            for (option, given) in [
                ("--resp-users", arguments.resp_users.is_some()),
                ("--resp-master-name", arguments.resp_master_name.is_some()),
                ("--resp-tls", arguments.resp_tls.is_some()),
                ("--resp-tls-clients", arguments.resp_tls_clients.is_some()),
            ] {
                if given {
                    bail!("{option} is given, but no --resp");
                }
            }
            return Ok(None);
        };
        if arguments.app != App::Kv {
            bail!("--resp needs --app kv");
        }
        let users = match arguments
            .resp_users
            .clone()
            .or_else(|| credential("resp-users"))
        {
            None => Users::default(),
            Some(file) => {
                let name = file.display();
                let text = text::read(&file, Comments::Separate);
                let text = text.with_context(|| format!("the users file {name}"))?;
                if text.trim().eq_ignore_ascii_case("none") {
                    Users::default()
                } else {
                    Users::parse(&text).with_context(|| format!("the users file {name}"))?
                }
            }
        };
        check_key(arguments)?;
        let quota = arguments.quota_mib.map_or(0, |mib| u64::from(mib) << 20);
        Ok(Some(Front {
            address,
            users,
            tls: tls(arguments)?,
            quota,
            timeout_factor: arguments.timeout_factor.into(),
            master_name: (arguments.resp_master_name.clone())
                .unwrap_or(Settings::default().master_name),
        }))
    }

    /// Listens, for the replica with this address and this store.
    pub(super) fn start(
        self,
        replica: SocketAddr,
        durability: Durability,
        machine: Machine,
    ) -> anyhow::Result<Port> {
        let defaults = Settings::default();
        let settings = Settings {
            users: self.users,
            on_disk: durability == Durability::Disk,
            quota: self.quota,
            timeout: defaults.timeout * self.timeout_factor,
            master_name: self.master_name,
            ..defaults
        };
        let encrypted = self.tls.is_some();
        let server = without_signals(|| {
            Server::start([self.address, replica], settings, self.tls, machine)
        })??;
        tracing::info!(encrypted, "serving Redis clients at {}", server.address());
        Ok(Port(server))
    }
}

/// The server as the replica's event loop takes it.
pub(super) struct Port(Server);

impl AsFd for Port {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl PolledFront for Port {
    fn poll(&mut self, replica: Local<'_>) {
        self.0.poll(replica);
    }

    fn deadline(&self) -> Option<Time> {
        self.0.deadline()
    }

    fn follows_log(&self) -> bool {
        self.0.follows_log()
    }
}

impl electrode_replica::Front for Port {
    fn on_readable(&mut self) {
        self.0.on_readable();
    }
}
