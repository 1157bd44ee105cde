//! Builds every shape of a stored type from its `Deserialize` implementation, so that no list of samples can miss one.
//!
//! Options are always present, and lists and maps have one element. Samples differ only in their enum variants.

use serde::de::value::{Error, U32Deserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use std::any::type_name;

/// The value of every number and byte in a sample.
pub const NUMBER: u8 = 7;

type Names = &'static [&'static str];

pub struct Sample<T> {
    pub value: T,
    /// The variants and named fields in `value`, each as `Type::member`.
    pub members: Vec<String>,
}

/// Returns one sample for each combination of the variants in `T`, which must not be recursive.
pub fn samples<T: DeserializeOwned>() -> Vec<Sample<T>> {
    let mut samples = Vec::new();
    let mut pending = vec![Vec::new()];
    while let Some(choices) = pending.pop() {
        let mut builder = Builder { choices, ..Builder::default() };
        let value = T::deserialize(&mut builder).unwrap_or_else(|error| panic!("{error}: {:?}", builder.members));
        pending.extend(builder.alternatives);
        samples.push(Sample { value, members: builder.members });
    }
    samples
}

#[derive(Default)]
struct Builder {
    /// The variant number for each enum, in the order in which they are reached.
    choices: Vec<u32>,
    enum_count: usize,
    /// The choices with which other samples start.
    alternatives: Vec<Vec<u32>>,
    members: Vec<String>,
}

impl Builder {
    fn choose(&mut self, variants: Names) -> u32 {
        if self.enum_count == self.choices.len() {
            for other in (0..).take(variants.len()).skip(1) {
                self.alternatives.push([self.choices.as_slice(), &[other]].concat());
            }
            self.choices.push(0);
        }
        self.enum_count += 1;
        self.choices[self.enum_count - 1]
    }

    fn fields(&mut self, owner: &str, fields: Names) -> Elements<'_> {
        self.members.extend(fields.iter().map(|field| format!("{owner}::{field}")));
        Elements { builder: self, remaining: fields.len() }
    }
}

impl<'de> Deserializer<'de> for &mut Builder {
    type Error = Error;

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf unit unit_struct identifier ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u8(NUMBER)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(true)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let is_path = type_name::<V::Value>() == type_name::<types::GfsPath>();
        visitor.visit_str(if is_path { "/a/b" } else { "text" })
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(1, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements { builder: self, remaining: length })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(Elements { builder: self, remaining: 1 })
    }

    fn deserialize_struct<V: Visitor<'de>>(self, name: &str, fields: Names, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.fields(name, fields))
    }

    fn deserialize_enum<V: Visitor<'de>>(self, name: &str, variants: Names, visitor: V) -> Result<V::Value, Error> {
        let number = self.choose(variants);
        let name = format!("{name}::{}", variants[usize::try_from(number).expect("a u32 fits in usize")]);
        self.members.push(name.clone());
        visitor.visit_enum(Variant { builder: self, number, name })
    }
}

struct Elements<'a> {
    builder: &'a mut Builder,
    remaining: usize,
}

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.remaining == 0 {
            return Ok(None);
        }
        self.remaining -= 1;
        seed.deserialize(&mut *self.builder).map(Some)
    }
}

impl<'de> MapAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.builder)
    }
}

struct Variant<'a> {
    builder: &'a mut Builder,
    number: u32,
    name: String,
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(U32Deserializer::<Error>::new(self.number))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.builder)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.builder.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.builder.fields(&self.name, fields))
    }
}
