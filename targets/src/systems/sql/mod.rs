//! Operations as SQL transactions, and their outcomes.
//!
//! The same holds for every server. A transaction that was never asked to commit has no effect.
//! After that, the answer to `commit` decides, and without one the outcome is unknown.
//!
//! Keys and values are stored as JSON, so that a number and a text never share a row.
//!
//! `url` holds what the URLs of servers have in common.

#[cfg(any(feature = "mariadb", feature = "postgres"))]
pub(super) mod url;

use nix::unistd::geteuid;
use serde_json::json;
use tribunal_results::{
    Answer, MicroOp, Operation, Outcome, ReadObservation, Reason, Scalar, TableStep,
};

use crate::target::program::Program;
use crate::target::{Bank, Failure, Pending};

/// Gives a program another user's number. Every Debian has it.
static UNSHARE: Program = Program {
    names: &["unshare"],
    version: &["--version"],
    install: "apt-get install util-linux",
};

/// Checks that what [`not_as_root`] needs is installed.
pub(crate) fn check_unshare() -> Result<(), String> {
    match geteuid().is_root() {
        true => UNSHARE.find(None).map(drop),
        false => Ok(()),
    }
}

/// A program and its arguments, run by a user who isn't root: PostgreSQL refuses to run as root,
/// and an rsync of root's gives up root's rights and may not write any more.
pub(crate) fn not_as_root(program: &str, args: Vec<String>) -> (String, Vec<String>) {
    if !geteuid().is_root() {
        return (program.to_owned(), args);
    }
    let before = ["--user", "--map-user=1000", "--map-group=1000", program];
    let before = before.map(str::to_owned).to_vec();
    ("unshare".to_owned(), [before, args].concat())
}

/// A row of an answer, as texts; `None` for null.
pub type SqlRow = Vec<Option<String>>;

/// A connection that runs one statement after the other.
pub trait SqlConnection: Send {
    /// A failure is a refusal only if the server says that the transaction has no effect.
    fn run<'a>(&'a mut self, statement: &'a str) -> Pending<'a, Result<Vec<SqlRow>, Failure>>;

    /// Prevents further use: the connection may be in the middle of a transaction.
    fn spoil(&mut self);

    /// Whether it can run another statement.
    fn is_usable(&self) -> bool {
        true
    }
}

/// How a value is written to a row that may exist.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SqlUpsert {
    /// By an `insert` with one of these ends.
    Insert {
        /// Into `registers (k, v)`: replaces an existing value.
        or_replace: &'static str,
        /// Into `lists (k, v)`: appends to an existing value.
        or_append: &'static str,
    },
    /// By a look at the row, and an `insert` or `update` with standard SQL.
    Look {
        /// Whether texts are joined by `concat`, not by `||`.
        concat: bool,
    },
}

/// How the SQL of a server differs from that of others.
#[derive(Clone, Debug)]
pub(crate) struct SqlDialect {
    /// The statements that begin a transaction.
    pub(crate) begin: Vec<String>,
    /// What the names of all tables begin with.
    pub(crate) prefix: String,
    pub(crate) upsert: SqlUpsert,
    /// Whether backslashes in literals must be doubled.
    pub(crate) doubles_backslashes: bool,
    /// The end of an `insert` that changes nothing if the row exists.
    pub(crate) or_nothing: &'static str,
}

impl SqlDialect {
    fn literal(&self, text: &str) -> String {
        let text = match self.doubles_backslashes {
            true => text.replace('\\', "\\\\"),
            false => text.to_owned(),
        };
        format!("'{}'", text.replace('\'', "''"))
    }
}

pub(crate) fn only_reads(operation: &Operation) -> bool {
    match operation {
        Operation::Txn { micros } => micros.iter().all(|m| matches!(m, MicroOp::Read { .. })),
        Operation::TableTxn { steps } => {
            let mut steps = steps.iter();
            steps.all(|step| matches!(step, TableStep::Select { .. }))
        }
        other => !other.kind().mutates(),
    }
}

pub(crate) async fn perform(
    connection: &mut dyn SqlConnection,
    dialect: &SqlDialect,
    operation: &Operation,
) -> Outcome {
    let answer = match transaction(connection, dialect, operation).await {
        Ok(answer) => answer,
        // The server was not asked to commit, so it never will.
        Err(reason) => {
            if connection.run("rollback").await.is_err() {
                connection.spoil();
            }
            return Outcome::Fail(reason);
        }
    };
    match connection.run("commit").await {
        Ok(_) => Outcome::Ok(answer),
        Err(failure) => {
            connection.spoil();
            match only_reads(operation) {
                true => Outcome::Fail(failure.reason()),
                false => failure.outcome(operation),
            }
        }
    }
}

