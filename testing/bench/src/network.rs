//! The hosts of one system that is measured, and the links between them.

mod switch;
mod tap;

use std::time::Duration;

use anyhow::{Context as _, Result};
use electrode_lab::{Host, HostOptions, Lab, Loaded};

use crate::measured::REPLICAS;
use switch::Switch;

/// How the hosts are joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    /// Veth pairs that carry what XDP sends.
    Lan,
    /// Veth pairs without any XDP program, so that segmentation offloads work.
    Veth,
    /// As [`Link::Lan`], and each server has an XDP program that passes everything.
    Filtered,
    /// A delay line.
    Zones(Zones),
}

/// The properties of a delay line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Zones {
    pub(crate) round_trip: Duration,
    pub(crate) mtu: u32,
    /// Lost frames of a million. A frame that is segmented later counts as one.
    pub(crate) loss: u64,
}

/// How the link to one host differs from the others of a delay line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shape {
    /// Its bandwidth; 0 is unlimited.
    pub(crate) mbit: u64,
    pub(crate) delay: Duration,
    pub(crate) is_down: bool,
}

/// Fields are dropped in this order.
pub(crate) struct Network {
    pub(crate) servers: Vec<Host>,
    pub(crate) client: Host,
    pub(crate) observer: Host,
    switch: Option<Switch>,
    _filters: Vec<Loaded>,
    pub(crate) lab: Lab,
}

impl Network {
    pub(crate) fn new(link: Link) -> Result<Network> {
        Network::of(link, REPLICAS)
    }

    /// The same with so many servers.
    pub(crate) fn of(link: Link, servers: usize) -> Result<Network> {
        let lab = Lab::new("bench").context("making network namespaces")?;
        let options = HostOptions {
            xdp_tx: matches!(link, Link::Lan | Link::Filtered),
            ..HostOptions::default()
        };
        let servers = (0..servers).map(|index| lab.host_with(&format!("r{index}"), options));
        let servers: Vec<Host> = servers.collect::<Result<_, _>>()?;
        let client = lab.host_with("client", options)?;
        let observer = lab.host_with("observer", options)?;
        let filtered = servers.iter().filter(|_| link == Link::Filtered);
        let filters = filtered
            .map(Host::filter_ingress)
            .collect::<Result<_, _>>()?;
        let switch = match link {
            Link::Zones(zones) => Some(Switch::start(
                servers.iter().chain([&client, &observer]),
                zones,
            )?),
            _ => None,
        };
        Ok(Network {
            servers,
            client,
            observer,
            switch,
            _filters: filters,
            lab,
        })
    }

    /// Changes the link to a server.
    pub(crate) fn shape(&self, server: usize, shape: Shape) -> Result<()> {
        let switch = self.switch.as_ref().context("it is no delay line")?;
        switch.shapes.lock().expect("nothing panics with it")[server] = shape;
        Ok(())
    }

    /// Where the load comes from. Across zones that is the primary's own.
    pub(crate) fn client_of(&self, primary: usize) -> Host {
        self.switch
            .as_ref()
            .map_or(&self.client, |_| &self.servers[primary])
            .clone()
    }
}
