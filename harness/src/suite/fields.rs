//! Finds the keys that a struct parses, so that no list has to repeat them.

use serde::de::{Error as _, Visitor};
use serde::{Deserialize, Deserializer};

/// The names of the fields of a struct in their order, as serde knows them.
pub(super) fn field_names<T: Deserialize<'static>>() -> &'static [&'static str] {
    struct FieldNames<'a>(&'a mut &'static [&'static str]);

    impl<'de> Deserializer<'de> for FieldNames<'_> {
        type Error = serde::de::value::Error;

        fn deserialize_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            fields: &'static [&'static str],
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            *self.0 = fields;
            self.deserialize_any(visitor)
        }

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
            Err(Self::Error::custom(
                "this deserializer only collects field names",
            ))
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
            unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
        }
    }

    let mut names: &[&str] = &[];
    // Serde passes the field names to `deserialize_struct`, which saves them and then fails.
    let _ended = T::deserialize(FieldNames(&mut names));
    names
}
