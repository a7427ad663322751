//! Whose a program is that other software attached.

use std::fmt::{self, Display, Formatter};
use std::fs;
use std::path::Path;

use aya::programs::links::LinkType;
use aya::programs::{loaded_links, loaded_programs};

/// An attached XDP program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    /// Its name; `?` if the kernel doesn't tell.
    pub name: String,
    /// The links that attach it to interfaces. None if netlink attached it.
    pub links: Vec<u32>,
    /// The processes that hold the program or its link, as `name (pid)`. None if the program was
    /// attached by netlink or is pinned, or if this process may not look.
    pub holders: Vec<String>,
    /// Whether it runs in the stack, and not in the driver.
    pub is_generic: bool,
}

impl Foreign {
    /// The program with this id.
    pub(super) fn of(id: u32, is_generic: bool) -> Foreign {
        let mut programs = loaded_programs().flatten();
        let program = programs.find(|program| program.id() == id);
        let name = program.and_then(|program| program.name_as_str().map(str::to_owned));
        let links = loaded_links().flatten().filter(|link| {
            link.program_id() == id && matches!(link.link_type(), Ok(LinkType::Xdp))
        });
        Foreign {
            name: name.unwrap_or_else(|| Foreign::unknown().name),
            links: links.map(|link| link.id()).collect(),
            holders: holders(Path::new("/proc"), id),
            is_generic,
        }
    }

    /// One of which the kernel tells nothing.
    pub(crate) fn unknown() -> Foreign {
        Foreign {
            name: "?".into(),
            links: Vec::new(),
            holders: Vec::new(),
            is_generic: false,
        }
    }

    /// Whether it belongs to another replica on this machine.
    #[must_use]
    pub fn is_replica(&self) -> bool {
        self.name == "dispatch"
    }

    /// The command that removes it from an interface.
    #[must_use]
    pub fn removal(&self, interface: &str) -> String {
        match self.links[..] {
            [] if self.is_generic => format!("ip link set dev {interface} xdpgeneric off"),
            [] => format!("ip link set dev {interface} xdp off"),
            // The kernel refuses to remove these by netlink.
            [link] => format!("bpftool link detach id {link}"),
            _ => format!("bpftool link detach id ID, with that of {interface} in `bpftool link`"),
        }
    }
}

impl Display for Foreign {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.name)?;
        if !self.holders.is_empty() {
            write!(f, " of {}", self.holders.join(", "))?;
        }
        Ok(())
    }
}

/// The processes with a file descriptor of this program, or of a link to it.
fn holders(proc: &Path, program: u32) -> Vec<String> {
    let wanted = format!("prog_id:\t{program}");
    let holds = |process: &Path| {
        let files = fs::read_dir(process.join("fd")).ok()?;
        let mut programs = files.flatten().filter(|file| {
            // Only these have a program's number. Reading about every file would take long.
            fs::read_link(file.path())
                .is_ok_and(|target| target.to_string_lossy().starts_with("anon_inode:bpf"))
        });
        let found = programs.any(|file| {
            let about = process.join("fdinfo").join(file.file_name());
            fs::read_to_string(about).is_ok_and(|about| about.lines().any(|line| line == wanted))
        });
        let name = fs::read_to_string(process.join("comm")).ok()?;
        found.then(|| name.trim_end().to_owned())
    };
    let processes = fs::read_dir(proc).into_iter().flatten().flatten();
    let mut holders = Vec::new();
    for process in processes {
        let pid = process.file_name().to_string_lossy().into_owned();
        if pid.bytes().all(|byte| byte.is_ascii_digit())
            && let Some(name) = holds(&process.path())
        {
            holders.push(format!("{name} ({pid})"));
        }
    }
    holders
}
