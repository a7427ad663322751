//! What XDP needs from a driver, and what it costs the host. The facts are those of the drivers' sources in Linux 6.12.

use std::path::Path;

/// Attaching or detaching an XDP program restarts their queues.
const RESETTING: [&str; 6] = ["bnxt_en", "ena", "i40e", "ice", "ixgbe", "mlx5_core"];

const INTERFACES: &str = "/sys/class/net";

/// The name of an interface's driver.
pub(super) fn driver(interface: &str) -> Option<String> {
    driver_in(Path::new(INTERFACES), interface)
}

fn driver_in(root: &Path, interface: &str) -> Option<String> {
    let link = root.join(interface).join("device/driver");
    Some(link.read_link().ok()?.file_name()?.to_str()?.to_owned())
}

/// The remedy if such a driver has refused a native program.
pub(super) fn remedy(driver: &str, name: &str, mtu: u32) -> Option<String> {
    let (card, most, more) = match driver {
        "ena" => ("ENA", 3498, " (before driver release 2.17)".to_owned()),
        "gve" => ("gVNIC", 2000, format!("; ethtool -K {name} lro off")),
        "hv_netvsc" => return Some(format!("for Hyper-V: ethtool -K {name} lro off")),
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

/// The driver of this interface, or of one below it, that resets its link for an XDP program.
pub(super) fn resetting(interface: &str) -> Option<String> {
    resetting_in(Path::new(INTERFACES), interface)
}

fn resetting_in(root: &Path, interface: &str) -> Option<String> {
    let own = driver_in(root, interface).filter(|driver| RESETTING.contains(&&**driver));
    own.or_else(|| {
        let mut entries = root.join(interface).read_dir().ok()?.flatten();
        entries.find_map(|entry| {
            let name = entry.file_name();
            resetting_in(root, name.to_str()?.strip_prefix("lower_")?)
        })
    })
}

/// The modes of XDP to try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trial {
    Neither,
    Native,
    Both,
}

/// The modes that are known to leave the host as it was. Generic XDP turns LRO off for good, in lower devices too.
pub(super) fn harmless(name: &str, kind: Option<&str>, driver: Option<&str>) -> Trial {
    match (name, kind, driver) {
        ("lo", ..) | (_, Some("veth"), _) => Trial::Both,
        (.., Some("virtio_net")) => Trial::Native,
        _ => Trial::Neither,
    }
}

/// Why TC ingress is the default on this kind of device.
pub(super) fn why_tc(kind: Option<&str>, resetting: Option<&str>) -> String {
    let why = match (kind, resetting) {
        (Some("veth"), _) => {
            "XDP would turn off the other end's segmentation offload, and miss packets that the host redirects"
        }
        (Some("netkit" | "vlan" | "bridge"), _) => "this kind of device has no native XDP",
        (_, Some(driver)) => {
            return format!("with {driver}, XDP would reset the link at each start and stop");
        }
        _ => "it resets no link, and runs beside other groups and programs",
    };
    why.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bond_resets_the_link_if_one_of_its_cards_does() {
        let root = tempfile::tempdir().unwrap();
        for (name, driver) in [("eth0", "virtio_net"), ("eth1", "ice")] {
            let device = root.path().join(name).join("device");
            std::fs::create_dir_all(&device).unwrap();
            std::os::unix::fs::symlink(format!("../{driver}"), device.join("driver")).unwrap();
            std::fs::create_dir_all(root.path().join(format!("bond0/lower_{name}"))).unwrap();
        }
        let found = ["eth0", "eth1", "bond0"].map(|name| resetting_in(root.path(), name));
        assert_eq!(found, [None, Some("ice".into()), Some("ice".into())]);
        assert!(why_tc(Some("bond"), found[2].as_deref()).starts_with("with ice, XDP"));
    }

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
