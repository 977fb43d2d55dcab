//! The names of suites and runs.

use schemars::Schema;
use serde_json::{Value as Json, json};
use tribunal_results::options::forms::{FileNameFormat, ValueFormat};

/// A name that fits in a file name. YAML reads one that has only digits as a number.
pub(super) struct NameFormat;

impl ValueFormat for NameFormat {
    type Value = String;

    fn read(value: &Json) -> Result<String, String> {
        match value {
            Json::Number(number) if number.is_u64() => Ok(number.to_string()),
            // The spelling is lost: `3.10` has become 3.1.
            Json::Number(_) | Json::Bool(_) => {
                Err(format!("must be text, not {value}; put it in quotes"))
            }
            _ => FileNameFormat::read(value),
        }
    }

    fn schema() -> Schema {
        let mut schema = FileNameFormat::schema();
        schema.insert("type".into(), json!(["string", "integer"]));
        schema.insert("minimum".into(), json!(0));
        schema
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_use_any_script_but_must_fit_in_a_file_name() {
        for name in ["商店_1", "café", "cafe\u{301}", "परीक्षण", "ร้าน"] {
            assert_eq!(NameFormat::read(&json!(name)).unwrap(), name);
        }
        let long = "店".repeat(34);
        for name in [
            "",
            "..",
            "店/a",
            "a\u{3000}b",
            "a\u{202e}b",
            "\u{301}a",
            long.as_str(),
        ] {
            assert!(NameFormat::read(&json!(name)).is_err(), "{name:?}");
        }
    }
}
