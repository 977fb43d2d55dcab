//! Finds out which kind of object each key is, since `:read` and `:add` occur with several kinds.
//!
//! Each operation and each answer excludes some kinds. If several remain at the end, a kind that fits
//! all keys is preferred, and then the first in the order of [`ImportedObjectKind`].

use rustc_hash::{FxHashMap, FxHashSet};

use super::words::is_unkeyed;
use crate::{Operation, Scalar};
use ImportedObjectKind::{Bank, Counter, List, Register, Set, Table, Text};

/// A kind of object, the preferred ones first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportedObjectKind {
    /// It is read, written, compared and set.
    Register,
    /// Elements are added, removed, and read all at once. *causal-reverse* writes instead of adding.
    Set,
    /// Numbers are added to it, and the sum is read.
    Counter,
    /// Elements are appended.
    List,
    /// Money moves between accounts, which are read all at once.
    Bank,
    /// The largest value plus one is inserted, with a timestamp.
    Table,
    /// A register of text to which more text can be appended.
    Text,
}

impl ImportedObjectKind {
    /// Every kind, the preferred ones first.
    pub const ALL: [Self; 7] = [Register, Set, Counter, List, Bank, Table, Text];

    /// The name on the command line, and the key of the only object in a file without keys.
    pub const fn name(self) -> &'static str {
        match self {
            Register => "register",
            Set => "set",
            Counter => "counter",
            List => "list",
            Bank => "bank",
            Table => "table",
            Text => "text",
        }
    }

    /// Finds a kind by its name.
    pub fn find(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|object| object.name() == name)
    }

    const fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// An operation or an answer that only some kinds of objects have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ObjectKindConstraint {
    /// The operation or the answer, for errors.
    pub(super) what: &'static str,
    fits: u8,
}

impl ObjectKindConstraint {
    const fn new(what: &'static str, objects: &[ImportedObjectKind]) -> Self {
        let (mut fits, mut at) = (0, 0);
        while at < objects.len() {
            fits |= objects[at].bit();
            at += 1;
        }
        Self { what, fits }
    }

    pub(super) const WRITTEN: Self = Self::new("a write", &[Register, Set]);
    pub(super) const WRITTEN_TEXT: Self = Self::new(
        "a write of a value that is not an integer",
        &[Register, Set, Text],
    );
    pub(super) const COMPARED: Self = Self::new("a cas", &[Register]);
    pub(super) const APPENDED: Self = Self::new("an append", &[List]);
    pub(super) const APPENDED_TEXT: Self = Self::new("an append of a text", &[List, Text]);
    pub(super) const COUNTED: Self = Self::new("an increment", &[Counter]);
    pub(super) const ELEMENT: Self = Self::new("an element of a set", &[Set]);
    pub(super) const ADDED: Self = Self::new("an add of a number", &[Set, Counter]);
    pub(super) const TRANSFERRED: Self = Self::new("a transfer", &[Bank]);
    pub(super) const ADVANCED: Self = Self::new("an add without value", &[Table]);
    pub(super) const NUMBER: Self = Self::new("a read of a number", &[Register, Counter]);
    pub(super) const TEXT: Self = Self::new(
        "a read of a value that is not an integer",
        &[Register, Text],
    );
    pub(super) const NOTHING: Self =
        Self::new("a read of nil", &[Register, Set, Counter, List, Text]);
    pub(super) const LIST: Self = Self::new("a read of a list", &[Set, List]);
    pub(super) const NUMBERS: Self = Self::new("a read of a list", &[Set, List, Bank]);
    pub(super) const DOCUMENT: Self = Self::new("a read of a document", &[Register]);
    pub(super) const EMPTY: Self = Self::new("a read of an empty list", &[Set, List, Table]);
    pub(super) const ACCOUNTS: Self = Self::new("a read of a map", &[Bank]);
    pub(super) const ROWS: Self = Self::new("a read of rows", &[Table]);
}

#[derive(Debug)]
pub(crate) struct ObjectKinds {
    known: FxHashMap<Scalar, u8>,
    /// Keys to which the empty text was written, so that a read of it is ambiguous.
    emptied: FxHashSet<Scalar>,
    possible: u8,
    /// Whether registers hold lists or maps. If not, such an answer is that of a set or a bank.
    has_documents: bool,
}

impl ObjectKinds {
    /// The user may give the kind of all objects.
    pub(crate) fn new(given: Option<ImportedObjectKind>) -> Self {
        let all = ImportedObjectKind::ALL
            .iter()
            .fold(0, |bits, object| bits | object.bit());
        Self {
            known: FxHashMap::default(),
            emptied: FxHashSet::default(),
            possible: given.map_or(all, ImportedObjectKind::bit),
            has_documents: given == Some(Register),
        }
    }

    /// Excludes the kinds that do not fit an operation or answer.
    pub(crate) fn see(&mut self, key: &Scalar, sign: ObjectKindConstraint) -> Result<(), String> {
        let bits = match self.known.get_mut(key) {
            Some(bits) => bits,
            None => self.known.entry(key.clone()).or_insert(self.possible),
        };
        if *bits & sign.fits == 0 {
            let names = ImportedObjectKind::ALL
                .iter()
                .filter(|object| *bits & object.bit() != 0);
            let names: Vec<&str> = names.map(|object| object.name()).collect();
            let object = match is_unkeyed(key) {
                true => "the object".to_owned(),
                false => format!("key {key}"),
            };
            let remedy = match self.possible & sign.fits & Register.bit() {
                0 => "",
                _ => "; if it is a register, add --object register",
            };
            return Err(format!(
                "{} does not fit {object}, which must be a {} according to the earlier events{remedy}",
                sign.what,
                names.join(" or a ")
            ));
        }
        *bits &= sign.fits;
        Ok(())
    }

    /// Notes whether an operation writes a list or a map to a register.
    pub(crate) fn note_written(&mut self, operation: &Operation) {
        if let Operation::Write { value, .. } | Operation::Cas { to: value, .. } = operation {
            self.has_documents |= value
                .document()
                .is_some_and(|it| it.starts_with(['[', '{']));
        }
    }

    /// Whether a list or a map that is read from this key is the value of a register.
    pub(super) fn holds_documents(&self, key: &Scalar) -> bool {
        self.has_documents && self.fits(key, ObjectKindConstraint::DOCUMENT)
    }

    pub(super) fn write_empty_text(&mut self, key: &Scalar) {
        self.emptied.insert(key.clone());
    }

    pub(super) fn may_be_empty_text(&self, key: &Scalar) -> bool {
        self.emptied.contains(key)
    }

    /// Whether a key can still be of a kind with this operation or answer.
    pub(crate) fn fits(&self, key: &Scalar, sign: ObjectKindConstraint) -> bool {
        self.known.get(key).unwrap_or(&self.possible) & sign.fits != 0
    }

    /// The kinds that fit all keys, as bits.
    pub(crate) fn common(&self) -> u8 {
        self.known
            .values()
            .fold(self.possible, |common, bits| common & bits)
    }

    /// The kind of a key. `common` has the kinds that fit all keys.
    pub(crate) fn of(&self, key: &Scalar, common: u8) -> ImportedObjectKind {
        let bits = match common {
            0 => self.known.get(key).copied().unwrap_or(self.possible),
            _ => common,
        };
        let fits = |object: &ImportedObjectKind| bits & object.bit() != 0;
        ImportedObjectKind::ALL
            .into_iter()
            .find(fits)
            .unwrap_or(Register)
    }
}
