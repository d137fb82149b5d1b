//! The non-empty `pg_catalog` tables, with the same columns as in PostgreSQL 15.

use super::{
    CatalogContext, DATABASE_OID, NAMESPACES, OWNER, PG_CATALOG, PUBLIC,
    references::type_function_oids,
    relations::{CONSTRAINT_OFFSET, Constraint, DEFAULT_OFFSET, Kind, Relation, quote_name},
    table::{Row, Table, array, row, table},
};
use crate::types::{self, PgType, TYPES};
use tollgate_sql::Datum;

pub(super) const PG_CLASS: i64 = 1259;
const HEAP: i64 = 2;
const BTREE: i64 = 403;
const DEFAULT_COLLATION: i64 = 100;
const INTERNAL: i64 = 12;
const SQL: i64 = 14;
const PLPGSQL: i64 = 15;

pub(super) const TABLES: &[Table] = &[
    table("pg_namespace", 2615, "oid oid, nspname, nspowner oid=6171, nspacl text[]", |_| {
        NAMESPACES.map(|namespace| row! { oid: namespace.oid, nspname: namespace.name }).into()
    }),
    table(
        "pg_class",
        PG_CLASS,
        "oid oid, relname, relnamespace oid, reltype oid, reloftype oid, relowner oid=6171, relam oid, \
         relfilenode oid, reltablespace oid, relpages int4, reltuples float4, relallvisible int4, \
         reltoastrelid oid, relhasindex bool, relisshared bool, relpersistence=p, relkind, relnatts int2, \
         relchecks int2, relhasrules bool, relhastriggers bool, relhassubclass bool, relrowsecurity bool, \
         relforcerowsecurity bool, relispopulated bool=t, relreplident=d, relispartition bool, relrewrite \
         oid, relfrozenxid oid, relminmxid oid, relacl text[], reloptions text[], relpartbound",
        |cx| cx.relations().iter().map(|relation| class(cx, relation)).collect(),
    ),
    table(
        "pg_attribute",
        1249,
        "attrelid oid, attname, atttypid oid, attstattarget int4=-1, attlen int2, attnum int2, attndims \
         int4, attcacheoff int4=-1, atttypmod int4, attbyval bool, attalign=i, attstorage=p, \
         attcompression=, attnotnull bool, atthasdef bool, atthasmissing bool, attidentity=, attgenerated=, \
         attisdropped bool, attislocal bool=t, attinhcount int4, attcollation oid, attacl text[], \
         attoptions text[], attfdwoptions text[], attmissingval",
        |cx| cx.relations().iter().flat_map(attributes).collect(),
    ),
    table("pg_attrdef", 2604, "oid oid, adrelid oid, adnum int2, adbin", |cx| {
        cx.relations().iter().flat_map(defaults).collect()
    }),
    table("pg_description", 2609, "objoid oid, classoid oid=1259, objsubid int4, description", |cx| {
        cx.relations().iter().flat_map(descriptions).collect()
    }),
    table(
        "pg_index",
        2610,
        "indexrelid oid, indrelid oid, indnatts int2, indnkeyatts int2, indisunique bool, \
         indnullsnotdistinct bool, indisprimary bool, indisexclusion bool, indimmediate bool=t, \
         indisclustered bool, indisvalid bool=t, indcheckxmin bool, indisready bool=t, indislive bool=t, \
         indisreplident bool, indkey int2vector, indcollation oidvector, indclass oidvector, \
         indoption int2vector, indexprs, indpred",
        indexes,
    ),
    table(
        "pg_constraint",
        2606,
        "oid oid, conname, connamespace oid=2200, contype, condeferrable bool, condeferred bool, \
         convalidated bool=t, conrelid oid, contypid oid, conindid oid, conparentid oid, confrelid oid, \
         confupdtype, confdeltype, confmatchtype, conislocal bool=t, coninhcount int4, connoinherit bool=t, \
         conkey int2[], confkey int2[], conpfeqop oid[], conppeqop oid[], conffeqop oid[], \
         confdelsetcols int2[], conexclop oid[], conbin",
        constraints,
    ),
    table(
        "pg_type",
        1247,
        "oid oid, typname, typnamespace oid=11, typowner oid=6171, typlen int2, typbyval bool, typtype, \
         typcategory, typispreferred bool, typisdefined bool=t, typdelim, typrelid oid, typsubscript \
         regproc, typelem oid, typarray oid, typinput regproc, typoutput regproc, typreceive regproc, \
         typsend regproc, typmodin regproc, typmodout regproc, typanalyze regproc, typalign=i, \
         typstorage=p, typnotnull bool, typbasetype oid, typtypmod int4=-1, typndims int4, typcollation \
         oid, typdefaultbin, typdefault, typacl text[]",
        |_| TYPES.iter().flat_map(|known| [pg_type(known, false), pg_type(known, true)]).collect(),
    ),
    table(
        "pg_proc",
        1255,
        "oid oid, proname, pronamespace oid, proowner oid=6171, prolang oid, procost float4=1, prorows \
         float4, provariadic oid, prosupport regproc, prokind=p, prosecdef bool=t, proleakproof bool, \
         proisstrict bool, proretset bool, provolatile=v, proparallel=u, pronargs int2, pronargdefaults \
         int2, prorettype oid=2249, proargtypes oidvector, proallargtypes oid[], proargmodes text[], \
         proargnames text[], proargdefaults, protrftypes oid[], prosrc, probin, prosqlbody, proconfig \
         text[], proacl text[]",
        procedures,
    ),
    table(
        "pg_database",
        1262,
        "oid oid, datname, datdba oid=6171, encoding int4=6, datlocprovider=c, datistemplate bool, \
         datallowconn bool=t, datconnlimit int4=-1, datfrozenxid oid, datminmxid oid, dattablespace \
         oid=1663, datcollate=C, datctype=C, daticulocale, datcollversion, datacl text[]",
        |cx| vec![row! { oid: DATABASE_OID, datname: cx.database() }],
    ),
    table("pg_auth_members", 1261, "roleid oid, member oid, grantor oid=6171, admin_option bool", |cx| {
        let roles = cx.roles();
        roles
            .iter()
            .flat_map(|role| {
                role.memberships.iter().map(|role_oid| row! { roleid: *role_oid, member: role.oid })
            })
            .collect()
    }),
    table(
        "pg_tablespace",
        1213,
        "oid oid, spcname, spcowner oid=6171, spcacl text[], spcoptions text[]",
        |_| vec![row! { oid: 1663, spcname: "pg_default" }],
    ),
    table("pg_am", 2601, "oid oid, amname, amhandler regproc, amtype", |_| {
        vec![
            row! { oid: HEAP, amname: "heap", amtype: "t" },
            row! { oid: BTREE, amname: "btree", amtype: "i" },
        ]
    }),
    table(
        "pg_language",
        2612,
        "oid oid, lanname, lanowner oid=6171, lanispl bool, lanpltrusted bool, lanplcallfoid oid, \
         laninline oid, lanvalidator oid, lanacl text[]",
        |_| {
            vec![
                row! { oid: INTERNAL, lanname: "internal" },
                row! { oid: SQL, lanname: "sql", lanpltrusted: true },
                row! { oid: PLPGSQL, lanname: "plpgsql", lanpltrusted: true },
            ]
        },
    ),
    table(
        "pg_collation",
        3456,
        "oid oid, collname, collnamespace oid, collowner oid=6171, collprovider=d, collisdeterministic \
         bool=t, collencoding int4=-1, collcollate, collctype, colliculocale, collversion",
        |_| vec![row! { oid: DEFAULT_COLLATION, collname: "default", collnamespace: PG_CATALOG.oid }],
    ),
];