/// Runs the whole transaction except the commit.
async fn transaction(
    connection: &mut dyn SqlConnection,
    dialect: &SqlDialect,
    operation: &Operation,
) -> Result<Answer, Reason> {
    for statement in &dialect.begin {
        connection.run(statement).await.map_err(Failure::reason)?;
    }
    let mut steps = SqlTransaction {
        connection,
        dialect,
    };
    match operation {
        Operation::Txn { micros } => steps.micros(micros).await.map(Answer::Txn),
        Operation::TableTxn { steps: all } => steps.on_table(all).await.map(Answer::TableTxn),
        Operation::Transfer {
            key,
            from,
            to,
            amount,
        } => {
            let moved = steps.transfer(key, (from, to), *amount).await;
            moved.map(|()| Answer::Done)
        }
        Operation::Balances { key } => steps.balances(key).await.map(Answer::Balances),
        Operation::Add { key, value } => steps.add(key, value).await.map(|()| Answer::Done),
        Operation::Members { key } => steps.members(key).await.map(Answer::Values),
        other => Err(Reason::new("not-supported", other.to_string())),
    }
}

pub(super) struct SqlTransaction<'a> {
    pub(super) connection: &'a mut dyn SqlConnection,
    pub(super) dialect: &'a SqlDialect,
}

