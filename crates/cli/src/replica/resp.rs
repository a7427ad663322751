//! `--resp`: Redis's protocol in front of the group, on threads of its own.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, bail};
use electrode::{Durability, without_signals};
use electrode_config::text::{self, Comments};
use electrode_replica::key_files::read_client_keys;
use electrode_resp::tls::Tls;
use electrode_resp::users::Users;
use electrode_resp::{Server, Settings};
use electrode_wire::ClientKey;

use super::Replica;
use super::app::App;
use super::key::{client_keys, is_none};

/// Most clients at a time.
const CONNECTIONS: usize = 10_000;

/// The front as the command line describes it.
pub(super) struct Front {
    address: SocketAddr,
    users: Users,
    tls: Option<Tls>,
    quota: u64,
    timeout_factor: u32,
    /// The key with which it speaks to the group.
    key: Option<ClientKey>,
}

/// The front is a client of the group like others: it takes a key that may do everything.
fn own_key(arguments: &Replica) -> anyhow::Result<Option<ClientKey>> {
    let credentials = std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from);
    let file = client_keys(arguments.client_keys.clone(), credentials.as_deref());
    let Some(file) = file else {
        return Ok(None);
    };
    let name = file.display();
    let keys = read_client_keys(&file).with_context(|| format!("the keys of clients, {name}"))?;
    match keys.unrestricted() {
        Some(key) => Ok(Some(key.clone())),
        None if keys.anyone => Ok(None),
        None => bail!("--resp needs a key that may do everything, and {name} has none"),
    }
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
                let text = text.with_context(|| format!("the file of users {name}"))?;
                if text.trim().eq_ignore_ascii_case("none") {
                    Users::default()
                } else {
                    Users::parse(&text).with_context(|| format!("the file of users {name}"))?
                }
            }
        };
        let quota = arguments.quota_mib.map_or(0, |mib| u64::from(mib) << 20);
        Ok(Some(Front {
            address,
            users,
            tls: tls(arguments)?,
            quota,
            timeout_factor: arguments.timeout_factor.into(),
            key: own_key(arguments)?,
        }))
    }

    /// Begins to serve, for the group of this replica.
    pub(super) fn start(
        self,
        replicas: &[SocketAddr],
        durability: Durability,
    ) -> anyhow::Result<Server> {
        let settings = Settings {
            users: self.users,
            connections: CONNECTIONS,
            replicas: replicas.len(),
            on_disk: durability == Durability::Disk,
            quota: self.quota,
        };
        let mut group = electrode_client::Options::new(replicas.to_vec());
        group.key = self.key;
        // A command has to outlast a failover.
        group.deadline *= self.timeout_factor;
        let encrypted = self.tls.is_some();
        let server = without_signals(|| Server::start(self.address, settings, self.tls, group))??;
        tracing::info!(
            encrypted,
            "clients of Redis are served at {}",
            server.address()
        );
        Ok(server)
    }
}
