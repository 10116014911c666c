//! The deserializer.
//!
//! Its generic methods are compiled for every type. So they leave all decisions to plain methods,
//! and call as few of the visitor's methods as possible: a struct's `visit_seq` is never compiled.

use std::borrow::Cow;
use std::{iter, slice};

use serde::de::value::{MapDeserializer, StrDeserializer};
use serde::de::{
    Deserialize as _, DeserializeSeed, Deserializer, EnumAccess, Error as _, Expected,
    IntoDeserializer, MapAccess, SeqAccess, Unexpected, VariantAccess, Visitor,
};
use serde_json::{Error, Number, Result};

use super::source::{Names, Shape, Source, Token};

/// The newtype name by which `RawValue` requests a map from this name to the value's JSON.
const RAW_VALUE: &str = "$serde_json::private::RawValue";

pub(super) struct Reader<'s, 'de> {
    source: &'s mut dyn Source<'de>,
    /// A map key, variant name or raw value, which is read before the source's current value.
    pending: Option<Cow<'de, str>>,
    /// The latest identifier. It is stored here so that generic code has nothing to drop.
    name: Cow<'de, str>,
}

impl<'s, 'de> Reader<'s, 'de> {
    pub(super) fn new(source: &'s mut dyn Source<'de>) -> Self {
        Self { source, pending: None, name: Cow::Borrowed("") }
    }

    fn token(&mut self) -> Result<Token<'de>> {
        match self.pending.take() {
            Some(text) => Ok(Token::String(text)),
            None => self.source.token(),
        }
    }

    fn take_null(&mut self) -> Result<bool> {
        if self.pending.is_some() { Ok(false) } else { self.source.take_null() }
    }

    fn skip(&mut self) -> Result<()> {
        if self.pending.take().is_some() { Ok(()) } else { self.source.skip() }
    }

    fn unit(&mut self, expected: &dyn Expected) -> Result<()> {
        match self.token()? {
            Token::Null => Ok(()),
            _ if self.source.is_lenient() => Ok(()),
            other => Err(other.invalid_type(expected)),
        }
    }

    fn boolean(&mut self, expected: &dyn Expected) -> Result<bool> {
        if let Some(key) = self.pending.take() {
            return key.parse().map_err(|_| Token::String(key).invalid_type(expected));
        }
        match self.source.token()? {
            Token::Bool(value) => Ok(value),
            Token::Null if self.source.is_lenient() => Ok(false),
            other => Err(other.invalid_type(expected)),
        }
    }

    fn number(&mut self, expected: &dyn Expected) -> Result<Number> {
        if let Some(key) = self.pending.take() {
            let invalid = "invalid value: expected key to be a number in quotes";
            return key.parse().map_err(|_| Error::custom(invalid));
        }
        match self.source.token()? {
            Token::Number(number) => Ok(number),
            Token::Null if self.source.is_lenient() => Ok(0.into()),
            other => Err(other.invalid_type(expected)),
        }
    }

    fn string(&mut self, expected: &dyn Expected) -> Result<Cow<'de, str>> {
        match self.token()? {
            Token::String(text) => Ok(text),
            Token::Null if self.source.is_lenient() => Ok(Cow::Borrowed("")),
            other => Err(other.invalid_type(expected)),
        }
    }

    fn identifier(&mut self) -> Result<&str> {
        self.name = self.string(&"variant identifier")?;
        Ok(&self.name)
    }

    /// Enters a container, and returns whether it is an array.
    fn enter(&mut self, shape: Shape, expected: &dyn Expected) -> Result<bool> {
        let token = self.token()?;
        match (&token, shape) {
            (Token::Array, Shape::List) | (Token::Object, Shape::Map | Shape::Struct(_)) => {}
            (Token::Null, _) if self.source.is_lenient() => {}
            _ if self.source.is_lenient() => return Err(token.invalid_shape(shape)),
            (Token::Array, Shape::Struct(_)) => {}
            _ => return Err(token.invalid_type(expected)),
        }
        self.source.enter(shape)?;
        Ok(matches!(token, Token::Array))
    }

    /// Makes the next key pending. Returns false at the end of the object.
    fn load_key(&mut self) -> Result<bool> {
        self.pending = self.source.next_key()?;
        Ok(self.pending.is_some())
    }

    /// Makes a variant's name pending, and returns whether an object was entered for it.
    fn load_variant(&mut self) -> Result<bool> {
        match self.token()? {
            Token::String(name) => {
                self.pending = Some(name);
                Ok(false)
            }
            Token::Object => {
                self.source.enter(Shape::Variant)?;
                let empty = || Error::invalid_value(Unexpected::Map, &"map with a single key");
                self.load_key()?.then_some(true).ok_or_else(empty)
            }
            other => Err(other.invalid_type(&"string or map")),
        }
    }
}

/// Implements methods of `Deserializer` by calling another one.
macro_rules! forward {
    ($target:ident: $($method:ident($($unused:ty),*))*) => {
        $(fn $method<V: Visitor<'de>>(self, $(_: $unused,)* visitor: V) -> Result<V::Value> {
            self.$target(visitor)
        })*
    };
}

