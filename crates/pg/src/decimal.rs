//! The encodings of `numeric`, for integers only.

use bytes::{Buf, BufMut, BytesMut};

use crate::error::{SqlError, sqlstate};

/// The binary format has digits of this base.
const BASE: u16 = 10_000;
const NEGATIVE: u16 = 0x4000;

pub(crate) fn parse(text: &str) -> Result<i128, SqlError> {
    let (whole, fraction) = text.trim().split_once('.').unwrap_or((text.trim(), ""));
    let digits = whole.strip_prefix(['-', '+']).unwrap_or(whole);
    let is_integer = !digits.is_empty()
        && digits.bytes().all(|byte| byte.is_ascii_digit())
        && fraction.bytes().all(|byte| byte == b'0');
    if is_integer {
        whole.parse().map_err(|_| overflow())
    } else if text.trim().parse::<f64>().is_ok() {
        Err(not_an_integer())
    } else {
        Err(SqlError::new(sqlstate::BAD_TEXT, format!("invalid input syntax for type numeric: \"{text}\"")))
    }
}

/// Reads the binary format: the number of digits, the first digit's exponent, the sign, the scale, the digits.
pub(crate) fn read(mut bytes: &[u8]) -> Result<i128, SqlError> {
    let invalid = || SqlError::new(sqlstate::BAD_BINARY, "incorrect binary data format for type numeric");
    if bytes.len() < 8 {
        return Err(invalid());
    }
    let (count, weight, sign, _scale) = (bytes.get_u16(), bytes.get_i16(), bytes.get_u16(), bytes.get_u16());
    if bytes.len() != 2 * usize::from(count) {
        return Err(invalid());
    }
    let mut number: i128 = 0;
    for _ in 0..=weight {
        let digit = bytes.try_get_u16().unwrap_or(0);
        if digit >= BASE {
            return Err(invalid());
        }
        let shifted = number.checked_mul(BASE.into());
        number = shifted.and_then(|number| number.checked_add(digit.into())).ok_or_else(overflow)?;
    }
    match sign {
        _ if bytes.iter().any(|byte| *byte != 0) => Err(not_an_integer()),
        0 => Ok(number),
        NEGATIVE => Ok(-number),
        _ => Err(not_an_integer()),
    }
}

pub(crate) fn write(number: i128, out: &mut BytesMut) {
    // Least significant first.
    let (mut digits, mut count, mut rest) = ([0; 10], 0, number.unsigned_abs());
    while rest > 0 {
        digits[count] = (rest % u128::from(BASE)) as u16;
        (count, rest) = (count + 1, rest / u128::from(BASE));
    }
    let zeros = digits[..count].iter().take_while(|digit| **digit == 0).count();
    out.put_u16((count - zeros) as u16);
    out.put_u16(count.saturating_sub(1) as u16);
    out.put_u16(if number < 0 { NEGATIVE } else { 0 });
    out.put_u16(0);
    digits[zeros..count].iter().rev().for_each(|digit| out.put_u16(*digit));
}

pub(crate) fn overflow() -> SqlError {
    SqlError::new(sqlstate::OUT_OF_RANGE, "numeric field overflow")
}

fn not_an_integer() -> SqlError {
    SqlError::unsupported("a numeric value must be an integer without an exponent")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_survive_both_encodings() {
        for number in [0, 1, -1, 9_999, 10_000, 100_000_000, -10_001, u64::MAX.into(), i128::MAX] {
            let mut out = BytesMut::new();
            write(number, &mut out);
            assert_eq!((read(&out), parse(&number.to_string())), (Ok(number), Ok(number)));
        }
    }

    #[test]
    fn fractions_and_nan_are_rejected() {
        let half = [0, 1, 0xff, 0xff, 0, 0, 0, 1, 0x13, 0x88];
        let nan = [0, 0, 0, 0, 0xc0, 0, 0, 0];
        for result in [read(&half), read(&nan), parse("0.5"), parse("NaN")] {
            assert_eq!(result.unwrap_err().code, sqlstate::NOT_SUPPORTED);
        }
    }
}
