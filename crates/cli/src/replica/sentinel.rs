//! The flags by which Redis clients find the master: `--resp-roles`, `--resp-announce` and `--resp-sentinel`.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, bail};
use electrode_config::text;
use electrode_redis_machine::acl::Users;
use electrode_redis_machine::settings::password_rule;
use electrode_redis_server::Addresses;

use super::Replica;
use super::credentials::{SENTINEL_PASSWORD, named_or_secret};

/// The longest password, in bytes.
const PASSWORD_BYTES: usize = 512;

/// The replica's Redis ports; `None` without `--resp`.
pub(super) fn addresses(arguments: &Replica) -> anyhow::Result<Option<Addresses>> {
    for (option, given) in [
        (
            "--resp-sentinel-announce",
            arguments.resp_sentinel_announce.is_some(),
        ),
        (
            "--resp-sentinel-password-file",
            arguments.resp_sentinel_password_file.is_some(),
        ),
    ] {
        if given && arguments.resp_sentinel.is_none() {
            bail!("{option} is given, but no --resp-sentinel");
        }
    }
    let Some(data) = arguments.resp else {
        return Ok(None);
    };
    if let Some(sentinel) = arguments.resp_sentinel {
        if sentinel == data && data.port() != 0 {
            bail!(
                "--resp-sentinel {sentinel} is the address of --resp: give it another port, such as 26379"
            );
        }
        if data.ip().is_loopback()
            && !sentinel.ip().is_loopback()
            && arguments.resp_announce.is_none()
        {
            bail!(
                "--resp-sentinel {sentinel} would direct other machines to --resp {data}: bind both to loopback or \
                 neither, or give --resp-announce"
            );
        }
    }
    Ok(Some(Addresses {
        data,
        announced: arguments.resp_announce.clone(),
        sentinel: arguments.resp_sentinel,
        sentinel_announced: arguments.resp_sentinel_announce.clone(),
        has_roles: arguments.resp_roles,
    }))
}

/// A port on all addresses is announced with the replica's own, so it has to listen there.
pub(super) fn check_family(
    arguments: &Replica,
    in_cluster: bool,
    own: SocketAddr,
) -> anyhow::Result<()> {
    let data = arguments.resp.filter(|it| it.ip() == Ipv4Addr::UNSPECIFIED);
    if let (Some(data), true, None) = (
        data,
        (arguments.resp_roles || in_cluster) && own.is_ipv6(),
        &arguments.resp_announce,
    ) {
        bail!(
            "{}--resp {data} doesn't listen on this replica's address {}: use [::]:{}, or give --resp-announce",
            if in_cluster { "" } else { "--resp-roles: " },
            own.ip(),
            data.port()
        );
    }
    Ok(())
}

/// The users of the Sentinel port.
pub(super) fn users(arguments: &Replica) -> anyhow::Result<Users> {
    let named = &arguments.resp_sentinel_password_file;
    let file = named_or_secret(named, SENTINEL_PASSWORD);
    let Some(file) = file.filter(|_| arguments.resp_sentinel.is_some()) else {
        return Ok(Users::default());
    };
    let place = format!("the Sentinel password file {}", file.display());
    let bytes = text::read_bytes(&file, text::MAX_BYTES).context(place.clone())?;
    let bytes = text::normalize(&bytes);
    let password = bytes.trim_ascii();
    if password.is_empty() || password.len() > PASSWORD_BYTES || password.contains(&b'\n') {
        bail!("{place}: expected one line with a password of 1 to {PASSWORD_BYTES} bytes");
    }
    let rule = String::from_utf8(password_rule(password))?;
    Ok(Users::parse(&format!("user default on {rule} &* +@all"))?)
}