impl SqlTransaction<'_> {
    async fn run(&mut self, statement: &str) -> Result<Vec<SqlRow>, Reason> {
        let rows = self.connection.run(statement).await;
        rows.map_err(Failure::reason)
    }

    fn literal(&self, value: &Scalar) -> String {
        self.dialect.literal(&json!(value).to_string())
    }

    /// Runs the steps, and returns them with what the reads saw.
    pub(super) async fn micros(&mut self, micros: &[MicroOp]) -> Result<Vec<MicroOp>, Reason> {
        let lists = are_lists(micros);
        let mut done = Vec::with_capacity(micros.len());
        for micro in micros {
            let key = self.literal(micro.key());
            done.push(match micro {
                MicroOp::Read { key: name, .. } => MicroOp::Read {
                    key: name.clone(),
                    seen: self.read(&key, lists).await?,
                },
                MicroOp::Append { value, .. } | MicroOp::Write { value, .. } => {
                    let value = self.literal(value);
                    let is_append = matches!(micro, MicroOp::Append { .. });
                    self.write(&key, &value, is_append).await?;
                    micro.clone()
                }
            });
        }
        Ok(done)
    }

    /// Writes a register, or appends to a list.
    async fn write(&mut self, key: &str, value: &str, is_append: bool) -> Result<(), Reason> {
        let table = self.table(if is_append { "lists" } else { "registers" });
        let insert = format!("insert into {table} (k, v) values ({key}, {value})");
        let statement = match self.dialect.upsert {
            SqlUpsert::Insert { or_append, .. } if is_append => format!("{insert} {or_append}"),
            SqlUpsert::Insert { or_replace, .. } => format!("{insert} {or_replace}"),
            SqlUpsert::Look { concat } => {
                let select = format!("select k from {table} where k = {key}");
                let new = match (is_append, concat) {
                    (false, _) => value.to_owned(),
                    (true, true) => format!("concat(v, ',', {value})"),
                    (true, false) => format!("v || ',' || {value}"),
                };
                match self.run(&select).await?.is_empty() {
                    true => insert,
                    false => format!("update {table} set v = {new} where k = {key}"),
                }
            }
        };
        self.run(&statement).await.map(drop)
    }

    fn table(&self, name: &str) -> String {
        format!("{}{name}", self.dialect.prefix)
    }

    /// The value of a key. Keys to which transactions append are in `lists`, all others in
    /// `registers`. A transaction that only reads cannot know which, and selects from both.
    async fn read(&mut self, key: &str, lists: Option<bool>) -> Result<ReadObservation, Reason> {
        let (list_table, register_table) = (self.table("lists"), self.table("registers"));
        let list = format!("select 'list', v from {list_table} where k = {key}");
        let register = format!("select 'register', v from {register_table} where k = {key}");
        let rows = match lists {
            Some(true) => self.run(&list).await?,
            Some(false) => self.run(&register).await?,
            None => self.run(&format!("{list} union all {register}")).await?,
        };
        let Some(row) = rows.into_iter().next() else {
            return Ok(ReadObservation::Nothing);
        };
        let mut cells = row.into_iter().flatten();
        let (table, text) = (cells.next(), cells.next().unwrap_or_default());
        let seen = match table.as_deref() {
            Some("list") => serde_json::from_str(&format!("[{text}]")).map(ReadObservation::List),
            _ => serde_json::from_str(&text).map(ReadObservation::Value),
        };
        seen.map_err(|e| Reason::new("bad-answer", format!("{text:?}: {e}")))
    }

    /// Runs steps on the rows of `elements (k, v)`, whose class is `k`.
    async fn on_table(&mut self, steps: &[TableStep]) -> Result<Vec<TableStep>, Reason> {
        let mut done = Vec::with_capacity(steps.len());
        for step in steps {
            let class = self.literal(step.class());
            done.push(match step {
                TableStep::Select { class, .. } => TableStep::Select {
                    class: class.clone(),
                    rows: Some(self.members(class).await?),
                },
                TableStep::Insert { row, .. } => {
                    let row = self.literal(row);
                    let table = self.table("elements");
                    let insert = format!("insert into {table} (k, v) values ({class}, {row})");
                    self.run(&insert).await?;
                    step.clone()
                }
                TableStep::Delete { row, .. } => {
                    let literal = self.literal(row);
                    let table = self.table("elements");
                    let those = format!("from {table} where k = {class} and v = {literal}");
                    if self.run(&format!("select v {those}")).await?.is_empty() {
                        let text = format!("there is no row {row}");
                        return Err(Reason::new("precondition-failed", text));
                    }
                    self.run(&format!("delete {those}")).await?;
                    step.clone()
                }
            });
        }
        Ok(done)
    }

    /// Adds an element to a set: a row of `elements (k, v)`.
    pub(super) async fn add(&mut self, set: &Scalar, element: &Scalar) -> Result<(), Reason> {
        let (key, value) = (self.literal(set), self.literal(element));
        let end = self.dialect.or_nothing;
        let table = self.table("elements");
        let insert = format!("insert into {table} (k, v) values ({key}, {value}) {end}");
        self.run(&insert).await.map(drop)
    }

    pub(super) async fn members(&mut self, set: &Scalar) -> Result<Vec<Scalar>, Reason> {
        let key = self.literal(set);
        let select = format!("select v from {} where k = {key}", self.table("elements"));
        let cells = self.run(&select).await?.into_iter().flatten();
        let element = |cell: Option<String>| {
            let text = cell.unwrap_or_default();
            let wrong = |e| Reason::new("bad-answer", format!("{text:?}: {e}"));
            serde_json::from_str(&text).map_err(wrong)
        };
        cells.map(element).collect()
    }

    /// Creates the bank's accounts, unless they exist.
    async fn open(&mut self, bank: &Scalar) -> Result<(), Reason> {
        let (key, end) = (self.literal(bank), self.dialect.or_nothing);
        let Bank { accounts, balance } = Bank::default();
        let rows = (0..accounts).map(|account| format!("({key}, {account}, {balance})"));
        let rows = rows.collect::<Vec<_>>().join(", ");
        let table = self.table("accounts");
        let insert = format!("insert into {table} (bank, account, v) values {rows} {end}");
        self.run(&insert).await.map(drop)
    }

    /// Transfers money: reads both balances, and writes the new ones.
    pub(super) async fn transfer(
        &mut self,
        bank: &Scalar,
        (from, to): (&Scalar, &Scalar),
        amount: i64,
    ) -> Result<(), Reason> {
        let known = |account: &Scalar| match account {
            Scalar::Int(n) if (0..Bank::default().accounts).contains(n) => Ok(*n),
            other => Err(Reason::new("no-account", format!("{bank} has no {other}"))),
        };
        let (from, to) = (known(from)?, known(to)?);
        if self.rows(bank).await?.is_empty() {
            self.open(bank).await?;
        }
        let paid = self.balance(bank, from).await? - amount;
        if paid < 0 {
            let text = format!("{from} lacks {}", -paid);
            return Err(Reason::new("insufficient-funds", text));
        }
        self.set_balance(bank, from, paid).await?;
        let paid = self.balance(bank, to).await? + amount;
        self.set_balance(bank, to, paid).await
    }

    async fn rows(&mut self, bank: &Scalar) -> Result<Vec<SqlRow>, Reason> {
        let key = self.literal(bank);
        let table = self.table("accounts");
        let select = format!("select account, v from {table} where bank = {key} order by account");
        self.run(&select).await
    }

    async fn balance(&mut self, bank: &Scalar, account: i64) -> Result<i64, Reason> {
        let key = self.literal(bank);
        let table = self.table("accounts");
        let select = format!("select v from {table} where bank = {key} and account = {account}");
        let rows = self.run(&select).await?;
        let number = rows.first().and_then(|row| number(row, 0));
        number.ok_or_else(|| Reason::new("bad-answer", format!("no balance of {account}")))
    }

    async fn set_balance(&mut self, bank: &Scalar, account: i64, v: i64) -> Result<(), Reason> {
        let key = self.literal(bank);
        let change = format!("update {} set v = {v}", self.table("accounts"));
        let update = format!("{change} where bank = {key} and account = {account}");
        self.run(&update).await.map(drop)
    }

    pub(super) async fn balances(
        &mut self,
        bank: &Scalar,
    ) -> Result<Vec<(Scalar, Option<i64>)>, Reason> {
        let rows = self.rows(bank).await?;
        if rows.is_empty() {
            let text = "nothing was transferred here yet";
            return Err(Reason::new("bank-not-open", text));
        }
        let balance = |row: &SqlRow| Some((number(row, 0)?.into(), number(row, 1)));
        let balances = rows.iter().map(balance).collect::<Option<_>>();
        balances.ok_or_else(|| Reason::new("bad-answer", "an account without a number"))
    }
}

