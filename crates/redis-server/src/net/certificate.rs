//! The fields of X.509 certificates and revocation lists that rustls doesn't report. Nothing here checks a signature.

use std::collections::BTreeSet;
use std::fmt;

/// DER's tags: for a certificate's version, a number, a sequence, and a time whose year has two digits.
const VERSION: u8 = 0xa0;
const INTEGER: u8 = 0x02;
const SEQUENCE: u8 = 0x30;
const UTC_TIME: u8 = 0x17;

/// The tags of the strings that have one, two and four bytes for each character. All others are UTF-8.
const TELETEX_STRING: u8 = 0x14;
const BMP_STRING: u8 = 0x1e;
const UNIVERSAL_STRING: u8 = 0x1c;

/// Takes the next element of DER, and returns its tag and content.
fn take<'a>(bytes: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let &[tag, first] = bytes.split_off(..2)? else {
        return None;
    };
    let length = match first {
        0..=0x7f => usize::from(first),
        0x81..=0x83 => {
            let digits = bytes.split_off(..usize::from(first & 0x7f))?;
            (digits.iter()).fold(0, |length, byte| length << 8 | usize::from(*byte))
        }
        _ => return None,
    };
    Some((tag, bytes.split_off(..length)?))
}

/// The part that a certificate's or a list's issuer has signed.
fn signed(mut bytes: &[u8]) -> Option<&[u8]> {
    Some(take(&mut take(&mut bytes)?.1)?.1)
}

/// A distinguished name, as RFC 5280 compares it: whatever the type of its strings, their case and their spaces. Each
/// part is a set of identifiers with their texts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name(Vec<BTreeSet<(Vec<u8>, String)>>);

impl Name {
    fn parse(mut bytes: &[u8]) -> Option<Name> {
        let mut parts = Vec::new();
        while !bytes.is_empty() {
            let mut attributes = take(&mut bytes)?.1;
            let mut part = BTreeSet::new();
            while !attributes.is_empty() {
                let mut attribute = take(&mut attributes)?.1;
                let identifier = take(&mut attribute)?.1.to_vec();
                let text = text(take(&mut attribute)?).to_lowercase();
                part.insert((
                    identifier,
                    Vec::from_iter(text.split_whitespace()).join(" "),
                ));
            }
            parts.push(part);
        }
        Some(Name(parts))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts = Vec::from_iter(self.0.iter().flatten().map(|(_, text)| text.as_str()));
        write!(f, "{:?}", texts.join(", "))
    }
}

fn text((tag, content): (u8, &[u8])) -> String {
    let width = match tag {
        TELETEX_STRING => 1,
        BMP_STRING => 2,
        UNIVERSAL_STRING => 4,
        _ => return String::from_utf8_lossy(content).into_owned(),
    };
    let code = |bytes: &[u8]| (bytes.iter()).fold(0, |code, byte| code << 8 | u32::from(*byte));
    (content.chunks(width).map(code))
        .map(|code| char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER))
        .collect()
}

pub(super) struct Certificate<'a> {
    /// Version 1 has no extensions.
    pub(super) is_version_1: bool,
    serial: &'a [u8],
    pub(super) issuer: Name,
    /// `notAfter`, in seconds since 1970.
    pub(super) expiry: u64,
    pub(super) subject: Name,
}

impl Certificate<'_> {
    pub(super) fn parse(bytes: &[u8]) -> Option<Certificate<'_>> {
        let mut signed = signed(bytes)?;
        let is_version_1 = signed.first() != Some(&VERSION);
        let mut next = || Some(take(&mut signed)?.1);
        if !is_version_1 {
            next()?;
        }
        let (serial, _algorithm, issuer, mut validity) = (next()?, next()?, next()?, next()?);
        take(&mut validity)?;
        let (tag, time) = take(&mut validity)?;
        let time = str::from_utf8(time).ok()?;
        let expiry = match tag {
            UTC_TIME => seconds(&format!("{}{time}", if time < "50" { 20 } else { 19 })),
            _ => seconds(time),
        };
        Some(Certificate {
            is_version_1,
            serial,
            issuer: Name::parse(issuer)?,
            expiry: expiry?,
            subject: Name::parse(next()?)?,
        })
    }
}

