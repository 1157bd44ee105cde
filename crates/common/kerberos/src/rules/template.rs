//! Text with `$N` references: the format of a rule, or the replacement of its substitution.

#[derive(Debug)]
pub(super) struct Template(Vec<Piece>);

#[derive(Debug)]
enum Piece {
    Literal(u8),
    Reference(usize),
}

#[derive(PartialEq)]
enum Dialect {
    Format,
    /// A backslash escapes the next character, and a reference ends before a digit that would make it too large.
    Replacement,
}

impl Template {
    pub(super) fn format(text: &str, index_max: usize) -> Result<Template, String> {
        Template::parse(text, index_max, Dialect::Format)
    }

    pub(super) fn replacement(text: &str, index_max: usize) -> Result<Template, String> {
        Template::parse(text, index_max, Dialect::Replacement)
    }

    fn parse(text: &str, index_max: usize, dialect: Dialect) -> Result<Template, String> {
        let bad_reference = || format!("each $ in {text:?} must be followed by a number from 0 to {index_max}");
        let append = |index: usize, digit: u8| index.saturating_mul(10).saturating_add(usize::from(digit - b'0'));
        let (mut pieces, mut bytes) = (Vec::new(), text.bytes().peekable());
        while let Some(byte) = bytes.next() {
            pieces.push(match byte {
                b'\\' if dialect == Dialect::Replacement => {
                    Piece::Literal(bytes.next().ok_or("the replacement ends with a backslash")?)
                }
                b'$' => {
                    let mut index = append(0, bytes.next_if(u8::is_ascii_digit).ok_or_else(bad_reference)?);
                    while let Some(digit) = bytes.next_if(|next| {
                        next.is_ascii_digit() && (dialect == Dialect::Format || append(index, *next) <= index_max)
                    }) {
                        index = append(index, digit);
                    }
                    (index <= index_max).then_some(Piece::Reference(index)).ok_or_else(bad_reference)?
                }
                literal => Piece::Literal(literal),
            });
        }
        Ok(Template(pieces))
    }

    pub(super) fn expand<'a>(&self, value: impl Fn(usize) -> &'a [u8]) -> Vec<u8> {
        let mut text = Vec::new();
        for piece in &self.0 {
            match piece {
                Piece::Literal(byte) => text.push(*byte),
                Piece::Reference(index) => text.extend(value(*index)),
            }
        }
        text
    }
}
