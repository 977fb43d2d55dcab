//! A client of one Redis, or of the master that Sentinel names: registers and sets.

use std::net::SocketAddr;
use std::time::Duration;

use redis::Value;
use tribunal_results::{Answer, Operation, Outcome, Reason, Scalar};

use super::connection::{RedisConnection, SentinelClient, bad_answer, text};
use super::{MasterLookup, Options, RedisDeployment};
use crate::systems::stored;
use crate::target::{Client, ClientSpec, Failure, Pending};

/// Sets a register if it has the expected value.
const CAS: &[u8] = b"if redis.call('get', KEYS[1]) == ARGV[1] then \
    redis.call('set', KEYS[1], ARGV[2]) return 1 else return 0 end";
/// Precedes a script that may only read. Replicas that confirm this write have everything that the
/// script read. Without it, `WAIT` succeeds even on an idle master that is cut off.
const BARRIER: &[u8] = b"redis.call('incr', 'barrier') ";
/// Reads a key with the given command.
const READ: &[u8] = b"return redis.call(ARGV[1], KEYS[1])";
/// The share of an operation's time for which it may wait for replicas.
const WAITING_SHARE: f64 = 0.6;

pub(super) struct RedisClient {
    connection: RedisConnection,
    address: SocketAddr,
    /// The Sentinel that it asks for the master, if there is one.
    watch: Option<SentinelClient>,
    options: Options,
    timeout: Duration,
    /// The server has reported that it is not the master.
    is_deposed: bool,
}

/// Connects to the client's node, or to the master.
pub(super) async fn open(options: Options, spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
    let mut watch = match options.mode {
        RedisDeployment::Sentinel => Some(SentinelClient::open(spec).await?),
        RedisDeployment::Single | RedisDeployment::Redlock => None,
    };
    let address = match &mut watch {
        Some(watch) => watch.master().await?,
        None => spec.address,
    };
    let connection = connect(address, watch.is_some()).await?;
    Ok(Box::new(RedisClient {
        connection,
        address,
        watch,
        options,
        timeout: spec.timeout,
        is_deposed: false,
    }))
}

/// Connects, and if required checks that the server is a master.
async fn connect(address: SocketAddr, to_master: bool) -> Result<RedisConnection, Reason> {
    let lost = |e| Reason::new("no-connection", format!("{address}: {e}"));
    let mut connection = RedisConnection::open(address).await.map_err(lost)?;
    if to_master {
        let role = connection.ask(&[b"ROLE"]).await.map_err(Failure::reason)?;
        let role = role.as_sequence().and_then(|items| text(items.first()?));
        if role != Some("master") {
            let text = format!("{address} says that it is {}", role.unwrap_or("no master"));
            return Err(Reason::new("no-master", text));
        }
    }
    Ok(connection)
}

fn restored(answer: &Value) -> Result<Scalar, Failure> {
    let value = text(answer).map(serde_json::from_str);
    match value {
        Some(Ok(value)) => Ok(value),
        _ => Err(bad_answer(answer)),
    }
}

fn done(answer: &Value, is_good: bool) -> Result<Answer, Failure> {
    match is_good {
        true => Ok(Answer::Done),
        false => Err(bad_answer(answer)),
    }
}

fn register(key: &Scalar) -> Vec<u8> {
    format!("register/{key}").into_bytes()
}

fn set(key: &Scalar) -> Vec<u8> {
    format!("set/{key}").into_bytes()
}

impl RedisClient {
    async fn perform(&mut self, operation: &Operation) -> Outcome {
        if let Err(reason) = self.resolve().await {
            return Outcome::Fail(reason);
        }
        let ended = match operation {
            Operation::Read { key } => self.read(key).await,
            Operation::Members { key } => self.members(key).await,
            Operation::Write { key, value } => {
                let words = [b"SET".as_slice(), &register(key), &stored(value)];
                self.update(&words, |said| done(said, *said == Value::Okay))
                    .await
            }
            Operation::Add { key, value } => {
                let words = [b"SADD".as_slice(), &set(key), &stored(value)];
                self.update(&words, |said| done(said, matches!(said, Value::Int(_))))
                    .await
            }
            Operation::Cas { key, from, to } => self.cas(key, from, to).await,
            _ => Err(Failure::unsupported(operation)),
        };
        if let Err(failure) = &ended {
            self.is_deposed |= ["readonly", "masterdown"].contains(&failure.code());
        }
        ended.map_or_else(|failure| failure.outcome(operation), Outcome::Ok)
    }

