//! Reads the notes of a 64-bit little-endian ELF file that describe its probes.

use object::elf;

use super::{Site, UsdtError, arguments};

#[cfg(target_arch = "x86_64")]
const MACHINE: u16 = elf::EM_X86_64.0;
#[cfg(target_arch = "aarch64")]
const MACHINE: u16 = elf::EM_AARCH64.0;
/// The owner and the type of a probe's note.
const NOTE: (&[u8], u64) = (b"stapsdt\0", 3);

/// The number of `bytes` bytes at an offset.
fn number(data: &[u8], at: u64, bytes: u64) -> Option<u64> {
    let bytes = part(data, at, bytes)?.iter().rev();
    Some(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

fn part(data: &[u8], at: u64, bytes: u64) -> Option<&[u8]> {
    let rest = data.get(usize::try_from(at).ok()?..)?;
    rest.get(..usize::try_from(bytes).ok()?)
}

/// The entries of a table, by the places of its offset and of its entries' size in the file header.
/// Their count follows the size.
fn table(file: &[u8], offset_at: u64, size_at: u64) -> Option<Vec<&[u8]>> {
    let (size, count) = (number(file, size_at, 2)?, number(file, size_at + 2, 2)?);
    let all = part(file, number(file, offset_at, 8)?, size * count)?;
    Some(all.chunks(size.max(1) as usize).collect())
}

fn content<'d>(file: &'d [u8], section: &[u8]) -> Option<&'d [u8]> {
    part(file, number(section, 24, 8)?, number(section, 32, 8)?)
}

/// The offset in the file of what is loaded to an address.
fn file_offset(segments: &[&[u8]], address: u64) -> Option<u64> {
    segments.iter().find_map(|segment| {
        let distance = address.checked_sub(number(segment, 16, 8)?)?;
        let is_loaded = number(segment, 0, 4)? == u64::from(elf::PT_LOAD.0);
        let offset = number(segment, 8, 8)?.checked_add(distance)?;
        (is_loaded && distance < number(segment, 32, 8)?).then_some(offset)
    })
}

/// Every site, with the provider and the name of its probe.
pub(super) fn read(file: &[u8]) -> Result<Vec<(String, Site)>, UsdtError> {
    let is_linked = [elf::ET_EXEC, elf::ET_DYN].map(|it| Some(it.0.into()));
    if !file.starts_with(b"\x7fELF\x02\x01")
        || !is_linked.contains(&number(file, 16, 2))
        || number(file, 18, 2) != Some(MACHINE.into())
    {
        return Err(UsdtError::NotElf);
    }
    sites(file).ok_or(UsdtError::Damaged)
}

fn sites(file: &[u8]) -> Option<Vec<(String, Site)>> {
    let (segments, sections) = (table(file, 32, 54)?, table(file, 40, 58)?);
    let mut sites = Vec::new();
    if sections.is_empty() {
        return Some(sites);
    }
    let names = content(file, sections.get(number(file, 62, 2)? as usize)?)?;
    let named = |name: &[u8]| {
        let name_of = |section| part(names, number(section, 0, 4)?, name.len() as u64);
        sections.iter().find(|it| name_of(it) == Some(name))
    };
    let Some(notes) = named(b".note.stapsdt\0") else {
        return Some(sites);
    };
    let base = named(b".stapsdt.base\0").and_then(|section| number(section, 16, 8));
    let mut notes = content(file, notes)?;
    while !notes.is_empty() {
        let (owner_bytes, bytes) = (number(notes, 0, 4)?, number(notes, 4, 4)?);
        let start = 12 + owner_bytes.next_multiple_of(4);
        let description = part(notes, start, bytes)?;
        if (part(notes, 12, owner_bytes)?, number(notes, 8, 4)?) == NOTE {
            sites.extend(site(description, base, &segments)?);
        }
        let end = usize::try_from(start + bytes.next_multiple_of(4)).ok()?;
        notes = notes.get(end..).unwrap_or_default();
    }
    Some(sites)
}

/// The site of a note, or none inside if the linker has dropped its code.
fn site(note: &[u8], base: Option<u64>, segments: &[&[u8]]) -> Option<Option<(String, Site)>> {
    let (address, semaphore) = (number(note, 0, 8)?, number(note, 16, 8)?);
    if address == 0 {
        return Some(None);
    }
    // If the file was relocated after linking, the base has moved by as much as the addresses.
    let moved = match (base, number(note, 8, 8)?) {
        (Some(base), noted @ 1..) => base.wrapping_sub(noted),
        _ => 0,
    };
    let offset = |address: u64| file_offset(segments, address.wrapping_add(moved));
    let mut texts = note[24..].split(|byte| *byte == 0);
    let mut text = || texts.next().map(String::from_utf8_lossy);
    let name = format!("{}:{}", text()?, text()?);
    let site = Site {
        offset: offset(address)?,
        cookie: None,
        semaphore: match semaphore {
            0 => None,
            address => Some(offset(address)?),
        },
        arguments: arguments::split(&text()?),
    };
    Some(Some((name, site)))
}