fn class(cx: &CatalogContext, relation: &Relation) -> Row {
    let (kind, method) = match relation.kind {
        Kind::Table => ("r", HEAP),
        Kind::View(_) => ("v", 0),
        Kind::Index(_) => ("i", BTREE),
    };

    let letters: String = cx.privileges(relation).iter().map(|(letter, _)| letter).collect();
    let acl =
        relation.index().is_none().then(|| array([format!("{}={letters}/{OWNER}", quote_name(cx.user()))]));

    row! {
        oid: relation.oid,
        relname: relation.name.as_str(),
        relnamespace: relation.namespace.oid,
        relam: method,
        reltuples: Datum::Float(cx.usage(relation).map_or(-1.0, |usage| usage.rows as f64)),
        relhasindex: cx.has_index(relation),
        relkind: kind,
        relnatts: relation.attributes.len() as i64,
        relchecks: cx.checks_of(relation).count() as i64,
        relacl: acl,
    }
}

fn collation_of(type_oid: u32) -> i64 {
    types::find(type_oid).filter(|(known, _)| known.category == "S").map_or(0, |_| DEFAULT_COLLATION)
}

fn attributes(relation: &Relation) -> impl Iterator<Item = Row> {
    relation.numbered().map(|(number, attribute)| {
        row! {
            attrelid: relation.oid,
            attname: attribute.name.as_str(),
            atttypid: i64::from(attribute.type_oid),
            attlen: i64::from(types::bytes_of(attribute.type_oid)),
            attnum: number,
            atttypmod: attribute.modifier,
            attnotnull: !attribute.is_nullable,
            atthasdef: attribute.default.is_some(),
            attcollation: collation_of(attribute.type_oid),
        }
    })
}

