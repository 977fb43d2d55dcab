//! Infers the kind of object behind each key, since Jepsen uses `:read` and `:add` for several kinds.
//!
//! Each operation and each answer rules out some kinds of object. If several kinds remain possible
//! at the end of the file, a kind that is possible for all keys is preferred. Remaining ties are
//! broken by the order of [`ImportedObjectKind`].

use rustc_hash::{FxHashMap, FxHashSet};

use crate::{Operation, Scalar};
use ImportedObjectKind::{Bank, Counter, List, Register, Set, Table, Text};

/// The provisional key of the only object in a file without keys. `resolve_call_kind` renames it.
pub(super) const UNKEYED: &str = "register";

/// Whether this is the provisional key of the only object of a file without keys.
pub(super) fn is_unkeyed(key: &Scalar) -> bool {
    is_key_named(key, UNKEYED)
}

pub(super) fn is_key_named(key: &Scalar, text: &str) -> bool {
    matches!(key, Scalar::Text(key) if **key == *text)
}

/// A kind of object. Variants are in order of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportedObjectKind {
    /// Supports read, write and compare-and-set.
    Register,
    /// Elements are added, removed, and read all at once. Jepsen's *causal-reverse* workload adds
    /// elements with `:write` instead of `:add`.
    Set,
    /// Supports adding numbers and reading the sum.
    Counter,
    /// Elements are appended.
    List,
    /// Money moves between accounts, which are read all at once.
    Bank,
    /// A table as in CockroachDB's *monotonic* test: each insert adds a row with the largest value
    /// so far plus one, and a timestamp.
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

    const fn bit_mask(self) -> u8 {
        1 << self as u8
    }
}

/// The kinds of object that can have a given operation or answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ObjectKindConstraint {
    /// Describes the operation or its result in error messages.
    pub(super) description: &'static str,
    /// A bit set of [`ImportedObjectKind`].
    kinds: u8,
}

impl ObjectKindConstraint {
    const fn new(description: &'static str, objects: &[ImportedObjectKind]) -> Self {
        let (mut kinds, mut i) = (0, 0);
        while i < objects.len() {
            kinds |= objects[i].bit_mask();
            i += 1;
        }
        Self { description, kinds }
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
    /// For each key, the bit set of kinds that are still possible.
    known: FxHashMap<Scalar, u8>,
    /// Keys to which the empty text was written, so that a read of it is ambiguous.
    empty_text_keys: FxHashSet<Scalar>,
    possible: u8,
    /// Whether any write stored a list or a map in a register. If not, a read that returns a list
    /// or a map is taken to be a read of a collection or a bank.
    has_documents: bool,
}

impl ObjectKinds {
    /// Creates the inference state. The user may force one kind for all objects.
    pub(crate) fn new(forced_kind: Option<ImportedObjectKind>) -> Self {
        let all_kinds = ImportedObjectKind::ALL
            .iter()
            .fold(0, |bits, object| bits | object.bit_mask());
        Self {
            known: FxHashMap::default(),
            empty_text_keys: FxHashSet::default(),
            possible: forced_kind.map_or(all_kinds, ImportedObjectKind::bit_mask),
            has_documents: forced_kind == Some(Register),
        }
    }

    /// Narrows the possible kinds of `key`. Fails if none would remain.
    pub(crate) fn constrain_kind(
        &mut self,
        key: &Scalar,
        constraint: ObjectKindConstraint,
    ) -> Result<(), String> {
        let bits = match self.known.get_mut(key) {
            Some(bits) => bits,
            None => self.known.entry(key.clone()).or_insert(self.possible),
        };
        if *bits & constraint.kinds == 0 {
            let names = ImportedObjectKind::ALL
                .iter()
                .filter(|object| *bits & object.bit_mask() != 0);
            let names: Vec<&str> = names.map(|object| object.name()).collect();
            let object = match is_unkeyed(key) {
                true => "the object".to_owned(),
                false => format!("key {key}"),
            };
            let remedy = match self.possible & constraint.kinds & Register.bit_mask() {
                0 => "",
                _ => "; if it is a register, add --object register",
            };
            return Err(format!(
                "{} does not fit {object}, which must be a {} according to the earlier events{remedy}",
                constraint.description,
                names.join(" or a ")
            ));
        }
        // The set of possible kinds only shrinks, and is never empty.
        *bits &= constraint.kinds;
        Ok(())
    }

    /// Records whether an operation writes a list or a map to a register.
    pub(crate) fn record_document_write(&mut self, operation: &Operation) {
        if let Operation::Write { value, .. } | Operation::Cas { to: value, .. } = operation {
            self.has_documents |= value
                .document()
                .is_some_and(|json| json.starts_with(['[', '{']));
        }
    }

    /// Whether a list or a map that is read from this key is the value of a register.
    pub(super) fn holds_documents(&self, key: &Scalar) -> bool {
        self.has_documents && self.is_compatible(key, ObjectKindConstraint::DOCUMENT)
    }

    pub(super) fn record_empty_text(&mut self, key: &Scalar) {
        self.empty_text_keys.insert(key.clone());
    }

    pub(super) fn may_be_empty_text(&self, key: &Scalar) -> bool {
        self.empty_text_keys.contains(key)
    }

    /// Whether any kind that `key` may still have satisfies `constraint`.
    pub(crate) fn is_compatible(&self, key: &Scalar, constraint: ObjectKindConstraint) -> bool {
        self.known.get(key).unwrap_or(&self.possible) & constraint.kinds != 0
    }

    /// Returns the intersection, over all keys, of the object kinds that fit a key, as a bit set.
    pub(crate) fn common_kinds(&self) -> u8 {
        self.known
            .values()
            .fold(self.possible, |common, bits| common & bits)
    }

    /// Chooses the kind of object for `key`. Prefers a kind in the bit set `common_kinds`, which
    /// holds the kinds that are possible for every key.
    pub(crate) fn resolve_kind(&self, key: &Scalar, common_kinds: u8) -> ImportedObjectKind {
        // Most histories use only one kind of object. So if a kind is possible for every key, use
        // it also for keys whose own operations are ambiguous.
        let bits = match common_kinds {
            0 => self.known.get(key).copied().unwrap_or(self.possible),
            _ => common_kinds,
        };
        let fits = |object: &ImportedObjectKind| bits & object.bit_mask() != 0;
        ImportedObjectKind::ALL
            .into_iter()
            .find(fits)
            .unwrap_or(Register)
    }
}
