//! Where a replica listens for Redis clients, and what it announces of that.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use electrode_redis_machine::settings::ports::{Address, Announced, Ports};

/// The Redis ports of a replica, as its flags give them.
#[derive(Clone, Debug)]
pub struct Addresses {
    /// Where it listens for commands.
    pub data: SocketAddr,
    /// Where clients reach that port, if that differs.
    pub announced: Option<Announced>,
    /// Where it listens as a Sentinel.
    pub sentinel: Option<SocketAddr>,
    /// Where clients reach that port. By default it has the host of `announced`.
    pub sentinel_announced: Option<Announced>,
    /// Whether it reports the role of a replica while it is a backup.
    pub has_roles: bool,
}

impl Addresses {
    /// Whether all clients reach the port for commands by the announced host.
    pub(super) fn has_one_host(&self) -> bool {
        self.announced.is_some() || !self.data.ip().is_unspecified()
    }

    /// What a replica with this address in the group announces.
    pub(super) fn ports(&self, replica: IpAddr) -> Ports {
        let reached = |bound: SocketAddr| match bound.ip().is_unspecified() {
            true => SocketAddr::new(replica, bound.port()),
            false => bound,
        };
        let is_loopback = |bound| reached(bound).ip().to_canonical().is_loopback();
        let is_local = self.announced.is_none() && is_loopback(self.data);
        let sentinel = self.sentinel.and_then(|bound| {
            let port = bound.port();
            match (&self.sentinel_announced, &self.announced) {
                (Some(announced), _) => Some(announced.or_port(port)),
                // It is for the clients of its machine only.
                _ if is_loopback(bound) && !is_loopback(self.data) => None,
                (None, Some(announced)) => Some(Address {
                    port,
                    ..announced.or_port(port)
                }),
                (None, None) => Some(reached(bound).into()),
            }
        });
        Ports {
            data: match &self.announced {
                Some(announced) => announced.or_port(self.data.port()),
                None => reached(self.data).into(),
            },
            sentinel,
            has_roles: self.has_roles,
            // Replicas that reach each other on loopback share a machine.
            only_at: is_local.then_some(match replica.is_loopback() {
                true => Ipv4Addr::LOCALHOST.into(),
                false => replica,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_announces_addresses_that_clients_can_use() {
        // The four flags, and then the two announced addresses and the machine.
        for case in [
            "0.0.0.0:1 - 0.0.0.0:2 - = 10.0.0.1:1 10.0.0.1:2 -",
            "10.9.0.1:1 - 127.0.0.1:2 - = 10.9.0.1:1 - -",
            "127.0.0.1:1 - 127.0.0.1:2 - = 127.0.0.1:1 127.0.0.1:2 10.0.0.1",
            "127.0.0.1:1 a:7 127.0.0.1:2 - = a:7 a:2 -",
            "[::]:1 a [::]:2 b:8 = a:1 b:8 -",
        ] {
            let words: Vec<_> = case.split(' ').collect();
            let addresses = Addresses {
                data: words[0].parse().unwrap(),
                announced: words[1].parse().ok(),
                sentinel: words[2].parse().ok(),
                sentinel_announced: words[3].parse().ok(),
                has_roles: true,
            };
            let ports = addresses.ports([10, 0, 0, 1].into());
            let found = [
                ports.data.to_string(),
                ports.sentinel.map_or("-".into(), |it| it.to_string()),
                ports.only_at.map_or("-".into(), |it| it.to_string()),
            ];
            assert_eq!(found, words[5..], "{case}");
        }
    }
}
