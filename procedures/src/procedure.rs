//! Stored procedure definitions: a name, typed parameters, partitioning and code.
//!
//! A procedure is created from a plain function:
//!
//! ```text
//! fn top_up(tx: &mut Tx<'_>, card_id: i32, amount: i32) -> Result<i64, Abort> { … }
//! Procedure::single("TopUp", ["card_id", "amount"], top_up)
//! ```

use crate::{
    abort::Abort,
    parameter::{FromParameter, Parameter, ParameterError, value_of},
    partitions::Footprint,
    results::{Results, ToResults},
    transaction::{MultiTx, RULES_MAX, Tx},
};
use tollgate_schema::{
    codec::params::{ParamError, ParamReader},
    mask::PersonalReads,
    ring::Ring,
    types::Type,
};

/// The partitioning of a procedure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Runs in the partition that owns the value of this zero-based parameter. Writing to another partition's
    /// rows or to a replicated table aborts the transaction.
    Single { parameter: usize },
    /// Runs in the partition that the caller specifies.
    Directed,
    /// Runs in any single partition, because it only reads replicated tables.
    Anywhere,
    /// Runs in all partitions, or in those of its [`Footprint`]. It must write each row to its own partition
    /// and replicated rows through [`MultiTx::everywhere`].
    Multi,
}

type SingleCode = Box<dyn Fn(&mut Tx<'_>, &[u8], &mut Results<'_>) -> Result<(), Abort> + Send + Sync>;
type MultiCode = Box<dyn Fn(&mut MultiTx<'_>, &[u8], &mut Results<'_>) -> Result<(), Abort> + Send + Sync>;
type FootprintCode = Box<dyn Fn(&Ring, &[u8]) -> Option<Footprint> + Send + Sync>;

/// The type-erased code of a procedure, which receives the encoded parameter set.
pub enum Code {
    Single(SingleCode),
    Multi(MultiCode),
}

/// A compiled procedure.
pub struct Procedure {
    /// The name. Lookups try an exact match first and then ignore case.
    pub name: String,
    pub parameters: Vec<Parameter>,
    /// The column types of each result table, if known. The tables themselves have only physical types.
    pub result_types: Vec<Vec<Type>>,
    /// The columns of the last result table, or empty if they are unknown. CALL reports them before it runs.
    pub result_columns: Vec<(String, Type)>,
    /// The SQL types of the parameters and results of a PL/pgSQL procedure.
    pub signature: Option<std::sync::Arc<crate::plpgsql::Signature>>,
    /// The parameters that `code` receives, if the server computes them from `parameters` before routing.
    pub prepared_parameters: Option<Vec<Parameter>>,
    /// The positions of the [routed parameters](Procedure::routed_parameters) that have the type `TOKEN`.
    pub token_parameters: Vec<usize>,
    /// Whether the arguments include tables of rows, each after the name of its target table.
    pub takes_rows: bool,
    pub kind: Kind,
    /// Writes by a read-only procedure abort it.
    pub read_only: bool,
    /// Whether the procedure is hidden from clients and callable only by the server.
    pub internal: bool,
    /// See [`Procedure::freeing_space`].
    pub frees_space: bool,
    /// See [`Procedure::loading`].
    pub loads_data: bool,
    /// Whether the procedure's work is bounded by the size of the request. Any call that runs too long is
    /// rolled back and retried outside its batch. A bounded call gets more time before that happens, because
    /// when it is slow, the cause is usually a busy machine rather than the call itself.
    pub is_bounded: bool,
    /// The tables whose rows for the partitioning key are prefetched.
    pub reads_tables: Vec<String>,
    /// Whether to also prefetch the string data of those rows.
    pub reads_strings: bool,
    /// The personal columns that the code uses, or `None` if it has no plan that lists them. The audit log
    /// then assumes that a compiled procedure reads all tables of its schema.
    pub personal_reads: Option<PersonalReads>,
    /// The columns in which its SQL stores personal values although they are not `PERSONAL`.
    pub unmasked_columns: std::collections::BTreeSet<String>,
    /// The rule names. Rule `n` corresponds to bit `n` of [`Decision::hits`](crate::transaction::Decision).
    pub rules: Vec<String>,
    /// See [`Procedure::calling`].
    pub policies: Vec<String>,
    /// The policies that a PL/pgSQL procedure calls. Unlike those above, they are already linked.
    pub linked_policies: Vec<String>,
    /// The policy and the number of positional arguments of each call in a PL/pgSQL procedure.
    pub positional_arguments: Vec<(String, usize)>,
    /// See [`Procedure::with_footprint`].
    pub footprint: Option<FootprintCode>,
    pub code: Code,
}

