//! A client of one Redis, or of the master that Sentinel reports: registers and sets.

use std::net::SocketAddr;
use std::time::Duration;

use redis::Value;
use tribunal_results::{Answer, Operation, Outcome, Reason, Scalar};

use super::connection::{RedisConnection, SentinelClient, reply_text, unexpected_reply};
use super::{MasterLookup, Options, RedisDeployment};
use crate::systems::to_json_bytes;
use crate::target::{Client, ClientSpec, Failure, Pending};

/// Sets a register if it has the expected value.
const CAS: &[u8] = b"if redis.call('get', KEYS[1]) == ARGV[1] then \
    redis.call('set', KEYS[1], ARGV[2]) return 1 else return 0 end";
/// A dummy write that is prepended to a Lua script that might otherwise only read. A replica that
/// acknowledges this write also has all the data that the script read. Without the write, `WAIT`
/// would succeed even on an idle master that is partitioned from its replicas.
const BARRIER: &[u8] = b"redis.call('incr', 'barrier') ";
/// Reads a key with the given command.
const READ: &[u8] = b"return redis.call(ARGV[1], KEYS[1])";
/// The fraction of an operation's timeout that may be spent waiting for replicas to acknowledge.
const REPLICA_WAIT_FRACTION: f64 = 0.6;

pub(super) struct RedisClient {
    connection: RedisConnection,
    address: SocketAddr,
    /// The Sentinel that reports the master, if there is one.
    sentinel: Option<SentinelClient>,
    options: Options,
    timeout: Duration,
    /// The server has reported that it is not the master.
    is_deposed: bool,
}

/// Connects to the client's node, or to the master.
pub(super) async fn open_client(
    options: Options,
    spec: &ClientSpec,
) -> Result<Box<dyn Client>, Reason> {
    let mut sentinel = match options.mode {
        RedisDeployment::Sentinel => Some(SentinelClient::open(spec).await?),
        RedisDeployment::Single | RedisDeployment::Redlock => None,
    };
    let address = match &mut sentinel {
        Some(sentinel) => sentinel.query_master_address().await?,
        None => spec.address,
    };
    let connection = connect_and_check_role(address, sentinel.is_some()).await?;
    Ok(Box::new(RedisClient {
        connection,
        address,
        sentinel,
        options,
        timeout: spec.timeout,
        is_deposed: false,
    }))
}

/// Connects to a server. If `must_be_master` is set, fails unless the server reports that role.
async fn connect_and_check_role(
    address: SocketAddr,
    must_be_master: bool,
) -> Result<RedisConnection, Reason> {
    let no_connection = |e| Reason::new("no-connection", format!("{address}: {e}"));
    let mut connection = RedisConnection::open(address)
        .await
        .map_err(no_connection)?;
    // A Sentinel's view may be out of date, so ask the server itself.
    if must_be_master {
        let role = connection
            .request(&[b"ROLE"])
            .await
            .map_err(Failure::reason)?;
        let role = role
            .as_sequence()
            .and_then(|items| reply_text(items.first()?));
        if role != Some("master") {
            let text = format!(
                "{address} is not the master: its role is {}",
                role.unwrap_or("unknown")
            );
            return Err(Reason::new("no-master", text));
        }
    }
    Ok(connection)
}

fn parse_stored_value(answer: &Value) -> Result<Scalar, Failure> {
    let value = reply_text(answer).map(serde_json::from_str);
    match value {
        Some(Ok(value)) => Ok(value),
        _ => Err(unexpected_reply(answer)),
    }
}

fn done_if_expected(answer: &Value, is_expected: bool) -> Result<Answer, Failure> {
    match is_expected {
        true => Ok(Answer::Done),
        false => Err(unexpected_reply(answer)),
    }
}

fn register_key(key: &Scalar) -> Vec<u8> {
    format!("register/{key}").into_bytes()
}

fn set_key(key: &Scalar) -> Vec<u8> {
    format!("set/{key}").into_bytes()
}

impl RedisClient {
    async fn execute_operation(&mut self, operation: &Operation) -> Outcome {
        if let Err(reason) = self.follow_master().await {
            // The operation was not sent, so it definitely failed.
            return Outcome::Fail(reason);
        }
        let result = match operation {
            Operation::Read { key } => self.read_register(key).await,
            Operation::Members { key } => self.read_set(key).await,
            Operation::Write { key, value } => {
                let command = [b"SET".as_slice(), &register_key(key), &to_json_bytes(value)];
                self.write_replicated(&command, |reply| {
                    done_if_expected(reply, *reply == Value::Okay)
                })
                .await
            }
            Operation::Add { key, value } => {
                let command = [b"SADD".as_slice(), &set_key(key), &to_json_bytes(value)];
                self.write_replicated(&command, |reply| {
                    done_if_expected(reply, matches!(reply, Value::Int(_)))
                })
                .await
            }
            Operation::Cas { key, from, to } => self.compare_and_set(key, from, to).await,
            _ => Err(Failure::unsupported(operation)),
        };
        // These errors come from a replica: the master has changed, so the session must reconnect.
        if let Err(failure) = &result {
            self.is_deposed |= ["readonly", "masterdown"].contains(&failure.code());
        }
        result.map_or_else(|failure| failure.outcome(operation), Outcome::Ok)
    }

