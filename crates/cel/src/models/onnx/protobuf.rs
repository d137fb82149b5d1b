//! A minimal Protocol Buffers decoder that is safe for untrusted input. It borrows the input instead of
//! allocating from declared lengths, and decodes nested messages on demand instead of recursing.

const CORRUPT: &str = "file is corrupt or not an ONNX model";

#[derive(Clone, Copy)]
enum Field<'a> {
    Integer(i64),
    /// A string, a nested message, a fixed-width number or packed numbers.
    Bytes(&'a [u8]),
}

pub(super) struct Message<'a>(Vec<(i64, Field<'a>)>);

impl<'a> Message<'a> {
    pub(super) fn read(mut bytes: &'a [u8]) -> Result<Message<'a>, String> {
        let mut fields = Vec::new();
        while !bytes.is_empty() {
            let tag = varint(&mut bytes)?;
            let length = match tag & 7 {
                0 => None,
                1 => Some(8),
                2 => Some(usize::try_from(varint(&mut bytes)?).map_err(|_| CORRUPT)?),
                5 => Some(4),
                _ => return Err(CORRUPT.into()),
            };
            let field = match length {
                Some(length) => Field::Bytes(bytes.split_off(..length).ok_or(CORRUPT)?),
                None => Field::Integer(varint(&mut bytes)?),
            };
            fields.push((tag >> 3, field));
        }
        Ok(Message(fields))
    }

    fn fields(&self, number: i64) -> impl Iterator<Item = Field<'a>> {
        self.0.iter().filter(move |(other, _)| *other == number).map(|(_, field)| *field)
    }

    fn bytes(&self, number: i64) -> impl Iterator<Item = Result<&'a [u8], String>> {
        self.fields(number).map(|field| match field {
            Field::Bytes(bytes) => Ok(bytes),
            Field::Integer(_) => Err(CORRUPT.into()),
        })
    }

    pub(super) fn messages(&self, number: i64) -> impl Iterator<Item = Result<Message<'a>, String>> {
        self.bytes(number).map(|bytes| Message::read(bytes?))
    }

    pub(super) fn message(&self, number: i64) -> Result<Message<'a>, String> {
        self.messages(number).last().ok_or(CORRUPT)?
    }

    pub(super) fn texts(&self, number: i64) -> Result<Vec<&'a str>, String> {
        self.bytes(number).map(|bytes| str::from_utf8(bytes?).map_err(|_| CORRUPT.into())).collect()
    }

    pub(super) fn text(&self, number: i64) -> Result<&'a str, String> {
        Ok(self.texts(number)?.pop().unwrap_or_default())
    }

    pub(super) fn integers(&self, number: i64) -> Result<Vec<i64>, String> {
        let mut integers = Vec::new();
        for field in self.fields(number) {
            match field {
                Field::Integer(integer) => integers.push(integer),
                Field::Bytes(mut packed) => {
                    while !packed.is_empty() {
                        integers.push(varint(&mut packed)?);
                    }
                }
            }
        }
        Ok(integers)
    }

    pub(super) fn integer(&self, number: i64) -> Result<i64, String> {
        Ok(self.integers(number)?.pop().unwrap_or_default())
    }

    pub(super) fn floats(&self, number: i64) -> Result<Vec<f32>, String> {
        let mut floats = Vec::new();
        for bytes in self.bytes(number) {
            let (words, []) = bytes?.as_chunks() else { return Err(CORRUPT.into()) };
            floats.extend(words.iter().copied().map(f32::from_le_bytes));
        }
        Ok(floats)
    }
}

fn varint(bytes: &mut &[u8]) -> Result<i64, String> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first().ok_or(CORRUPT)?;
        number |= i64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(CORRUPT.into())
}
