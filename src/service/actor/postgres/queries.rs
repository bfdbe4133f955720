//! The SQL. Each query is one statement, so a client that is paused holds no lock.
//!
//! The binding of a type is its row with the empty key. If it had a table of its own, a dump would restore it before
//! the states, which would look deleted meanwhile. Keys are `bytea`, because they may contain a NUL.
//!
//! Three checks detect a bad restore. They compare the column `writer`, the id of the transaction that this module
//! used, with the row's `xmin`. The two differ if another program has written the row.
//!
//! 1. A restore can end early without an error, and a missing row would look like an actor without a state. So the
//!    binding's row has the `total` of the states. If another program has written that row, the table is a *copy*, and
//!    is used only after its states are counted.
//! 2. A restore keeps the rows that already exist, which may be older. So each state has a `mark`, a hash of its key
//!    and its shipment, and the binding's row has the sum of these marks.
//! 3. A restore into the table in use adds the rows of deleted actors. So a state that another program has written is
//!    *foreign*, and is refused. A successful count rewrites the states of a copy, which makes them ours.

use super::super::database::{Binding, Failure, LOAD_BYTES, PAGE_BYTES, Query, Rows};
use super::super::encoding::PREFIX_BYTES;
use super::super::shipping::{Head, Shipment};
use super::super::wire::{hash, mix};
use super::connection::explained;
use nodewright::Bytes;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row};

/// The version of the table and of its content. It is the first byte of a binding, which four numbers of 8 bytes follow.
const FORMAT: u8 = 1;

const CREATE: &str = "CREATE TABLE IF NOT EXISTS nodewright_states (
    actor text COLLATE \"C\", key bytea, state bytea NOT NULL, total bigint, writer xid,
    mark bigint NOT NULL DEFAULT 0, PRIMARY KEY (actor, key))";
const WRITER: &str = "pg_current_xact_id()::xid";
/// The number of the states, and the sum of their marks.
const TALLY: &str =
    "(SELECT ARRAY[count(*), coalesce(sum(mark), 0)::bigint] FROM nodewright_states WHERE actor = $1 AND key > '')";

/// The log drops a shipment once this commit has succeeded. So the commit must wait for the disk and for a synchronous
/// standby, whatever the default is. If that wait is cancelled, only a warning says so.
const DURABLY: &str =
    "set_config('synchronous_commit', 'on', true), set_config('client_min_messages', 'warning', true)";
/// Locks the binding's row, or fails at once: a query that waited would keep its server process after its client has
/// given up. It is false under row-level security, because a shipment would then skip the deletion of hidden states.
const LOCKED: &str = "NOT row_security_active('nodewright_states'::regclass)
    AND EXISTS (SELECT 1 FROM nodewright_states WHERE actor = $1 AND key = '' AND writer = xmin FOR UPDATE NOWAIT)";
/// The binding in the row `head`, or the reason why a missing row proves nothing.
const BINDING: &str = "CASE WHEN row_security_active('nodewright_states'::regclass) THEN 'policy'
    WHEN head.writer = head.xmin THEN head.state ELSE 'copy' END";
/// A restore creates the primary key after the rows. Without it, a second restore doubles them.
const HAS_KEY: &str =
    "EXISTS (SELECT 1 FROM pg_index WHERE indrelid = 'nodewright_states'::regclass AND indisunique AND indisvalid)";
const ANY_STATE: &str = "SELECT 1 FROM nodewright_states WHERE actor = $1 AND key > '' LIMIT 1";
const IS_FOREIGN: &str = "writer IS DISTINCT FROM xmin";
/// The binding with a random stamp, which is its third number. It then fits no log and no earlier dump, until a log
/// adopts it.
const RESTAMPED: &str =
    "overlay(state PLACING substring(sha256(state || pg_current_xact_id()::text::bytea) FOR 8) FROM 18 FOR 8)";
/// The fast form of a load returns at most so many bytes. If one state exceeds its share, they are wasted, and the
/// general form runs.
const SIMPLE_LOAD_BYTES: usize = 512 << 10;

type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

