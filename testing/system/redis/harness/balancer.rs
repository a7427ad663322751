//! HAProxy, which gives each connection to the next replica.

use std::net::{SocketAddr, TcpStream};

use electrode_lab::{TestGroup, wait_for};

use super::Addresses;
use crate::Running;
use crate::setup::{self, HTTP_PORT, Part};

/// It listens on the first replica's host, which the group's certificate names.
pub(super) const PORT: u16 = 16370;

pub(super) fn start(group: &TestGroup, addresses: Addresses) -> Running {
    let address = SocketAddr::new(addresses.0[0].ip(), PORT);
    let mut command = group.hosts[0].command("haproxy");
    command
        .args(["-db", "-f"])
        .arg(crate::redis::programs::source("clients/one_address.cfg"));
    command.envs(
        ["A", "B", "C"]
            .into_iter()
            .zip(addresses.0.map(|it| it.to_string())),
    );
    command.envs([
        ("ADDRESS", address.to_string()),
        ("HTTP_PORT", HTTP_PORT.to_string()),
    ]);
    command.envs((!setup::has(Part::RoundRobin)).then_some(("BALANCE", "source")));
    let running = Running::start(&mut command);
    wait_for("HAProxy", || {
        group
            .client
            .in_namespace(|| TcpStream::connect(address).ok())
            .unwrap()
    });
    running
}