/// The issuers and serial numbers of revoked certificates. They come from the file of trusted authorities, so their lists
/// need no signature. rustls would refuse a list of version 1, and read only the first list of each issuer.
#[derive(Debug, Default)]
pub(super) struct Revoked {
    listed: BTreeSet<(Name, Vec<u8>)>,
    /// The trusted certificates that have signed themselves. One that a root has signed may have the root's own number.
    pub(super) roots: Vec<Vec<u8>>,
    /// Whether no authority is left.
    pub(super) has_all: bool,
}

impl Revoked {
    /// Returns the list's issuer, or `None` if the list is damaged.
    pub(super) fn add(&mut self, list: &[u8]) -> Option<Name> {
        let mut signed = signed(list)?;
        if signed.first() == Some(&INTEGER) {
            take(&mut signed)?;
        }
        let _algorithm = take(&mut signed)?;
        let issuer = Name::parse(take(&mut signed)?.1)?;
        // Two times come before the entries, and extensions after them.
        while !signed.is_empty() {
            let (tag, mut entries) = take(&mut signed)?;
            while tag == SEQUENCE && !entries.is_empty() {
                let serial = take(&mut take(&mut entries)?.1)?.1;
                self.listed.insert((issuer.clone(), serial.to_vec()));
            }
        }
        Some(issuer)
    }

    pub(super) fn has(&self, certificate: &[u8]) -> bool {
        let is_listed =
            |own: Certificate<'_>| self.listed.contains(&(own.issuer, own.serial.into()));
        let is_exempt = self.listed.is_empty() || self.roots.iter().any(|it| it == certificate);
        self.has_all || !is_exempt && Certificate::parse(certificate).is_none_or(is_listed)
    }
}

/// Converts `YYYYMMDDhhmmssZ`.
fn seconds(time: &str) -> Option<u64> {
    let number = |at: usize, digits: usize| time.get(at..at + digits)?.parse::<u64>().ok();
    let (year, month, day) = (number(0, 4)?, number(4, 2)?, number(6, 2)?);
    let is_leap = |year: u64| {
        year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400))
    };
    let years: u64 = (1970..year)
        .map(|year| 365 + u64::from(is_leap(year)))
        .sum();
    let months = (1..month).map(|month| match month {
        2 => 28 + u64::from(is_leap(year)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    });
    let days = years + months.sum::<u64>() + day.checked_sub(1)?;
    Some(((days * 24 + number(8, 2)?) * 60 + number(10, 2)?) * 60 + number(12, 2)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn element(tag: u8, content: &[u8]) -> Vec<u8> {
        [&[tag, 0x81, u8::try_from(content.len()).unwrap()], content].concat()
    }

    #[test]
    fn a_name_is_the_same_in_each_type_of_string() {
        let name = |tag, text: &[u8]| {
            let attribute = [element(6, &[85, 4, 3]), element(tag, text)].concat();
            Name::parse(&element(0x31, &element(SEQUENCE, &attribute))).unwrap()
        };
        let usual = name(0x0c, "Caf\u{e9} A".as_bytes());
        for (tag, text) in [
            (0x0c, " CAF\u{c9}  a ".as_bytes()),
            (TELETEX_STRING, b"Caf\xe9 A"),
            (BMP_STRING, b"\0C\0a\0f\0\xe9\0 \0A"),
            (
                UNIVERSAL_STRING,
                b"\0\0\0C\0\0\0a\0\0\0f\0\0\0\xe9\0\0\0 \0\0\0A",
            ),
        ] {
            assert_eq!(name(tag, text), usual);
        }
        assert_ne!(name(0x13, b"Cafe A"), usual);
    }

    #[test]
    fn both_forms_of_a_time_are_read_and_no_truncated_certificate() {
        for (version, tag, time, seconds) in [
            (&[VERSION, 0][..], UTC_TIME, "280301010203Z", 1_835_485_323),
            (&[], 0x18, "21000301000000Z", 4_107_542_400),
        ] {
            let validity = [&[UTC_TIME, 0][..], &element(tag, time.as_bytes())].concat();
            let signed = [
                version,
                &[2, 1, 7, 0x30, 0, 0x30, 0],
                &element(0x30, &validity),
                &[0x30, 0],
            ]
            .concat();
            let certificate = element(0x30, &element(0x30, &signed));
            let expiry = |bytes| Some(Certificate::parse(bytes)?.expiry);
            assert_eq!(expiry(&certificate), Some(seconds));
            assert!((0..certificate.len()).all(|end| expiry(&certificate[..end]).is_none()));
        }
    }
}