pub(super) async fn run(client: &Client, actor: &str, query: Query) -> Result<Rows, Failure> {
    let mut found: Vec<Row> = rows_of(client, actor, &query).await?;
    if matches!(query, Query::AnyState) {
        return Ok(Rows::any(!found.is_empty()));
    }
    if found.first().is_some_and(|row| row.try_get::<_, &[u8]>(0).is_ok_and(|head| head == b"copy")) {
        count_copy(client, actor, false).await?;
        found = rows_of(client, actor, &query).await?;
    }
    if let Some(row) = found.iter().find(|row| row.try_get::<_, &[u8]>(0).is_ok_and(|head| head == b"foreign")) {
        return Err(foreign(&String::from_utf8_lossy(row.try_get(1).map_err(explained)?)));
    }
    let Some(first) = found.first() else { return Ok(Rows::default()) };
    let head: &[u8] = first.try_get(0).map_err(explained)?;
    let binding = decoded(head).ok_or_else(|| unusable(head))?;
    let rows = found.iter().map(state).filter_map(Result::transpose).collect::<Result<_, _>>()?;
    Ok(Rows { binding: Some(binding), rows, timeline: None })
}

async fn rows_of(client: &Client, actor: &str, query: &Query) -> Result<Vec<Row>, Failure> {
    let is_load: bool = matches!(query, Query::Load(keys) if !keys.is_empty());
    let found = match query {
        Query::Bind(cluster) => return bind(client, actor, *cluster).await.map(|()| Vec::new()).map_err(explained),
        Query::Rebind(old, new) => rebind(client, actor, *old, *new).await,
        Query::AcceptCopy => return count_copy(client, actor, true).await.map(|()| Vec::new()),
        Query::AnyState => client.query_typed(ANY_STATE, &[(&actor, Type::TEXT)]).await,
        Query::Ship(old, shipment) => ship(client, actor, *old, shipment).await,
        Query::Load(keys) => load(client, actor, keys).await,
        Query::Scan { prefix, after, limit, is_whole } => scan(client, actor, prefix, after, *limit, *is_whole).await,
    };
    match found {
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => Ok(Vec::new()),
        // These classes are about damaged data, and about files that cannot be read.
        Err(error) if is_load && error.code().is_some_and(|it| ["XX", "58"].contains(&&it.code()[..2])) => {
            Err(damaged(&explained(error).why))
        }
        found => found.map_err(failure),
    }
}

fn failure(error: Error) -> Failure {
    if error.code() != Some(&SqlState::LOCK_NOT_AVAILABLE) {
        return explained(error);
    }
    Failure::transient(
        "the table is locked, a restored table is being counted, or an earlier write has not ended: check the locks and \
         the synchronous standby",
    )
}

/// Explains a row of [`count_copy`].
fn incomplete(row: &Row) -> Failure {
    if row.try_get::<_, bool>(2).is_ok_and(|has_key| !has_key) {
        return Failure::permanent(
            "`nodewright_states` lacks its primary key: wait for the end of its restore, or restore a whole dump into an \
             empty database",
        );
    }
    let [total, count] = [0, 1].map(|at| row.try_get::<_, i64>(at).map_or("none".into(), |it| it.to_string()));
    let fault: String = match total == count {
        true => "states of these actors from different times".into(),
        false => format!("{count} states of these actors, but the original had {total}"),
    };
    Failure::permanent(format!(
        "`nodewright_states` is a copy with {fault}: restore a whole dump into an empty database. If you have changed \
         rows yourself, see `nodewright actors adopt --help`"
    ))
}

/// Explains a result of [`BINDING`] that is no binding.
fn unusable(head: &[u8]) -> Failure {
    Failure::permanent(match head {
        b"policy" => {
            "row-level security may hide rows of `nodewright_states`: switch it off, or connect as the table's owner"
        }
        b"copy" => "another program keeps writing the row with the empty key in `nodewright_states`: stop it",
        _ => "`nodewright_states` has another format: run the release that has written it",
    })
}

fn foreign(key: &str) -> Failure {
    Failure {
        is_of_state: true,
        ..Failure::permanent(format!(
            "another program, such as a restore, has written the row of {key:?} in `nodewright_states`: delete it in SQL, \
             or keep all such rows with `nodewright actors adopt --anyway`"
        ))
    }
}

fn damaged(how: &str) -> Failure {
    Failure {
        is_of_state: true,
        ..Failure::permanent(format!("a row of `nodewright_states` is damaged or unreadable: {how}"))
    }
}

