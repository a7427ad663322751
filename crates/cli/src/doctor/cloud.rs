//! What the drivers of the clouds' network cards need for native XDP.

use std::path::Path;

use super::finding::Finding;

/// The name of an interface's driver.
pub(super) fn driver(interface: &str) -> Option<String> {
    let link = Path::new("/sys/class/net")
        .join(interface)
        .join("device/driver");
    Some(link.read_link().ok()?.file_name()?.to_str()?.to_owned())
}

/// The remedy if such a driver has refused a native program.
pub(super) fn remedy(driver: &str, name: &str, mtu: u32) -> Option<String> {
    let (card, most, more) = match driver {
        "ena" => ("ENA", 3498, " (before driver release 2.17)".to_owned()),
        "gve" => ("gVNIC", 2000, format!("; ethtool -K {name} lro off")),
        _ => return None,
    };
    let shorter = match mtu > most {
        true => format!("ip link set dev {name} mtu {most}; "),
        false => String::new(),
    };
    Some(format!(
        "for {card}: {shorter}use at most half of the queues that `ethtool -l {name}` shows, with `ethtool -L`{more}"
    ))
}

/// What an operator of such a card should expect.
pub(super) fn note(driver: &str) -> Option<Finding> {
    let detail =
        "attaching a program restarts the queues, so each start of a replica interrupts traffic";
    (driver == "ena").then(|| Finding::note("ENA", detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_card_gets_its_own_limits() {
        let jumbo = remedy("ena", "ens5", 9001).unwrap();
        assert!(
            jumbo.contains("ens5 mtu 3498") && jumbo.contains("half of the queues"),
            "{jumbo}"
        );
        let usual = remedy("gve", "ens4", 1460).unwrap();
        assert!(
            usual.contains("ens4 lro off") && !usual.contains("mtu"),
            "{usual}"
        );
        assert!(remedy("gve", "ens4", 3000).unwrap().contains("mtu 2000"));
        assert_eq!(
            (remedy("virtio_net", "eth0", 9001), driver("lo")),
            (None, None)
        );
    }
}
