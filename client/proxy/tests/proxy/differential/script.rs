//! Random requests, in the shapes that drivers send. They do not depend on the answers, so errors are ignored.

use crate::raw::parse;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use regent_proxy_core::frame::{message, query};
use std::collections::BTreeMap;

pub const SCHEMA: &str = "
    DO $$ BEGIN EXECUTE format('ALTER ROLE raw IN DATABASE %I RESET ALL', current_database());
                EXECUTE format('ALTER ROLE raw IN DATABASE %I SET work_mem = 99', current_database()); END $$;
    SET search_path = public;
    DROP SCHEMA IF EXISTS public, other CASCADE; CREATE SCHEMA public; CREATE SCHEMA other;
    CREATE TABLE m (v bigint, note text) WITH (autovacuum_enabled = off);
    CREATE TABLE other.m (v float8, note text) WITH (autovacuum_enabled = off);
    INSERT INTO m VALUES (100);
    GRANT ALL ON SCHEMA public, other TO tenant; GRANT ALL ON m, other.m TO tenant;
    CREATE FUNCTION caught() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
        BEGIN INSERT INTO m VALUES (7); EXCEPTION WHEN OTHERS THEN NULL; END; RETURN 'ok'; END $$;
    CREATE FUNCTION stubborn() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO m VALUES (8); RETURN 'ok'; EXCEPTION WHEN query_canceled OR OTHERS THEN RETURN 'no'; END $$;
    CREATE FUNCTION renamed() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO m VALUES (9); RETURN 'ok'; EXCEPTION WHEN query_canceled OR OTHERS THEN RAISE 'no'; END $$;
    CREATE FUNCTION noisy() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
        RAISE NOTICE 'saving'; INSERT INTO m VALUES (10); RETURN 'ok'; END $$;
    CREATE FUNCTION harmless() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
        RAISE feature_not_supported; EXCEPTION WHEN OTHERS THEN RETURN SQLSTATE; END $$;
    CREATE FUNCTION set_default(setting text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
        EXECUTE format('ALTER ROLE raw IN DATABASE %I %s', current_database(), setting); END $$";

pub const ROWS: &str =
    "SELECT m::text FROM public.m UNION ALL SELECT 'other' || m::text FROM other.m ORDER BY 1";

const WITH_PARAMETER: &[&str] = &[
    "INSERT INTO m VALUES ($1)",
    "INSERT INTO m VALUES ($1) RETURNING *",
    "UPDATE m SET note = 'seen' WHERE v = $1",
    "SELECT max(v) FROM m WHERE v <= $1",
];
const WORK: &[&str] = &[
    "SELECT * FROM m ORDER BY m::text LIMIT 3",
    "SELECT count(*), max(v) FROM m",
    "SELECT current_user, current_schema, current_setting('work_mem'), current_setting('app.tenant', true)",
    "SHOW timezone",
    "INSERT INTO m VALUES (1, 'a;b')",
    "DELETE FROM m WHERE v = 1",
    "SELECT public.caught()",
    "SELECT public.stubborn()",
    "SELECT public.renamed()",
    "SELECT public.noisy()",
    "SELECT public.harmless()",
    "SELECT 1 / (random() * 0)",
    "",
];
const SETTINGS: &[&str] = &[
    "SET work_mem = 77",
    "SET timezone = 'Asia/Tokyo'",
    "SET LOCAL timezone = 'Africa/Cairo'",
    "SET search_path = other",
    "SET ROLE tenant",
    "RESET ROLE",
    "RESET ALL",
    "SET app.tenant = 'o''b'",
    "SELECT set_config('app.tenant', '2', true)",
    "SET default_transaction_isolation = serializable",
    "DISCARD ALL",
    "DEALLOCATE x",
    "DEALLOCATE ALL",
];
const MIGRATIONS: &[&str] = &[
    "ALTER TABLE m ALTER v TYPE float8",
    "ALTER TABLE m ALTER v TYPE float8",
    "ALTER TABLE m ALTER v TYPE bigint",
    "ALTER TABLE m ADD IF NOT EXISTS extra int",
    "ALTER TABLE m DROP IF EXISTS extra",
    "SELECT public.set_default('SET search_path = other')",
    "SELECT public.set_default('SET timezone = ''America/Lima''')",
    "SELECT public.set_default('RESET ALL')",
];
const CONTROL: &[&str] = &[
    "BEGIN",
    "BEGIN",
    "BEGIN READ ONLY",
    "COMMIT",
    "COMMIT",
    "COMMIT",
    "ROLLBACK",
    "SAVEPOINT s",
    "ROLLBACK TO s",
];
pub const SCRIPTS: &[&str] = &[
    "INSERT INTO m VALUES (2); SELECT count(*) FROM m",
    "BEGIN; INSERT INTO m VALUES (3)",
    "INSERT INTO m VALUES (4); COMMIT",
    "ROLLBACK; SELECT 1",
    "SELECT 1; DEALLOCATE y",
    "CREATE TEMP TABLE scratch () ON COMMIT DROP; COMMIT",
    "LISTEN a; UNLISTEN a; COMMIT",
    "nonsense",
];

#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    Query(String),
    Parse(&'static str, String),
    Describe(&'static str),
    Bind { name: &'static str, has_parameter: bool, is_binary: bool },
    DescribePortal,
    Execute,
    FetchOne,
    Close(&'static str),
    Flush,
    Sync,
}

pub type Request = Vec<Message>;

impl Message {
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Message::Query(sql) => query(sql),
            Message::Parse(name, sql) => parse(name, sql),
            Message::Describe(name) => message(b'D', &[b"S", name.as_bytes(), b"\0"]),
            Message::Bind { name, has_parameter, is_binary } => {
                let format = [0, 1, 0, u8::from(*is_binary)];
                let values: &[u8] = match (has_parameter, is_binary) {
                    (false, _) => b"\0\0",
                    (true, false) => b"\0\x01\0\0\0\x03100",
                    (true, true) => b"\0\x01\0\0\0\x08\0\0\0\0\0\0\0\x64",
                };
                message(b'B', &[b"\0", name.as_bytes(), b"\0", &format, values, &format])
            }
            Message::DescribePortal => message(b'D', &[b"P\0"]),
            Message::Execute => message(b'E', &[&[0; 5]]),
            Message::FetchOne => message(b'E', &[&[0, 0, 0, 0, 1]]),
            Message::Close(name) => message(b'C', &[b"S", name.as_bytes(), b"\0"]),
            Message::Flush => message(b'H', &[]),
            Message::Sync => message(b'S', &[]),
        }
    }
}

pub struct Script {
    pub random: StdRng,
    /// A name keeps its text, as in a driver's cache.
    texts: BTreeMap<&'static str, String>,
    /// What a driver sends once it has the description of a statement.
    sequel: Option<Request>,
}

impl Script {
    pub fn new(random: StdRng) -> Script {
        let mut script = Script { random, texts: BTreeMap::new(), sequel: None };
        for (name, texts) in [("w", WITH_PARAMETER), ("x", WITH_PARAMETER), ("y", &WORK[..2]), ("z", WORK)] {
            let text = script.text(texts);
            script.texts.insert(name, text);
        }
        let all = script.texts.iter().map(|(name, text)| Message::Parse(name, text.clone()));
        script.sequel = Some(all.chain([Message::Sync]).collect());
        script
    }

    pub fn pipeline(&mut self) -> Vec<Request> {
        let length = *[1, 1, 1, 2, 4].choose(&mut self.random).unwrap();
        let mut requests = Vec::new();
        while requests.len() < length
            && requests.last().and_then(|last: &Request| last.last()) != Some(&Message::Flush)
        {
            requests.push(self.sequel.take().unwrap_or_else(|| self.request()));
        }
        requests
    }

    /// The proxy remembers texts that standbys refuse, so each is new.
    fn text(&mut self, texts: &[&str]) -> String {
        format!("{} -- {}", texts.choose(&mut self.random).unwrap(), self.random.random::<u32>())
    }

    fn execution(&mut self, name: &'static str, text: &str) -> Request {
        let bind =
            Message::Bind { name, has_parameter: text.contains("$1"), is_binary: self.random.random() };
        if self.random.random() {
            vec![bind, Message::DescribePortal, Message::Execute]
        } else {
            vec![bind, Message::Execute]
        }
    }

    fn request(&mut self) -> Request {
        let name = *["w", "x", "y", "z"].choose(&mut self.random).unwrap();
        let cached = self.texts[name].clone();
        let texts = *[WORK, WORK, SETTINGS, MIGRATIONS, CONTROL, CONTROL].choose(&mut self.random).unwrap();
        let text = self.text(texts);
        let messages = match self.random.random_range(0..30) {
            0..10 => return vec![Message::Query(text)],
            10..12 => return vec![Message::Query(self.text(SCRIPTS))],
            12..17 => [vec![Message::Parse("", text.clone())], self.execution("", &text)].concat(),
            17 => return self.describe_first("", text),
            18 => return [vec![Message::Close(name)], self.describe_first(name, cached)].concat(),
            19 => vec![Message::Close(name)],
            20 => vec![Message::Parse(name, cached)],
            21..23 => [vec![Message::Parse(name, cached.clone())], self.execution(name, &cached)].concat(),
            23 => [self.execution(name, &cached), self.execution("w", "$1")].concat(),
            _ => self.execution(name, &cached),
        };
        [messages, vec![Message::Sync]].concat()
    }

    fn describe_first(&mut self, name: &'static str, text: String) -> Request {
        self.sequel = Some([self.execution(name, &text), vec![Message::Sync]].concat());
        let end = if self.random.random() { Message::Flush } else { Message::Sync };
        vec![Message::Parse(name, text), Message::Describe(name), end]
    }
}