fn state(row: &Row) -> Result<Option<(String, Option<Bytes>)>, Failure> {
    let column = |at: usize| row.try_get::<_, Option<Vec<u8>>>(at).map_err(explained);
    let (Some(key), state) = (column(1)?, column(2)?) else { return Ok(None) };
    // In the log, empty bytes are a deletion.
    let key = String::from_utf8(key).ok().filter(|_| state.as_ref().is_none_or(|state| !state.is_empty()));
    let key: String = key.ok_or_else(|| damaged("its state is empty, or its key is no text"))?;
    Ok(Some((key, state.map(Bytes::from))))
}

fn encoded(Binding { cluster, head }: Binding) -> Vec<u8> {
    [&[FORMAT], [cluster, head.number, head.stamp, head.cleared].map(u64::to_be_bytes).as_flattened()].concat()
}

fn decoded(bytes: &[u8]) -> Option<Binding> {
    let (&[cluster, number, stamp, cleared], []) = bytes.strip_prefix(&[FORMAT])?.as_chunks::<8>() else { return None };
    let [cluster, number, stamp, cleared] = [cluster, number, stamp, cleared].map(u64::from_be_bytes);
    Some(Binding { cluster, head: Head { number, stamp, cleared } })
}

async fn bind(client: &Client, actor: &str, cluster: u64) -> Result<(), Error> {
    let sql = format!(
        "INSERT INTO nodewright_states SELECT $1, '', $2, 0, {WRITER}
         WHERE NOT EXISTS (SELECT 1 FROM nodewright_states WHERE actor = $1 AND key > '')
         ON CONFLICT (actor, key) DO UPDATE SET writer = CASE nodewright_states.total WHEN 0 THEN excluded.writer END
         RETURNING {DURABLY}"
    );
    let binding = encoded(Binding { cluster, head: Head::default() });
    let parameters: [Parameter<'_>; 2] = [(&actor, Type::TEXT), (&binding, Type::BYTEA)];
    // An operator may have created the table for a user who has no right to.
    match client.query_typed(&sql, &parameters).await {
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => {}
        inserted => return inserted.map(drop),
    }
    // Another type may create it at the same moment.
    let created = client.batch_execute(CREATE).await;
    client.query_typed(&sql, &parameters).await.map(drop).map_err(|error| created.err().unwrap_or(error))
}

async fn rebind(client: &Client, actor: &str, old: Option<Binding>, new: Binding) -> Result<Vec<Row>, Error> {
    let change = match old {
        Some(_) => {
            format!(
                "UPDATE nodewright_states SET state = $2, writer = {WRITER}
             WHERE actor = $1 AND key = '' AND state = $3 AND {LOCKED}"
            )
        }
        // Without a writer, the next query counts the states, and takes them.
        None => format!(
            "INSERT INTO nodewright_states SELECT $1, '', $2, tally[1], NULL, tally[2] FROM {TALLY} AS found (tally)
             ON CONFLICT (actor, key) DO NOTHING"
        ),
    };
    let (sql, new, old) = (format!("{change} RETURNING {DURABLY}"), encoded(new), old.map(encoded));
    let parameters: [Parameter<'_>; 3] = [(&actor, Type::TEXT), (&new, Type::BYTEA), (&old, Type::BYTEA)];
    client.query_typed(&sql, &parameters).await.map(|_| Vec::new())
}

/// Puts a copy into use if it has its primary key, and if its tally is right or `anyway`.
///
/// The statement goes on if its client gives up, so only the server's timeout limits a count.
async fn count_copy(client: &Client, actor: &str, anyway: bool) -> Result<(), Failure> {
    // The lock comes before the count, so that only one host reads the whole table.
    let sql: String = format!(
        "WITH head AS (
             SELECT total, mark FROM nodewright_states WHERE actor = $1 AND key = '' AND ($2 OR {IS_FOREIGN})
             AND NOT row_security_active('nodewright_states'::regclass) FOR UPDATE NOWAIT),
         found AS MATERIALIZED (SELECT total, mark, {TALLY} AS tally FROM head),
         used AS (
             UPDATE nodewright_states SET total = tally[1], mark = tally[2], writer = {WRITER},
                 state = CASE WHEN $2 THEN {RESTAMPED} ELSE state END
             FROM found
             WHERE actor = $1 AND key = '' AND ($2 OR ARRAY[found.total, found.mark] = tally) AND {HAS_KEY} RETURNING 1),
         taken AS (
             UPDATE nodewright_states SET writer = {WRITER}
             WHERE actor = $1 AND key > '' AND {IS_FOREIGN} AND EXISTS (SELECT 1 FROM used))
         SELECT total, tally[1], {HAS_KEY} FROM found WHERE NOT EXISTS (SELECT 1 FROM used)"
    );
    match client.query_typed(&sql, &[(&actor, Type::TEXT), (&anyway, Type::BOOL)]).await {
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => Ok(()),
        Err(error) if error.code() == Some(&SqlState::QUERY_CANCELED) => Err(Failure::transient(
            "the server has cancelled the count of a restored `nodewright_states`: raise `statement_timeout` for this \
             user, and restart the nodes",
        )),
        found => found.map_err(failure)?.first().map_or(Ok(()), |wrong| Err(incomplete(wrong))),
    }
}

/// Writes a shipment. A repeated one is written again, because its first commit may be visible although no standby has
/// it.
async fn ship(client: &Client, actor: &str, old: Binding, shipment: &Shipment) -> Result<Vec<Row>, Error> {
    let (gone, kept): (Vec<_>, Vec<_>) = shipment.states.iter().partition(|(_, state)| state.is_empty());
    let gone = Vec::from_iter(gone.into_iter().map(|(key, _)| key.as_bytes()));
    let (keys, states): (Vec<&[u8]>, Vec<&[u8]>) = kept.into_iter().map(|(key, it)| (key.as_bytes(), &it[..])).unzip();
    let which = if shipment.clears() { "key > ''" } else { "key = ANY($4)" };
    let [new, old] = [Binding { head: shipment.head, ..old }, old].map(encoded);
    // A recovered cluster may repeat the shipment under another id, which must not change the marks.
    let salt: u64 = mix(shipment.head.stamp ^ mix(shipment.head.number));
    let marks: Vec<i64> = keys.iter().map(|key| (mix(salt ^ hash(key)) >> 32) as i64).collect();
    let sum: i64 = marks.iter().sum();
    let [other_states, other_marks]: [&str; 2] = match shipment.clears() {
        true => ["0", "0"],
        false => ["total - (SELECT count(was) FROM replaced)", "mark - (SELECT coalesce(sum(was), 0) FROM replaced)"],
    };
    // `replaced` sees the counted rows from before this statement. One lookup for each key does not depend on statistics.
    let sql = format!(
        "WITH replaced AS MATERIALIZED (
             SELECT (SELECT mark FROM nodewright_states WHERE actor = $1 AND key = shipped AND writer = xmin) AS was
             FROM unnest($4 || $5) AS shipped),
         head AS (
             UPDATE nodewright_states SET state = $2, writer = {WRITER},
                 total = CASE WHEN state = $2 THEN total ELSE {other_states} + cardinality($5) END,
                 mark = CASE WHEN state = $2 THEN mark ELSE {other_marks} + $8 END
             WHERE actor = $1 AND key = '' AND state IN ($2, $3) AND {LOCKED} RETURNING state),
         gone AS (DELETE FROM nodewright_states WHERE actor = $1 AND {which} AND EXISTS (SELECT 1 FROM head)),
         kept AS (
             INSERT INTO nodewright_states (actor, key, state, mark, writer)
             SELECT $1, key, state, mark, {WRITER} FROM unnest($5, $6, $7) AS new (key, state, mark)
             WHERE EXISTS (SELECT 1 FROM head)
             ON CONFLICT (actor, key) DO UPDATE SET state = excluded.state, mark = excluded.mark, writer = excluded.writer)
         SELECT state, NULL::bytea, NULL::bytea, {DURABLY} FROM head"
    );
    let [gone, keys, states] = [&gone, &keys, &states].map(|array| -> Parameter<'_> { (array, Type::BYTEA_ARRAY) });
    let [new, old] = [&new, &old].map(|binding| -> Parameter<'_> { (binding, Type::BYTEA) });
    let parameters: [Parameter<'_>; 8] =
        [(&actor, Type::TEXT), new, old, gone, keys, states, (&marks, Type::INT8_ARRAY), (&sum, Type::INT8)];
    client.query_typed(&sql, &parameters).await
}

/// Returns the binding with each row of `rows` that passes `condition`, or alone. `sum` is the size of the rows so far.
fn with_binding(rows: &str, condition: &str) -> String {
    format!(
        "SELECT CASE WHEN is_foreign AND head.writer = head.xmin THEN 'foreign' ELSE {BINDING} END, sized.key, sized.state
         FROM nodewright_states AS head LEFT JOIN (
             SELECT *, sum(size) OVER (ORDER BY place) AS sum FROM ({rows}) AS found
         ) AS sized ON {condition} WHERE head.actor = $1 AND head.key = '' ORDER BY place"
    )
}

async fn load(client: &Client, actor: &str, keys: &[String]) -> Result<Vec<Row>, Error> {
    if keys.is_empty() {
        return load_first(client, actor, keys).await;
    }
    // The server plans each query anew, because a pooler may change its session. This one is planned in half the time.
    let sql = format!(
        "SELECT (SELECT {BINDING} FROM nodewright_states AS head WHERE actor = $1 AND key = ''), wanted, (
             SELECT CASE WHEN octet_length(state) <= $3 AND writer = xmin THEN state ELSE '' END FROM nodewright_states
             WHERE actor = $1 AND key = nullif(wanted, '')
         ) FROM unnest($2) AS wanted"
    );
    let wanted: Vec<&[u8]> = keys.iter().map(String::as_bytes).collect();
    let share: i32 = (SIMPLE_LOAD_BYTES / keys.len()) as i32;
    let found: Vec<Row> =
        client.query_typed(&sql, &[(&actor, Type::TEXT), (&wanted, Type::BYTEA_ARRAY), (&share, Type::INT4)]).await?;
    // Without `ORDER BY`, no engine promises the order of the rows. A foreign state, or one above its share, is empty.
    let is_exact = |(row, key): (&Row, &&[u8])| -> bool {
        let [binding, found, state] = [0, 1, 2].map(|at| row.try_get::<_, Option<&[u8]>>(at).ok().flatten());
        binding.is_some() && found == Some(key) && state.is_none_or(|state| !state.is_empty())
    };
    if found.len() == keys.len() && found.iter().zip(&wanted).all(is_exact) {
        return Ok(found);
    }
    load_first(client, actor, keys).await
}

/// Loads the first states, until they reach [`LOAD_BYTES`].
async fn load_first(client: &Client, actor: &str, keys: &[String]) -> Result<Vec<Row>, Error> {
    // `OFFSET 0` keeps one lookup in the index for each key, whatever the statistics say.
    let rows: String = format!(
        "SELECT wanted.key, place, state, is_foreign, coalesce(octet_length(state), 0) AS size
         FROM unnest($2) WITH ORDINALITY AS wanted (key, place) LEFT JOIN LATERAL (
             SELECT state, {IS_FOREIGN} AS is_foreign FROM nodewright_states WHERE actor = $1 AND key = wanted.key OFFSET 0
         ) AS stored ON wanted.key > ''"
    );
    let (sql, keys) = (with_binding(&rows, &format!("sum - size < {LOAD_BYTES}")), keys.iter().map(String::as_bytes));
    client.query_typed(&sql, &[(&actor, Type::TEXT), (&Vec::from_iter(keys), Type::BYTEA_ARRAY)]).await
}

async fn scan(
    client: &Client,
    actor: &str,
    prefix: &str,
    after: &str,
    limit: usize,
    is_whole: bool,
) -> Result<Vec<Row>, Error> {
    let columns = match is_whole {
        true => "state, octet_length(key) + octet_length(state) AS size".into(),
        false => format!("substring(state FOR {PREFIX_BYTES}) AS state, 0 AS size"),
    };
    let rows = format!(
        "SELECT key, key AS place, {columns}, {IS_FOREIGN} AS is_foreign FROM nodewright_states
         WHERE actor = $1 AND key > $2 AND key >= $3 AND key < $4 ORDER BY key LIMIT {limit}"
    );
    // No text has this byte.
    let end = [prefix.as_bytes(), &[0xFF]].concat();
    let bounds = [after.as_bytes(), prefix.as_bytes(), &end];
    let parameters = bounds.iter().map(|bound| -> Parameter<'_> { (bound, Type::BYTEA) });
    let parameters = Vec::from_iter([(&actor as _, Type::TEXT)].into_iter().chain(parameters));
    client.query_typed(&with_binding(&rows, &format!("sum <= {PAGE_BYTES} OR sum = size")), &parameters).await
}
