"""Generates random expressions and queries.

The functions, operators and casts come from PostgreSQL's catalog. Every signature that Tollgate accepts is
therefore tested, including those that are added later.
"""

import collections
import random

TIMES = [
    "2024-03-05 10:30:00",
    "2024-02-29 23:59:59.999999",
    "2024-03-10 02:30:00",
    "2024-11-03 01:30:00",
    "2021-01-01 00:00:00",
    "1969-12-31 12:00:00.5",
    "2023-01-31 18:45:12.25",
    "2024-03-09 12:00:00",
]
DOCUMENTS = [
    '{"b": 1, "a": [1, 2.50, null], "abc": {"a": "x"}}',
    '[1, "a", true]',
    '"a"',
    "1.50",
    "null",
    "{}",
]
ZONES = ["UTC", "America/New_York", "Asia/Kolkata", "Australia/Lord_Howe"]
VALUES = {
    "bool": ["t", "f"],
    "int2": [0, 1, -1, 2, 7, 12, 32767, -32768],
    "int4": [0, 1, -1, 2, 3, -3, 5, 10, 31, 2024, 2147483647, -2147483648],
    "int8": [0, 1, -1, 4, -7, 1999, 4294967296, 9223372036854775807, -9223372036854775808],
    "numeric": [
        "0",
        "1",
        "2.5",
        "-0.5",
        "3.50",
        "19.99",
        "0.0001",
        "-12345.678",
        "100",
        "1e20",
        "0.333333333333333",
    ],
    "float4": [0, 1, -2.5, 0.1, 16777216, 1e-7, 3e38],
    "float8": [0, 1, 0.5, -2.5, 3.5, 19.99, 0.1, 1e15, 1e-5, 1e300, "NaN", "Infinity", "-0"],
    "text": [
        "",
        "a",
        "abc",
        "Hello World",
        " a b ",
        "Straße é",
        "a,b,,c",
        ",",
        "%a_",
        "12",
        "-1.5",
        "a''b",
        "t",
        "[a-c]+",
        "(a)|b",
        "2024-03-05",
    ],
    "varchar": ["", "abc", "B", "42 "],
    "bytea": ["", "abc", r"\x00ff10"],
    "uuid": ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", "00000000-0000-0000-0000-000000000001"],
    "date": [time[:10] for time in TIMES],
    "time": [time[11:] for time in TIMES],
    "timestamp": TIMES,
    "timestamptz": TIMES + ["2024-06-30 23:00:00-07", "2024-10-06 02:15:00+10:30"],
    "interval": [
        "0",
        "1 day",
        "24 hours",
        "1 mon",
        "-1 year 2 days",
        "15 minutes",
        "1.5 seconds",
        "45 days -03:00",
    ],
    "json": DOCUMENTS,
    "jsonb": DOCUMENTS,
    "_int4": ["{}", "{1}", "{3,1,2}", "{1,NULL,1}"],
    "_text": ["{}", "{a}", "{abc,a}", '{"a b",NULL,""}'],
    "_numeric": ["{1.50,2}", "{}"],
    "_timestamptz": ['{"2024-03-05 10:30:00+02"}'],
}
NUMBERS = ["int2", "int4", "int8", "numeric", "float4", "float8"]
DATETIMES = ["date", "timestamp", "timestamptz"]
FIELDS = """microseconds milliseconds second minute hour day week month quarter year decade century
    dow isodow doy isoyear epoch timezone""".split()
# The meaningful values of string arguments, for the functions that reject most strings.
KEYWORDS = {
    "date_part": FIELDS,
    "extract": FIELDS,
    "date_trunc": FIELDS[:12] + ZONES,
    "timezone": ZONES + ["+02", "EST"],
    "encode": ["hex", "base64", "escape"],
    "to_char": [
        "YYYY-MM-DD HH24:MI:SS",
        "Dy, FMDD Mon YY",
        "IYYY-IW Q",
        "HH12 AM MS",
        "FM999,990.00",
        "9990.9",
    ],
}
SIGNATURES = """
    SELECT 'function', proname, proargtypes::oid[], prorettype FROM pg_proc
    WHERE pronamespace = 11 AND prokind = 'f' AND NOT proretset AND provolatile <> 'v' AND pronargs > 0
        AND proname !~ '^(pg_|has_|current_)'
    UNION ALL SELECT 'operator', oprname, array_remove(ARRAY[oprleft, oprright], 0), oprresult
    FROM pg_operator
    ORDER BY 1, 2, 3"""