impl<'de> Deserializer<'de> for &mut Reader<'_, 'de> {
    type Error = Error;

    forward! { deserialize_f64:
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_f32()
    }
    forward! { deserialize_str: deserialize_char() deserialize_string() }
    forward! { deserialize_any: deserialize_bytes() deserialize_byte_buf() }
    forward! { deserialize_unit: deserialize_unit_struct(&'static str) }
    forward! { deserialize_seq:
        deserialize_tuple(usize) deserialize_tuple_struct(&'static str, usize)
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let is_array = match self.token()? {
            Token::Null => return visitor.visit_unit(),
            Token::Bool(value) => return visitor.visit_bool(value),
            Token::Number(number) => return number.deserialize_any(visitor),
            Token::String(Cow::Borrowed(text)) => return visitor.visit_borrowed_str(text),
            Token::String(Cow::Owned(text)) => return visitor.visit_string(text),
            Token::Array => true,
            Token::Object => false,
        };
        self.source.enter(Shape::FreeForm)?;
        let value =
            if is_array { visitor.visit_seq(&mut *self) } else { visitor.visit_map(&mut *self) }?;
        self.source.leave().map(|()| value)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let value = self.boolean(&visitor)?;
        visitor.visit_bool(value)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.number(&visitor)?.deserialize_any(visitor)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.string(&visitor)? {
            Cow::Borrowed(text) => visitor.visit_borrowed_str(text),
            Cow::Owned(text) => visitor.visit_string(text),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.take_null()? { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.unit(&visitor)?;
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        if name != RAW_VALUE {
            return visitor.visit_newtype_struct(self);
        }
        self.pending = Some(self.source.raw()?);
        visitor.visit_map(MapDeserializer::new(iter::once((name, self))))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.enter(Shape::List, &visitor)?;
        let value = visitor.visit_seq(&mut *self)?;
        self.source.leave().map(|()| value)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.enter(Shape::Map, &visitor)?;
        let value = visitor.visit_map(&mut *self)?;
        self.source.leave().map(|()| value)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value> {
        let is_array = self.enter(Shape::Struct(fields), &visitor)?;
        visitor.visit_map(Fields { reader: self, by_position: is_array.then_some(fields.iter()) })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: Names,
        visitor: V,
    ) -> Result<V::Value> {
        let has_value = self.load_variant()?;
        let value = visitor.visit_enum(Variant { reader: self, has_value })?;
        if has_value {
            self.source.leave()?;
        }
        Ok(value)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_str(self.identifier()?)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.skip()?;
        visitor.visit_unit()
    }
}

impl<'de> IntoDeserializer<'de, Error> for &mut Reader<'_, 'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> SeqAccess<'de> for Reader<'_, 'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        if self.source.next_item()? { seed.deserialize(self).map(Some) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.source.size_hint()
    }
}

impl<'de> MapAccess<'de> for Reader<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>> {
        if self.load_key()? { seed.deserialize(self).map(Some) } else { Ok(None) }
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value> {
        seed.deserialize(self)
    }
}

/// The fields of a struct. Leaves the container after the last field, so that no generic code has
/// to move or drop the finished struct.
struct Fields<'r, 's, 'de> {
    reader: &'r mut Reader<'s, 'de>,
    /// The remaining names, if the struct is given as an array.
    by_position: Option<slice::Iter<'static, &'static str>>,
}

impl Fields<'_, '_, '_> {
    fn next_name(&mut self) -> Result<Option<&str>> {
        let source = &mut *self.reader.source;
        let name = match self.by_position.as_mut().map(Iterator::next) {
            None => source.next_key()?,
            Some(Some(name)) => source.next_item()?.then_some(Cow::Borrowed(*name)),
            Some(None) => None,
        };
        let Some(name) = name else { return source.leave().map(|()| None) };
        self.reader.name = name;
        Ok(Some(&self.reader.name))
    }
}

impl<'de> MapAccess<'de> for Fields<'_, '_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>> {
        let Some(name) = self.next_name()? else { return Ok(None) };
        seed.deserialize(StrDeserializer::new(name)).map(Some)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value> {
        seed.deserialize(&mut *self.reader)
    }
}

/// An enum variant whose name is pending.
struct Variant<'r, 's, 'de> {
    reader: &'r mut Reader<'s, 'de>,
    has_value: bool,
}

impl<'r, 's, 'de> Variant<'r, 's, 'de> {
    fn value(self, expected: &str) -> Result<&'r mut Reader<'s, 'de>> {
        let missing = || Error::invalid_type(Unexpected::UnitVariant, &expected);
        self.has_value.then_some(self.reader).ok_or_else(missing)
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, '_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self)> {
        Ok((seed.deserialize(&mut *self.reader)?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, '_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<()> {
        if self.has_value { <()>::deserialize(self.reader) } else { Ok(()) }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value> {
        seed.deserialize(self.value("newtype variant")?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.value("tuple variant")?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value> {
        self.value("struct variant")?.deserialize_struct("", fields, visitor)
    }
}