impl Procedure {
    /// Creates a read-write procedure without rules or prefetch hints.
    pub fn new(name: &str, parameters: Vec<Parameter>, kind: Kind, code: Code) -> Procedure {
        Procedure {
            name: name.to_string(),
            parameters,
            result_types: Vec::new(),
            result_columns: Vec::new(),
            signature: None,
            prepared_parameters: None,
            token_parameters: Vec::new(),
            takes_rows: false,
            kind,
            read_only: false,
            internal: false,
            frees_space: false,
            loads_data: false,
            is_bounded: false,
            reads_tables: Vec::new(),
            reads_strings: false,
            personal_reads: None,
            unmasked_columns: Default::default(),
            rules: Vec::new(),
            policies: Vec::new(),
            linked_policies: Vec::new(),
            positional_arguments: Vec::new(),
            footprint: None,
            code,
        }
    }

    /// Returns the parameters of a call when it is routed. [`Kind::Single`] refers to these.
    #[inline]
    pub fn routed_parameters(&self) -> &[Parameter] {
        self.prepared_parameters.as_ref().unwrap_or(&self.parameters)
    }

    /// Creates a single-partition procedure. `names` lists the parameter names in order. The first parameter
    /// is the partitioning key unless you call [`Procedure::partitioned_by`]. A call fails if it looks up a
    /// key of another partition.
    pub fn single<Args, F, const N: usize>(name: &str, names: [&str; N], code: F) -> Procedure
    where
        F: Handler<Args, N>,
    {
        let code = code.into_code(name.to_string(), names.map(str::to_string));
        let code = Code::Single(Box::new(move |tx, bytes, results| {
            tx.held_stores()[0].require_local_keys(true);
            let outcome = code(tx, bytes, results);
            tx.held_stores()[0].require_local_keys(false);
            outcome
        }));

        Procedure::new(name, F::parameters(names), Kind::Single { parameter: 0 }, code)
            .returning(F::RESULT_COLUMNS.iter().copied())
    }

    /// Creates a procedure that runs in the partition that the caller specifies.
    pub fn directed<Args, F, const N: usize>(name: &str, names: [&str; N], code: F) -> Procedure
    where
        F: Handler<Args, N>,
    {
        let code = Code::Single(code.into_code(name.to_string(), names.map(str::to_string)));
        Procedure::new(name, F::parameters(names), Kind::Directed, code)
            .returning(F::RESULT_COLUMNS.iter().copied())
    }

    /// Creates a multi-partition procedure.
    pub fn multi<Args, F, const N: usize>(name: &str, names: [&str; N], code: F) -> Procedure
    where
        F: MultiHandler<Args, N>,
    {
        let code = Code::Multi(code.into_code(name.to_string(), names.map(str::to_string)));
        Procedure::new(name, F::parameters(names), Kind::Multi, code)
            .returning(F::RESULT_COLUMNS.iter().copied())
    }

