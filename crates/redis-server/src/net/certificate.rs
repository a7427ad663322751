//! The end of an X.509 certificate's validity. rustls doesn't report it.

/// DER's tags for the certificate's version, and for a time whose year has two digits.
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;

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

/// `notAfter`, in seconds since 1970.
pub(super) fn expiry(mut certificate: &[u8]) -> Option<u64> {
    let mut signed = take(&mut take(&mut certificate)?.1)?.1;
    // The serial number, the signature's algorithm and the issuer come before the validity.
    let before = 3 + usize::from(signed.first() == Some(&VERSION));
    for _ in 0..before {
        take(&mut signed)?;
    }
    let mut validity = take(&mut signed)?.1;
    take(&mut validity)?;
    let (tag, time) = take(&mut validity)?;
    let time = str::from_utf8(time).ok()?;
    match tag {
        UTC_TIME => seconds(&format!("{}{time}", if time < "50" { 20 } else { 19 })),
        _ => seconds(time),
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
            ]
            .concat();
            let certificate = element(0x30, &element(0x30, &signed));
            assert_eq!(expiry(&certificate), Some(seconds));
            assert!((0..certificate.len()).all(|end| expiry(&certificate[..end]).is_none()));
        }
    }
}
