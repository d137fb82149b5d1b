//! Zigzag-encoded variable-length integers, in which index blocks and totals are stored.

use tollgate_procedures::abort::Abort;

pub(super) fn write(number: impl Into<i128>, out: &mut Vec<u8>) {
    let number: i128 = number.into();
    let mut bits = ((number << 1) ^ (number >> 127)).cast_unsigned();
    while bits >= 0x80 {
        out.push(bits as u8 | 0x80);
        bits >>= 7;
    }

    out.push(bits as u8);
}

#[inline]
pub(super) fn read<T: TryFrom<i128>>(from: &mut &[u8]) -> Option<T> {
    let mut bits = 0;
    for shift in (0..128).step_by(7) {
        let byte = *from.split_off_first()?;
        bits |= u128::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return T::try_from((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()).ok();
        }
    }

    None
}

pub(super) fn corrupt() -> Abort {
    Abort::Internal(
        "cannot decode the decision index: it is corrupt or was written by a newer version".into(),
    )
}