    /// Reconnects to the current master, if the master is looked up before each operation.
    async fn follow_master(&mut self) -> Result<(), Reason> {
        let Some(sentinel) = &mut self.sentinel else {
            return Ok(());
        };
        if self.options.client == MasterLookup::Sticky {
            return Ok(());
        }
        let master = sentinel.query_master_address().await?;
        if master != self.address {
            self.connection = connect_and_check_role(master, true).await?;
            self.address = master;
        }
        Ok(())
    }

    /// Sends a write, and waits until enough replicas confirm it. An unconfirmed write has taken
    /// effect on the master but may be lost in a failover, so it is indeterminate.
    async fn write_replicated(
        &mut self,
        command: &[&[u8]],
        parse: impl Fn(&Value) -> Result<Answer, Failure>,
    ) -> Result<Answer, Failure> {
        let (reply, confirmed) = self.request_replicated(command).await?;
        let answer = parse(&reply)?;
        match confirmed {
            true => Ok(answer),
            false => Err(Failure::Unknown(self.not_replicated_reason())),
        }
    }

    /// Sets a register if it has the value `from`. Checkers treat `precondition-failed` as a read,
    /// so a mismatch must be confirmed by replicas, too.
    async fn compare_and_set(
        &mut self,
        key: &Scalar,
        from: &Scalar,
        to: &Scalar,
    ) -> Result<Answer, Failure> {
        let script = match self.options.wait {
            0 => CAS.to_vec(),
            _ => [BARRIER, CAS].concat(),
        };
        let (key, expected, new) = (register_key(key), to_json_bytes(from), to_json_bytes(to));
        let command = [b"EVAL".as_slice(), &script, b"1", &key, &expected, &new];
        match self.request_replicated(&command).await? {
            (Value::Int(1), true) => Ok(Answer::Done),
            (Value::Int(1), false) => Err(Failure::Unknown(self.not_replicated_reason())),
            (Value::Int(0), true) => {
                let text = format!("the current value is not {from}");
                Err(Failure::Refused(Reason::new("precondition-failed", text)))
            }
            // The register was not written, so this is definite. The comparison may have been
            // stale, so it must not be reported as `precondition-failed`.
            (Value::Int(0), false) => Err(Failure::Refused(self.not_replicated_reason())),
            (answer, _) => Err(unexpected_reply(&answer)),
        }
    }

    fn not_replicated_reason(&self) -> Reason {
        let text = format!(
            "fewer than {} replicas confirmed the operation",
            self.options.wait
        );
        Reason::new("not-replicated", text)
    }

    /// Sends a command followed by `WAIT`. Returns the reply, and whether enough replicas confirmed.
    async fn request_replicated(&mut self, command: &[&[u8]]) -> Result<(Value, bool), Failure> {
        if self.options.wait == 0 {
            return Ok((self.connection.request(command).await?, true));
        }
        let replicas = self.options.wait.to_string();
        let timeout_ms = self
            .timeout
            .mul_f64(REPLICA_WAIT_FRACTION)
            .as_millis()
            .to_string();
        let wait = [
            b"WAIT".as_slice(),
            replicas.as_bytes(),
            timeout_ms.as_bytes(),
        ];
        let reply = self.connection.request(command).await?;
        // The command was executed, so a failed `WAIT` only means that it is unconfirmed.
        let waited = self.connection.request(&wait).await;
        let enough = |n: i64| usize::try_from(n).is_ok_and(|n| n >= self.options.wait);
        Ok((reply, matches!(waited, Ok(Value::Int(n)) if enough(n))))
    }

    /// Reads a key with the Redis command `command`. If the option `wait` is set, the value is
    /// returned only once that many replicas have acknowledged it.
    async fn read_key(&mut self, command: &[u8], key: &[u8]) -> Result<Value, Failure> {
        if self.options.wait == 0 {
            return self.connection.request(&[command, key]).await;
        }
        let script = [BARRIER, READ].concat();
        let eval = [b"EVAL".as_slice(), &script, b"1", key, command];
        let (reply, confirmed) = self.request_replicated(&eval).await?;
        match (reply, confirmed) {
            (reply @ Value::ServerError(_), _) => Err(unexpected_reply(&reply)),
            (reply, true) => Ok(reply),
            // An unconfirmed value may be rolled back by a failover, so the read returns nothing.
            (_, false) => Err(Failure::Refused(self.not_replicated_reason())),
        }
    }

    async fn read_register(&mut self, key: &Scalar) -> Result<Answer, Failure> {
        let value = match self.read_key(b"GET", &register_key(key)).await? {
            Value::Nil => None,
            reply => Some(parse_stored_value(&reply)?),
        };
        Ok(Answer::Value(value))
    }

    async fn read_set(&mut self, key: &Scalar) -> Result<Answer, Failure> {
        let reply = self.read_key(b"SMEMBERS", &set_key(key)).await?;
        let Value::Array(items) = &reply else {
            return Err(unexpected_reply(&reply));
        };
        let members = items
            .iter()
            .map(parse_stored_value)
            .collect::<Result<_, _>>()?;
        Ok(Answer::Values(members))
    }
}

impl Client for RedisClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.execute_operation(operation))
    }

    fn is_usable(&mut self) -> bool {
        let has_sentinel = self.sentinel.as_ref().is_none_or(SentinelClient::is_usable);
        !self.is_deposed && has_sentinel && self.connection.is_usable()
    }
}