    /// Declares [`Procedure::result_columns`], for a procedure whose return type does not determine them.
    pub fn returning<'n>(mut self, columns: impl IntoIterator<Item = (&'n str, Type)>) -> Procedure {
        self.result_columns =
            columns.into_iter().map(|(name, column_type)| (name.to_string(), column_type)).collect();
        self
    }

    /// Sets the zero-based index of the partitioning parameter.
    ///
    /// # Panics
    ///
    /// Panics if the index is out of range.
    pub fn partitioned_by(mut self, parameter: usize) -> Procedure {
        assert!(parameter < self.parameters.len(), "{} has no parameter {parameter}", self.name);
        self.kind = Kind::Single { parameter };
        self
    }

    /// Gives the named string parameters the type `TOKEN`. Callers send numbers, and the code gets tokens.
    ///
    /// # Panics
    ///
    /// Panics if a parameter does not exist.
    pub fn tokenizing<const N: usize>(mut self, names: [&str; N]) -> Procedure {
        self.token_parameters = names.map(|name| self.position_of(name)).to_vec();
        self
    }

    /// Declares the policies that the procedure calls with [`Tx::decide`], each as `pack.policy`. The server
    /// then rejects a deployment that would break those calls.
    pub fn calling<const N: usize>(mut self, policies: [&str; N]) -> Procedure {
        self.policies = policies.map(str::to_string).to_vec();
        self
    }

    /// Names the parameters that hold partitioning keys. A call of this multi-partition procedure then locks
    /// only their partitions. If it accesses another one, it is rolled back and restarted with that one too.
    ///
    /// # Panics
    ///
    /// Panics if the procedure is not multi-partition, or if a parameter does not exist or is not an integer,
    /// string or binary value.
    pub fn with_keys<const N: usize>(self, names: [&str; N]) -> Procedure {
        assert_eq!(self.kind, Kind::Multi, "{} has several keys, so use Procedure::multi", self.name);

        let positions = names.map(|name| self.position_of(name));
        for Parameter { name, column_type, .. } in positions.map(|position| &self.parameters[position]) {
            assert!(is_key_type(*column_type), "{name} is a {column_type}, which cannot be a key");
        }

        self.with_key_positions(&positions)
    }

    /// Like [`Procedure::with_keys`], for valid zero-based positions.
    pub(crate) fn with_key_positions(self, positions: &[usize]) -> Procedure {
        let key_types: Vec<_> = (0..positions.iter().max().map_or(0, |last| last + 1))
            .map(|position| positions.contains(&position).then_some(self.parameters[position].column_type))
            .collect();

        self.with_footprint(move |ring, bytes| {
            let mut reader = ParamReader::new(bytes).ok()?;
            let mut footprint = Footprint::default();
            for key_type in &key_types {
                let raw = reader.next_param().ok()??;
                if let Some(key_type) = key_type {
                    footprint.add(ring, &value_of(&raw, *key_type).ok()?);
                }
            }

            (!footprint.partitions.is_empty()).then_some(footprint)
        })
    }

    fn position_of(&self, name: &str) -> usize {
        let position = self.parameters.iter().position(|parameter| parameter.name == name);
        position.unwrap_or_else(|| panic!("{} has no parameter {name}", self.name))
    }

    /// Lists the tables whose rows for the partitioning key should be prefetched into the CPU cache. Only the
    /// first four are used. This hint affects performance but not results.
    pub fn touching<const N: usize>(mut self, tables: [&str; N]) -> Procedure {
        self.reads_tables = tables.map(str::to_string).to_vec();
        self
    }

    /// Sets the function that computes a call's [`Footprint`] from its encoded parameters. If it returns
    /// `None`, a multi-partition call locks all partitions. It runs on a network thread, so it must be fast.
    pub fn with_footprint(
        mut self,
        footprint: impl Fn(&Ring, &[u8]) -> Option<Footprint> + Send + Sync + 'static,
    ) -> Procedure {
        self.footprint = Some(Box::new(footprint));
        self
    }

    /// Declares that each call's work is bounded, so that even the first call is batched with others. See
    /// [`Procedure::is_bounded`].
    pub fn bounded(mut self) -> Procedure {
        self.is_bounded = true;
        self
    }

    /// Sets the rule names under which hit counts are reported, in the order of the decision's hit bits.
    ///
    /// # Panics
    ///
    /// Panics if there are more than `RULES_MAX` rules.
    pub fn deciding_by<const N: usize>(mut self, rules: [&str; N]) -> Procedure {
        assert!(N <= RULES_MAX, "{} has {N} rules, but the maximum is {RULES_MAX}", self.name);
        self.rules = rules.map(str::to_string).to_vec();
        self
    }

    /// Hides the procedure from clients.
    pub fn internal(mut self) -> Procedure {
        self.internal = true;
        self
    }

    /// Declares that the procedure stores a client's data without deciding anything. Its writes are then
    /// rejected before memory is full, so that decisions continue.
    pub fn loading(mut self) -> Procedure {
        self.loads_data = true;
        self
    }

    /// Lets the procedure write on a full node, because space is freed later as a result, as when an export
    /// records its progress. A transaction that itself leaves the tables smaller needs no declaration.
    pub fn freeing_space(mut self) -> Procedure {
        self.frees_space = true;
        self
    }

    /// Declares that the procedure does not write.
    pub fn read_only(mut self) -> Procedure {
        self.read_only = true;
        self
    }
}

/// Returns whether values of the type have a partition.
pub(crate) fn is_key_type(column_type: Type) -> bool {
    column_type.is_integer()
        || matches!(column_type, Type::Varchar { .. } | Type::Varbinary { .. } | Type::Uuid)
}

/// A function that takes a [`Tx`] and up to twelve parameters.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a single-partition procedure with one parameter per listed name",
    note = "expected `fn(&mut Tx<'_>, parameters…) -> Result<T, Abort>` with at most twelve parameters"
)]
pub trait Handler<Args, const N: usize>: Send + Sync + 'static {
    const RESULT_COLUMNS: &'static [(&'static str, Type)];
    fn parameters(names: [&str; N]) -> Vec<Parameter>;
    fn into_code(self, procedure: String, names: [String; N]) -> SingleCode;
}

/// A function that takes a [`MultiTx`] and up to twelve parameters.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a multi-partition procedure with one parameter per listed name",
    note = "expected `fn(&mut MultiTx<'_>, parameters…) -> Result<T, Abort>` with at most twelve parameters"
)]
pub trait MultiHandler<Args, const N: usize>: Send + Sync + 'static {
    const RESULT_COLUMNS: &'static [(&'static str, Type)];
    fn parameters(names: [&str; N]) -> Vec<Parameter>;
    fn into_code(self, procedure: String, names: [String; N]) -> MultiCode;
}