fn defaults(relation: &Relation) -> impl Iterator<Item = Row> {
    relation.numbered().filter_map(|(number, attribute)| {
        let oid = relation.oid + DEFAULT_OFFSET + number;
        Some(row! { oid: oid, adrelid: relation.oid, adnum: number, adbin: attribute.default.as_deref()? })
    })
}

fn descriptions(relation: &Relation) -> impl Iterator<Item = Row> {
    let columns = relation.numbered().map(|(number, attribute)| (number, attribute.description));
    let all = columns.chain([(0, relation.description.as_deref())]);
    all.filter_map(|(number, text)| Some(row! { objoid: relation.oid, objsubid: number, description: text? }))
}

fn indexes(cx: &CatalogContext) -> Vec<Row> {
    let rows = cx.indexes().map(|(relation, index)| {
        let count = index.keys.len() as i64;
        let zeros = array(index.keys.iter().map(|_| 0));
        row! {
            indexrelid: relation.oid,
            indrelid: index.table_oid,
            indnatts: count,
            indnkeyatts: count,
            indisunique: index.is_unique,
            indnullsnotdistinct: index.nulls_not_distinct,
            indisprimary: index.constraint == Some(Constraint::PrimaryKey),
            indkey: array(index.keys.iter().copied()),
            indcollation: zeros.clone(),
            indclass: zeros.clone(),
            indoption: zeros,
        }
    });

    rows.collect()
}

fn constraints(cx: &CatalogContext) -> Vec<Row> {
    let rows = cx.constraints().map(|(relation, index, constraint)| {
        row! {
            oid: relation.oid + CONSTRAINT_OFFSET,
            conname: relation.name.as_str(),
            contype: if constraint == Constraint::PrimaryKey { "p" } else { "u" },
            conrelid: index.table_oid,
            conindid: relation.oid,
            conkey: array(index.keys.iter().copied()),
        }
    });

    let checks = cx.checks().map(|check| {
        row! {
            oid: check.oid,
            conname: check.definition.name.to_lowercase(),
            contype: "c",
            conrelid: check.relation.oid,
            connoinherit: false,
            conkey: array(check.definition.columns(check.table).into_iter().map(|index| index as i64 + 1)),
            conbin: format!("({})", check.definition.sql),
        }
    });

    rows.chain(checks).collect()
}

fn pg_type(known: &PgType, is_array: bool) -> Row {
    let [input, output, receive, send] = type_function_oids(if is_array { 0 } else { known.oid });
    let (oid, element, array) =
        if is_array { (known.array_oid, known.oid, 0) } else { (known.oid, 0, known.array_oid) };

    row! {
        oid: i64::from(oid),
        typname: format!("{}{}", if is_array { "_" } else { "" }, known.name),
        typlen: i64::from(types::bytes_of(oid)),
        typbyval: (1..=8).contains(&types::bytes_of(oid)),
        typtype: if known.category == "P" { "p" } else { "b" },
        typcategory: if is_array { "A" } else { known.category },
        typdelim: ",",
        typelem: i64::from(element),
        typarray: i64::from(array),
        typinput: input,
        typoutput: output,
        typreceive: receive,
        typsend: send,
        typcollation: collation_of(oid),
    }
}

fn procedures(cx: &CatalogContext) -> Vec<Row> {
    let rows = cx.routines().map(|routine| {
        row! {
            oid: routine.oid,
            proname: routine.name.as_str(),
            pronamespace: PUBLIC.oid,
            prolang: match (&routine.signature, &routine.sql) {
                (Some(_), _) => PLPGSQL,
                (None, Some(_)) => SQL,
                (None, None) => INTERNAL,
            },
            pronargs: routine.parameters.len() as i64,
            proargtypes: array(routine.parameters.iter().map(|(_, oid)| i64::from(*oid))),
            proargnames: array(routine.parameters.iter().map(|(name, _)| name.as_str())),
            prosrc: routine.sql.as_deref().unwrap_or(&routine.name),
        }
    });

    rows.collect()
}
