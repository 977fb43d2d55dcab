//! Suites from the outside: YAML in; plans, or messages that help, out.

mod catalogue;
mod golden;
pub(crate) mod plans;
mod properties;

use std::io::Write as _;

use tribunal::suite::plan::Plan;
use tribunal::suite::{Overrides, SuiteError, SuiteSource, load};

/// Loads a text as a file would be loaded.
fn load_bytes(bytes: &[u8], overrides: &Overrides) -> Result<Vec<Plan>, SuiteError> {
    let mut file = tempfile::Builder::new()
        .prefix("suite-")
        .suffix(".yaml")
        .tempfile()
        .unwrap();
    file.write_all(bytes).unwrap();
    let source = SuiteSource::File(file.path().to_owned());
    load(&source, &catalogue::catalogue(), overrides)
}