/// A decoder for the parameters of one call.
struct Arguments<'a> {
    reader: ParamReader<'a>,
    names: &'a [String],
}

impl<'a> Arguments<'a> {
    #[inline(always)]
    fn open(procedure: &str, names: &'a [String], bytes: &'a [u8]) -> Result<Arguments<'a>, ParameterError> {
        let reader = ParamReader::new(bytes)?;
        if reader.total() != names.len() {
            return Err(ParameterError::count(procedure, names.len(), reader.total()));
        }
        Ok(Arguments { reader, names })
    }

    #[inline(always)]
    fn take<T: FromParameter>(&mut self) -> Result<T, ParameterError> {
        let mut quick = self.reader;
        if let Some(value) = quick.take_integer().and_then(T::from_integer) {
            self.reader = quick;
            return Ok(value);
        }

        // Run the slow path on a copy so that the reader can stay in registers.
        let mut slow = Arguments { ..*self };
        let value = slow.take_any();
        self.reader = slow.reader;
        value
    }

    #[inline(never)]
    fn take_any<T: FromParameter>(&mut self) -> Result<T, ParameterError> {
        let position = self.reader.position();
        let raw = self.reader.next_param()?.expect("`open` checked the parameter count");
        T::from_parameter(&raw)
            .map_err(|reason| ParameterError::value(&self.names[position], position, reason))
    }
}

impl From<ParamError> for ParameterError {
    fn from(error: ParamError) -> ParameterError {
        ParameterError::Malformed(error)
    }
}

macro_rules! handlers {
    ($n:literal; $($arg:ident),*) => {
        impl<F, R, $($arg),*> Handler<($($arg,)*), $n> for F
        where
            F: Fn(&mut Tx<'_>, $($arg),*) -> Result<R, Abort> + Send + Sync + 'static,
            R: ToResults,
            $($arg: FromParameter,)*
        {
            handlers!(@parameters $n; $($arg),*);
            fn into_code(self, procedure: String, names: [String; $n]) -> SingleCode {
                handlers!(@code self, procedure, names; $($arg),*)
            }
        }
        impl<F, R, $($arg),*> MultiHandler<($($arg,)*), $n> for F
        where
            F: Fn(&mut MultiTx<'_>, $($arg),*) -> Result<R, Abort> + Send + Sync + 'static,
            R: ToResults,
            $($arg: FromParameter,)*
        {
            handlers!(@parameters $n; $($arg),*);
            fn into_code(self, procedure: String, names: [String; $n]) -> MultiCode {
                handlers!(@code self, procedure, names; $($arg),*)
            }
        }
    };
    (@parameters $n:literal; $($arg:ident),*) => {
        const RESULT_COLUMNS: &'static [(&'static str, Type)] = R::RESULT_COLUMNS;
        fn parameters(names: [&str; $n]) -> Vec<Parameter> {
            let types: [_; $n] = [$(($arg::TYPE, $arg::NULLABLE)),*];
            let parameter = |(name, (column_type, nullable)): (&str, (_, _))| Parameter {
                name: name.to_string(),
                column_type,
                nullable,
                omittable: false,
            };
            names.into_iter().zip(types).map(parameter).collect()
        }
    };
    (@code $self:ident, $procedure:ident, $names:ident; $($arg:ident),*) => {
        Box::new(move |tx, bytes, results| {
            #[allow(unused_mut, reason = "a procedure may have no parameters")]
            let mut arguments = Arguments::open(&$procedure, &$names, bytes)?;
            $(#[allow(non_snake_case, reason = "type parameter names are reused as variable names")]
            let $arg: $arg = arguments.take()?;)*
            arguments.reader.finish().map_err(ParameterError::from)?;
            $self(tx, $($arg),*)?.to_results(results);
            Ok(())
        })
    };
}

handlers!(0;);
handlers!(1; A);
handlers!(2; A, B);
handlers!(3; A, B, C);
handlers!(4; A, B, C, D);
handlers!(5; A, B, C, D, E);
handlers!(6; A, B, C, D, E, G);
handlers!(7; A, B, C, D, E, G, H);
handlers!(8; A, B, C, D, E, G, H, I);
handlers!(9; A, B, C, D, E, G, H, I, J);
handlers!(10; A, B, C, D, E, G, H, I, J, K);
handlers!(11; A, B, C, D, E, G, H, I, J, K, L);
handlers!(12; A, B, C, D, E, G, H, I, J, K, L, M);