# The columns of the generated tables. Floats are exact in binary, so that sums do not depend on row order.
COLUMNS = {
    "s": ("smallint", [0, 1, 2]),
    "i": ("integer", [-3, 0, 1, 2, 5, 100]),
    "b": ("bigint", [-250, 1, 2, 1999, 5000000000]),
    "n": ("numeric(12,2)", ["0", "1.5", "19.99", "-2.005", "2"]),
    "f": ("double precision", [0.25, 1, -2.5, 1024]),
    "t": ("text", ["", "a", "B", "ab"]),
    "v": ("varchar(8)", ["a", "ab", "é"]),
    "ok": ("boolean", ["t", "f"]),
    "d": ("date", VALUES["date"]),
    "ts": ("timestamp", TIMES),
    "tz": ("timestamptz", TIMES),
}

Signature = collections.namedtuple("Signature", "kind name parameters result")


def type_name(name):
    return name[1:] + "[]" if name.startswith("_") else name


def render(signature, arguments):
    kind, name, _, result = signature
    if kind == "cast":
        return f"CAST({arguments[0]} AS {type_name(result)})"
    if kind == "operator":
        return f"({' '.join([*arguments[:-1], name, arguments[-1]])})"
    if name == "extract":
        field = arguments[0].strip("'") if arguments[0].strip("'") in FIELDS else "epoch"
        return f"extract({field} FROM {arguments[1]})"
    return f"{name}({', '.join(arguments)})"


def catalog_signatures(postgresql):
    """Yields PostgreSQL's signatures over the types in VALUES, with instances of the polymorphic ones."""
    names = dict(postgresql.execute("SELECT oid, typname FROM pg_type"))
    for kind, name, parameters, result in postgresql.execute(SIGNATURES).fetchall():
        for element in VALUES:
            actual = dict.fromkeys(["any", "anyelement", "anycompatible", "anynonarray"], element)
            actual |= dict.fromkeys(["anyarray", "anycompatiblearray"], "_" + element)
            types = [actual.get(names[oid], names[oid]) for oid in [*parameters, result]]
            # The age of a single timestamp depends on the clock.
            if set(types) <= VALUES.keys() and (name, len(parameters)) != ("age", 1):
                yield Signature(kind, name, tuple(types[:-1]), types[-1])
    yield from (Signature("cast", "", (source,), target) for source in VALUES for target in VALUES)


