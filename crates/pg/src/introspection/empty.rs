//! Queries for kinds of objects that Headwater does not have. Their results are always empty.

use pgwire::api::Type;

use super::lexeme::{Bindings, Lexeme};

/// Column names, and the query.
const QUERIES: &[(&str, &str)] = &[
    // The type hstore, as psycopg2 and psycopg 3 look it up.
    (
        "oid typarray",
        "SELECT t.oid, typarray FROM pg_type t JOIN pg_namespace ns ON typnamespace = ns.oid WHERE typname = 'hstore'",
    ),
    (
        "name oid array_oid regtype delimiter",
        "SELECT typname AS name, oid, typarray AS array_oid, oid::regtype::text AS regtype, typdelim AS delimiter
         FROM pg_type t WHERE t.oid = to_regtype('hstore') ORDER BY t.oid",
    ),
    // The publications of a schema, for psql's `\dn PATTERN`.
    (
        "pubname",
        "SELECT pubname FROM pg_publication p JOIN pg_publication_namespace pn ON p.oid = pn.pnpubid
         JOIN pg_namespace n ON n.oid = pn.pnnspid WHERE n.nspname = $1 ORDER BY 1",
    ),
    // The rest are sections of psql's `\d TABLE`. Row security policies:
    (
        "polname polpermissive array_to_string pg_get_expr pg_get_expr cmd",
        "SELECT pol.polname, pol.polpermissive, CASE WHEN pol.polroles = '{0}' THEN NULL
         ELSE array_to_string(array(SELECT rolname FROM pg_roles WHERE oid = ANY (pol.polroles) ORDER BY 1), ',') END,
         pg_get_expr(pol.polqual, pol.polrelid), pg_get_expr(pol.polwithcheck, pol.polrelid),
         CASE pol.polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE'
         END AS cmd FROM pg_policy pol WHERE pol.polrelid = $1 ORDER BY 1",
    ),
    // Extended statistics.
    (
        "oid stxrelid nsp stxname columns ndist_enabled deps_enabled mcv_enabled stxstattarget",
        "SELECT oid, stxrelid::regclass, stxnamespace::regnamespace::text AS nsp, stxname,
         pg_get_statisticsobjdef_columns(oid) AS columns, 'd' = ANY (stxkind) AS ndist_enabled,
         'f' = ANY (stxkind) AS deps_enabled, 'm' = ANY (stxkind) AS mcv_enabled, stxstattarget
         FROM pg_statistic_ext WHERE stxrelid = $1 ORDER BY nsp, stxname",
    ),
    // Publications.
    (
        "pubname ?column? ?column?",
        "SELECT pubname, NULL, NULL FROM pg_publication p JOIN pg_publication_namespace pn ON p.oid = pn.pnpubid
         JOIN pg_class pc ON pc.relnamespace = pn.pnnspid WHERE pc.oid = $1 AND pg_relation_is_publishable($1)
         UNION SELECT pubname, pg_get_expr(pr.prqual, c.oid), (CASE WHEN pr.prattrs IS NOT NULL THEN
         (SELECT string_agg(attname, ', ') FROM generate_series(0, array_upper(pr.prattrs::int2[], 1)) s, pg_attribute
         WHERE attrelid = pr.prrelid AND attnum = prattrs[s]) ELSE NULL END) FROM pg_publication p
         JOIN pg_publication_rel pr ON p.oid = pr.prpubid JOIN pg_class c ON c.oid = pr.prrelid WHERE pr.prrelid = $1
         UNION SELECT pubname, NULL, NULL FROM pg_publication p
         WHERE p.puballtables AND pg_relation_is_publishable($1) ORDER BY 1",
    ),
    // Parent and child tables.
    (
        "oid",
        "SELECT c.oid::regclass FROM pg_class c, pg_inherits i WHERE c.oid = i.inhparent AND i.inhrelid = $1
         AND c.relkind != 'p' AND c.relkind != 'I' ORDER BY inhseqno",
    ),
    (
        "oid relkind inhdetachpending pg_get_expr",
        "SELECT c.oid::regclass, c.relkind, inhdetachpending, pg_get_expr(c.relpartbound, c.oid)
         FROM pg_class c, pg_inherits i WHERE c.oid = i.inhrelid AND i.inhparent = $1
         ORDER BY pg_get_expr(c.relpartbound, c.oid) = 'DEFAULT', c.oid::regclass::text",
    ),
    // Foreign keys from and to the table.
    (
        "sametable conname condef ontable",
        "SELECT true AS sametable, conname, pg_get_constraintdef(r.oid, true) AS condef, conrelid::regclass AS ontable
         FROM pg_constraint r WHERE r.conrelid = $1 AND r.contype = 'f' AND conparentid = 0 ORDER BY conname",
    ),
    (
        "conname ontable condef",
        "SELECT conname, conrelid::regclass AS ontable, pg_get_constraintdef(oid, true) AS condef FROM pg_constraint c
         WHERE confrelid IN (SELECT pg_partition_ancestors($1) UNION ALL VALUES ($1::regclass))
         AND contype = 'f' AND conparentid = 0 ORDER BY conname",
    ),
    // Named NOT NULL constraints, which PostgreSQL 15 does not have either.
    (
        "conname attname connoinherit conislocal ?column? convalidated",
        "SELECT c.conname, a.attname, c.connoinherit, c.conislocal, c.coninhcount <> 0, c.convalidated
         FROM pg_constraint c JOIN pg_attribute a ON (a.attrelid = c.conrelid AND a.attnum = c.conkey[1])
         WHERE c.contype = 'n' AND c.conrelid = $1::regclass ORDER BY a.attnum",
    ),
];

/// Returns the result's columns if `query` is one of them.
pub(super) fn recognize(query: &[Lexeme]) -> Option<(Vec<(String, Type)>, Bindings)> {
    let mut bindings = Bindings::default();
    let (columns, _) = QUERIES.iter().find(|(_, template)| bindings.matches(template, query))?;
    Some((columns.split(' ').map(|name| (name.into(), Type::TEXT)).collect(), bindings))
}
