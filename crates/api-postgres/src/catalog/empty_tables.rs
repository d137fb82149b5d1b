//! Empty `pg_catalog` tables for objects that Tollgate does not have, such as triggers and sequences. Clients
//! join these tables without checking that they exist.

use super::table::{Table, table};

const fn empty(name: &'static str, oid: i64, columns: &'static str) -> Table {
    table(name, oid, columns, |_| Vec::new())
}

pub(super) const TABLES: &[Table] = &[
    empty("pg_db_role_setting", 2964, "setdatabase oid, setrole oid, setconfig text[]"),
    empty(
        "pg_default_acl",
        826,
        "oid oid, defaclrole oid, defaclnamespace oid, defaclobjtype, defaclacl text[]",
    ),
    empty(
        "pg_depend",
        2608,
        "classid oid, objid oid, objsubid int4, refclassid oid, refobjid oid, refobjsubid int4, deptype",
    ),
    empty("pg_enum", 3501, "oid oid, enumtypid oid, enumsortorder float4, enumlabel"),
    empty(
        "pg_event_trigger",
        3466,
        "oid oid, evtname, evtevent, evtowner oid, evtfoid oid, evtenabled, evttags text[]",
    ),
    empty(
        "pg_extension",
        3079,
        "oid oid, extname, extowner oid, extnamespace oid, extrelocatable bool, extversion, extconfig oid[], \
         extcondition text[]",
    ),
    empty(
        "pg_foreign_server",
        1417,
        "oid oid, srvname, srvowner oid, srvfdw oid, srvtype, srvversion, srvacl text[], srvoptions text[]",
    ),
    empty("pg_foreign_table", 3118, "ftrelid oid, ftserver oid, ftoptions text[]"),
    empty("pg_inherits", 2611, "inhrelid oid, inhparent oid, inhseqno int4, inhdetachpending bool"),
    empty(
        "pg_matviews",
        0,
        "schemaname, matviewname, matviewowner, tablespace, hasindexes bool, ispopulated bool, definition",
    ),
    empty(
        "pg_opclass",
        2616,
        "oid oid, opcmethod oid, opcname, opcnamespace oid, opcowner oid, opcfamily oid, opcintype oid, \
         opcdefault bool, opckeytype oid",
    ),
    empty(
        "pg_partitioned_table",
        3350,
        "partrelid oid, partstrat, partnatts int2, partdefid oid, partattrs int2vector, partclass oidvector, \
         partcollation oidvector, partexprs",
    ),
    empty(
        "pg_policy",
        3256,
        "oid oid, polname, polrelid oid, polcmd, polpermissive bool, polroles oid[], polqual, polwithcheck",
    ),
    empty(
        "pg_publication",
        6104,
        "oid oid, pubname, pubowner oid, puballtables bool, pubinsert bool, pubupdate bool, pubdelete bool, \
         pubtruncate bool, pubviaroot bool",
    ),
    empty("pg_publication_namespace", 6237, "oid oid, pnpubid oid, pnnspid oid"),
    empty("pg_publication_rel", 6106, "oid oid, prpubid oid, prrelid oid, prqual, prattrs int2vector"),
    empty(
        "pg_range",
        3541,
        "rngtypid oid, rngsubtype oid, rngmultitypid oid, rngcollation oid, rngsubopc oid, rngcanonical \
         regproc, rngsubdiff regproc",
    ),
    empty("pg_replication_slots", 0, "slot_name, plugin, slot_type, datoid oid, database, active bool"),
    empty(
        "pg_rewrite",
        2618,
        "oid oid, rulename, ev_class oid, ev_type, ev_enabled, is_instead bool, ev_qual, ev_action",
    ),
    empty(
        "pg_sequence",
        2224,
        "seqrelid oid, seqtypid oid, seqstart int8, seqincrement int8, seqmax int8, seqmin int8, seqcache \
         int8, seqcycle bool",
    ),
    empty("pg_shdescription", 2396, "objoid oid, classoid oid, description"),
    empty("pg_stat_gssapi", 0, "pid int4, gss_authenticated bool, principal, encrypted bool"),
    empty(
        "pg_statistic_ext",
        3381,
        "oid oid, stxrelid oid, stxname, stxnamespace oid, stxowner oid, stxstattarget int4, stxkeys \
         int2vector, stxkind text[], stxexprs",
    ),
    empty(
        "pg_trigger",
        2620,
        "oid oid, tgrelid oid, tgparentid oid, tgname, tgfoid oid, tgtype int2, tgenabled, tgisinternal \
         bool, tgconstrrelid oid, tgconstrindid oid, tgconstraint oid, tgdeferrable bool, tginitdeferred \
         bool, tgnargs int2, tgattr int2vector, tgargs bytea, tgqual, tgoldtable, tgnewtable",
    ),
];