fn number(row: &SqlRow, at: usize) -> Option<i64> {
    row.get(at)?.as_deref()?.parse().ok()
}

/// Whether the keys hold lists, according to what is written; `None` if nothing is.
fn are_lists(micros: &[MicroOp]) -> Option<bool> {
    micros.iter().find_map(|micro| match micro {
        MicroOp::Append { .. } => Some(true),
        MicroOp::Write { .. } => Some(false),
        MicroOp::Read { .. } => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::example;

    /// Answers each statement with the register's value 7.
    #[derive(Default)]
    struct RecordingConnection {
        said: Vec<String>,
    }

    impl SqlConnection for RecordingConnection {
        fn run<'a>(&'a mut self, statement: &'a str) -> Pending<'a, Result<Vec<SqlRow>, Failure>> {
            self.said.push(statement.to_owned());
            let row = ["register", "7"].map(|cell| Some(cell.to_owned()));
            Box::pin(async { Ok(vec![row.into()]) })
        }

        fn spoil(&mut self) {}
    }

    fn dialect() -> SqlDialect {
        SqlDialect {
            begin: vec!["begin".into()],
            prefix: String::new(),
            upsert: SqlUpsert::Insert {
                or_replace: "replacing",
                or_append: "appending",
            },
            doubles_backslashes: true,
            or_nothing: "",
        }
    }

    #[tokio::test]
    async fn a_transaction_reads_the_table_that_it_writes() {
        for (write, table) in [("append", " lists "), ("w", " registers ")] {
            let mut connection = RecordingConnection::default();
            let operation = format!(r#"txn - [["{write}","x",8],["r","x",null]]"#);
            let outcome = perform(&mut connection, &dialect(), &example(&operation)).await;
            let Outcome::Ok(Answer::Txn(micros)) = outcome else {
                panic!("{outcome:?}");
            };
            let expected = ReadObservation::Value(7.into());
            assert!(matches!(&micros[1], MicroOp::Read { seen, .. } if *seen == expected));
            let said = &connection.said[1..connection.said.len() - 1];
            assert!(said.iter().all(|said| said.contains(table)), "{said:?}");
        }
    }

    #[test]
    fn literals_hold_what_they_are_given() {
        let mut dialect = dialect();
        assert_eq!(dialect.literal(r#"it's "\n""#), r#"'it''s "\\n"'"#);
        dialect.doubles_backslashes = false;
        assert_eq!(dialect.literal(r"it's \n"), r"'it''s \n'");
    }
}