    /// Changes to the current master, if the master is looked up before each operation.
    async fn resolve(&mut self) -> Result<(), Reason> {
        let Some(watch) = &mut self.watch else {
            return Ok(());
        };
        if self.options.client == MasterLookup::Sticky {
            return Ok(());
        }
        let master = watch.master().await?;
        if master != self.address {
            self.connection = connect(master, true).await?;
            self.address = master;
        }
        Ok(())
    }

    /// Sends a request that changes something, and waits until enough replicas confirm it. A change
    /// that was not confirmed may still be lost, so its outcome is unknown.
    async fn update(
        &mut self,
        words: &[&[u8]],
        judge: impl Fn(&Value) -> Result<Answer, Failure>,
    ) -> Result<Answer, Failure> {
        let (said, confirmed) = self.confirmed(words).await?;
        let answer = judge(&said)?;
        match confirmed {
            true => Ok(answer),
            false => Err(Failure::Unknown(self.not_replicated())),
        }
    }

    /// Checkers take `precondition-failed` for a read, so it needs the same confirmation as a read.
    async fn cas(&mut self, key: &Scalar, from: &Scalar, to: &Scalar) -> Result<Answer, Failure> {
        let script = match self.options.wait {
            0 => CAS.to_vec(),
            _ => [BARRIER, CAS].concat(),
        };
        let (key, expected, new) = (register(key), stored(from), stored(to));
        let words = [b"EVAL".as_slice(), &script, b"1", &key, &expected, &new];
        match self.confirmed(&words).await? {
            (Value::Int(1), true) => Ok(Answer::Done),
            (Value::Int(1), false) => Err(Failure::Unknown(self.not_replicated())),
            (Value::Int(0), true) => {
                let text = format!("it does not hold {from}");
                Err(Failure::Refused(Reason::new("precondition-failed", text)))
            }
            (Value::Int(0), false) => Err(Failure::Refused(self.not_replicated())),
            (answer, _) => Err(bad_answer(&answer)),
        }
    }

    fn not_replicated(&self) -> Reason {
        let text = format!("fewer than {} replicas confirmed it", self.options.wait);
        Reason::new("not-replicated", text)
    }

    async fn confirmed(&mut self, words: &[&[u8]]) -> Result<(Value, bool), Failure> {
        if self.options.wait == 0 {
            return Ok((self.connection.ask(words).await?, true));
        }
        let replicas = self.options.wait.to_string();
        let within = self.timeout.mul_f64(WAITING_SHARE).as_millis().to_string();
        let wait = [b"WAIT".as_slice(), replicas.as_bytes(), within.as_bytes()];
        let said = self.connection.ask(words).await?;
        let waited = self.connection.ask(&wait).await;
        let enough = |n: i64| usize::try_from(n).is_ok_and(|n| n >= self.options.wait);
        Ok((said, matches!(waited, Ok(Value::Int(n)) if enough(n))))
    }

    /// Reads a key. With `wait`, returns only what enough replicas have.
    async fn look(&mut self, command: &[u8], key: &[u8]) -> Result<Value, Failure> {
        if self.options.wait == 0 {
            return self.connection.ask(&[command, key]).await;
        }
        let script = [BARRIER, READ].concat();
        let words = [b"EVAL".as_slice(), &script, b"1", key, command];
        let (said, confirmed) = self.confirmed(&words).await?;
        match (said, confirmed) {
            (said @ Value::ServerError(_), _) => Err(bad_answer(&said)),
            (said, true) => Ok(said),
            (_, false) => Err(Failure::Refused(self.not_replicated())),
        }
    }

    async fn read(&mut self, key: &Scalar) -> Result<Answer, Failure> {
        let value = match self.look(b"GET", &register(key)).await? {
            Value::Nil => None,
            said => Some(restored(&said)?),
        };
        Ok(Answer::Value(value))
    }

    async fn members(&mut self, key: &Scalar) -> Result<Answer, Failure> {
        let said = self.look(b"SMEMBERS", &set(key)).await?;
        let Value::Array(items) = &said else {
            return Err(bad_answer(&said));
        };
        let members = items.iter().map(restored).collect::<Result<_, _>>()?;
        Ok(Answer::Values(members))
    }
}

impl Client for RedisClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.perform(operation))
    }

    fn is_usable(&mut self) -> bool {
        let watched = self.watch.as_ref().is_none_or(SentinelClient::is_usable);
        !self.is_deposed && watched && self.connection.is_usable()
    }
}