class Generator(random.Random):
    def __init__(self, seed, postgresql, accepts):
        super().__init__(seed)
        self.signatures, self.by_result = [], collections.defaultdict(list)
        for signature in dict.fromkeys(catalog_signatures(postgresql)):
            if accepts(
                "SELECT " + render(signature, [f"NULL::{type_name(it)}" for it in signature.parameters])
            ):
                self.signatures.append(signature)
                self.by_result[signature.result].append(signature)

    def pick(self, *options):
        return self.choice(options)

    def setup(self):
        columns = ", ".join(f"{name} {declared}" for name, (declared, _) in COLUMNS.items())
        for table, rows in [("generated_a", 30), ("generated_b", 12)]:
            yield f"CREATE TABLE {table} (id integer PRIMARY KEY, {columns})"
            for key in range(rows):
                cells = ", ".join(self.string(values, nulls=0.15) for _, values in COLUMNS.values())
                yield f"INSERT INTO {table} VALUES ({key}, {cells})"
        yield from (f"CREATE INDEX generated_{column} ON generated_a ({column})" for column in "indt")

    def statement(self):
        """Returns the kind and the text of a random statement."""
        kinds = [
            self.expressions,
            self.coercions,
            self.precedence,
            self.aggregates,
            self.windows,
            self.joins,
            self.time_zones,
        ]
        (kind,) = self.choices(kinds, [55, 15, 12, 6, 6, 5, 1])
        return kind.__name__, kind()

    def time_zones(self):
        return f"SET TIME ZONE '{self.choice(ZONES)}'"

    def string(self, values, nulls=0.03):
        return "NULL" if self.random() < nulls else f"'{self.choice(values)}'"

    def value(self, wanted, depth=0):
        if depth > 0 and self.random() < 0.5:
            return self.call(self.choice(self.by_result[wanted]), depth - 1)
        return f"{self.string(VALUES[wanted])}::{type_name(wanted)}"

    def call(self, signature, depth):
        def argument(wanted):
            if wanted == "text" and signature.name in KEYWORDS:
                return self.string(KEYWORDS[signature.name], nulls=0)
            # These arguments determine the size of the result.
            if wanted in NUMBERS and signature.name in ("repeat", "lpad", "rpad", "factorial"):
                return str(self.randint(-1, 12))
            return self.value(wanted, depth)

        return render(signature, [argument(wanted) for wanted in signature.parameters])

    def expressions(self):
        signatures = self.pick(self.signatures, self.by_result[self.choice(list(VALUES))])
        return "SELECT " + self.call(self.choice(signatures), self.randint(0, 2))

    def similar_value(self, wanted):
        """Returns an untyped literal, or a value of any type in the same category."""
        category = next((it for it in (NUMBERS, DATETIMES, ["text", "varchar"]) if wanted in it), [wanted])
        if wanted in NUMBERS and self.random() < 0.4:
            return self.pick("2", "7", "(-3)", "2.50", "1e2", ".5", "3000000000")
        return self.string(VALUES[wanted]) if self.random() < 0.2 else self.value(self.choice(category))

    def coercions(self):
        signature = self.choice(self.signatures)
        if self.random() < 0.6 and signature.name not in (*KEYWORDS, "repeat", "lpad", "rpad", "factorial"):
            return "SELECT " + render(signature, list(map(self.similar_value, signature.parameters)))
        a, b, c = map(self.similar_value, [self.choice(list(VALUES))] * 3)
        sized = self.pick("varchar(3)", "numeric(6,1)", "numeric(4)", "timestamp(0)", "float(10)")
        return "SELECT " + self.pick(
            f"COALESCE({a}, {b})",
            f"NULLIF({a}, {b})",
            f"GREATEST({a}, {b}, {c})",
            f"{a} IN ({b}, {c})",
            f"CASE WHEN {a} < {b} THEN {b} ELSE {c} END",
            f"{a} BETWEEN {b} AND {c}",
            f"ARRAY[{a}, {b}]",
            f"{a} UNION ALL SELECT {b}",
            f"* FROM (VALUES ({a}), ({b})) v",
            f"{a} IS DISTINCT FROM {b}",
            f"{a}::{sized}",
            f"concat({a}, {b})",
        )

    def precedence(self):
        """Returns a chain of operators without parentheses."""

        def number():
            text = self.pick("", "", "", "- ", "~ ") + self.pick(
                "1", "2", "3", "5", "7", "2::int8", "1.5::int"
            )
            return (
                text
                if self.random() < 0.45
                else f"{text} {self.pick(*'+-*/%+-*^&|#', '<<', '>>')} {number()}"
            )

        def condition():
            text = self.pick("", "", "NOT ") + self.pick(
                "true",
                "false",
                "NULL",
                f"{number()} {self.pick('<', '=', '<>')} {number()}",
                f"{number()} BETWEEN {number()} AND {number()}",
                f"{number()} NOT IN (1, 2)",
                f"'n' || {number()} LIKE 'n' || '_'",
            )
            text += self.pick("", "", "", " IS NULL", " IS NOT TRUE")
            operator = self.pick("AND", "OR", "AND", "OR", "=", "IS DISTINCT FROM")
            return text if self.random() < 0.5 else f"{text} {operator} {condition()}"

        return "SELECT " + self.pick(number(), f"'n' || {number()}", condition())

    def measure(self):
        return self.pick(*"sibnf", "i + s", "b / 7", "n * i", "b / 100.0", "extract(hour FROM tz)", "ok::int")

    def key(self):
        return self.pick(
            *COLUMNS, "i % 2", "tz::date", "date_trunc('month', tz)", "date_trunc('day', ts)", "n > 1"
        )

    def predicate(self, table=""):
        column, operator = self.choice(list(COLUMNS)), self.pick("=", "<", ">=", "<>")
        text = table + self.pick(
            f"{column} {operator} {self.string(COLUMNS[column][1])}",
            f"{column} IS NOT NULL",
            f"{self.pick('id', *'sibnf')} {operator} "
            f"{self.pick('2', '1.5', '2.0', '1.495', '2::float8', '1e30')}",
            f"{self.pick('d', 'ts', 'tz')} {operator} {self.value(self.choice(DATETIMES))}",
        )
        return text if self.random() < 0.7 else f"({text} {self.pick('AND', 'OR')} {self.predicate(table)})"

    def aggregate(self):
        name = self.pick("sum", "sum", "avg", "min", "max", "count", "stddev", "var_pop")
        call = self.pick(
            *[f"{name}({self.measure()})"] * 5, "count(*)", "bool_or(ok)", "max(v)", "min(tz - ts)"
        )
        return call + self.pick("", "", f" FILTER (WHERE {self.predicate()})")

    def aggregates(self):
        keys, measure = f"{self.key()}, {self.key()}", self.measure()
        other = self.pick(
            f"sum({measure}) / NULLIF(sum({self.measure()}), 0)",
            f"avg(DISTINCT {measure})",
            f"{self.pick('mode()', 'percentile_cont(0.3)', 'percentile_disc(0.5)')} "
            f"WITHIN GROUP (ORDER BY {measure})",
            f"array_agg({self.key()} ORDER BY id)",
            "string_agg(t, ',' ORDER BY id DESC)",
            "count(*) / NULLIF(sum(count(*)) OVER (), 0)",
        )
        grouping = self.pick(keys, keys, f"ROLLUP ({keys})", f"CUBE ({keys})")
        where = self.pick("", f"WHERE {self.predicate()}")
        return (
            f"SELECT {keys}, min(id), count(*), {self.aggregate()}, {other} FROM generated_a {where} "
            f"GROUP BY {grouping}"
        )

    def windows(self):
        units, order, offset = self.pick(
            ("ROWS", f"{self.key()}, id", "2"),
            ("GROUPS", self.key(), "1"),
            ("RANGE", "n", "1.5"),
            ("RANGE", "i", "2"),
            ("RANGE", self.pick("d", "ts", "tz"), "interval '5 days'"),
        )
        bounds = [
            "UNBOUNDED PRECEDING",
            f"{offset} PRECEDING",
            "CURRENT ROW",
            f"{offset} FOLLOWING",
            "UNBOUNDED FOLLOWING",
        ]
        start = self.randrange(4)
        frame = f"{units} BETWEEN {bounds[start]} AND {self.choice(bounds[max(start, 1) :])}"
        frame += self.pick("", "", "", " EXCLUDE CURRENT ROW", " EXCLUDE GROUP", " EXCLUDE TIES")
        functions = ["rank()", "dense_rank()", "percent_rank()", "cume_dist()"]
        if units == "ROWS":
            functions = [
                "ntile(4)",
                "lag(n, 2, 0)",
                "lead(d)",
                "first_value(v)",
                "last_value(i)",
                "nth_value(b, 2)",
            ]
        return (
            f"SELECT id, {self.aggregate()} OVER w, {self.choice(functions)} OVER w "
            f"FROM generated_a WINDOW w AS "
            f"({self.pick('', 'PARTITION BY s')} ORDER BY {order} "
            f"{self.pick('', 'DESC', 'NULLS FIRST')} {frame})"
        )

    def joins(self):
        left, right = self.choices(self.pick(["id", *"sibnf"], "tv", ["d", "ts", "tz"]), k=2)
        key, a, b = f"a.{left} = b.{right}", self.predicate("a."), self.predicate("b.")
        on = self.pick(key, f"{key} AND {b}", f"({key} AND {a}) OR ({b} AND {key})", f"{key} OR a.id = b.id")
        join, negation = self.pick("", "LEFT", "RIGHT", "FULL"), self.pick("", "NOT")
        return self.pick(
            f"SELECT a.id, b.id FROM generated_a a {join} JOIN generated_b b "
            f"ON {key if join == 'FULL' else on}",
            f"SELECT * FROM generated_a a WHERE {negation} EXISTS (SELECT 1 FROM generated_b b WHERE {on})",
            f"SELECT id, {left} {negation} IN (SELECT {right} FROM generated_b b WHERE {b}) FROM generated_a",
            f"SELECT count(*) FROM (SELECT {left} FROM generated_a "
            f"{self.pick('UNION', 'EXCEPT', 'INTERSECT ALL')} "
            f"SELECT {right} FROM generated_b) q",
            f"SELECT * FROM generated_a a WHERE {a} ORDER BY {self.key()} DESC, id LIMIT 5",
        )
