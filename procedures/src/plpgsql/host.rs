//! Runs a program in a transaction: its partitions, savepoints and policy calls.

use super::{Body, Cause, Diagnostic, Exception, arguments::is_text_call, reply::Reply};
use crate::{
    Abort, MultiTx, Results,
    callee::{DUPLICATE_EVENT, EventRef},
    partitions::restart_with,
    placement, sql,
    transaction::{AnyTx, Decision},
};
use smallvec::SmallVec;
use tollgate_plpgsql::Host;
use tollgate_sql::{
    Datum,
    embedded::{Prepared, Variables},
};
use tollgate_storage::{DeliveryError, Savepoint, WriteError, deliver_copies, replicated};

const POLICY_CALLS_MAX: usize = 1_000;

type Result<T> = std::result::Result<T, Box<Exception>>;

/// The state of one call.
struct Call<'t, 'a, 'r> {
    body: &'t Body,
    tx: AnyTx<'t, 'a>,
    results: &'t mut Results<'r>,
    reply: Reply,
    policy_calls: usize,
    /// A policy's failure that is not a SQL error, and is returned unchanged.
    abort: Option<Abort>,
}

impl Body {
    pub(super) fn run(
        &self,
        mut tx: AnyTx<'_, '_>,
        arguments: &[u8],
        results: &mut Results<'_>,
    ) -> std::result::Result<(), Abort> {
        let context = match &mut tx {
            AnyTx::Single(tx) => sql::CallContext::single(tx),
            AnyTx::Multi(tx) => sql::CallContext::multi(tx),
        };

        let mut watch = context.watch();
        let mut environment = context.environment(&[], &mut watch);
        let mut variables = Variables::new(self.program.slots, &mut environment);
        let omitted = self.bind(arguments, &mut variables)?;

        let reply = Reply::new(is_text_call(arguments));
        let mut call = Call { body: self, tx, results, reply, policy_calls: 0, abort: None };
        if let Err(mut exception) = self.program.run(&mut variables, omitted, &mut call) {
            exception.notices = call.reply.notices;
            return Err(call.abort.unwrap_or(Abort::Exception(exception)));
        }

        call.reply.finish(call.results);
        Ok(())
    }
}

fn write_error(error: WriteError, tx: &mut MultiTx<'_>) -> Box<Exception> {
    tollgate_sql::storage_error(error.into(), tx.held_stores()[0].catalog()).into()
}

impl Host for Call<'_, '_, '_> {
    /// The state of each store, the number of policy calls that succeeded, and the last decision.
    type Savepoint = (SmallVec<Savepoint, 2>, usize, Decision);

    #[inline]
    fn execute(
        &mut self,
        variables: &mut Variables<'_>,
        prepared: &Prepared,
        rows_max: u64,
        cells: &mut Vec<Datum>,
    ) -> Result<u64> {
        let stores = placement::stores_for(&mut self.tx, self.body.kind, prepared, variables)
            .map_err(|error| Exception::new(Cause::Fatal, error.sqlstate(), &error.message))?;
        Ok(variables.run(prepared, stores, rows_max, cells)?)
    }

    fn call(&mut self, routine: usize, arguments: &[Datum]) -> Result<Vec<Datum>> {
        let AnyTx::Multi(tx) = &mut self.tx else { unreachable!("a policy call needs `Kind::Multi`") };
        self.policy_calls += 1;
        if self.policy_calls > POLICY_CALLS_MAX {
            let message = format!("a procedure can make at most {POLICY_CALLS_MAX} policy calls");
            return Err(Exception::new(Cause::Fatal, "54000", message));
        }

        let callee = &self.body.callees[routine];
        let mut values = Vec::with_capacity(arguments.len());
        for (parameter, argument) in callee.parameters().iter().zip(arguments) {
            // The smallest value of a type would otherwise be encoded as NULL.
            let value = tollgate_schema::value::convert(
                &argument.to_value(),
                tollgate_sql::SqlType::from(parameter.column_type).column_type(),
            );
            values.push(value.map_err(|error| {
                Exception::new(Cause::Statement, "22003", format!("{}: {error}", parameter.name))
            })?);
        }

        let called = callee.call(AnyTx::Multi(tx), EventRef::Fields(&values), None);
        let decision = called.map_err(|abort| match abort {
            Abort::Write(error) => write_error(error, tx),
            Abort::Row(text) => Exception::new(Cause::Constraint, "23000", text),
            Abort::Coded { code: DUPLICATE_EVENT, message } => {
                Exception::new(Cause::Constraint, "23505", String::from(message))
            }
            Abort::User(text) => Exception::new(Cause::Raised, "P0001", text),
            Abort::Statement(text) => Exception::new(Cause::Statement, "22023", text),
            other => Exception::new(Cause::Fatal, "XX000", self.abort.insert(other).to_string()),
        })?;

        // The hit mask refers to the policy's rules, which the procedure does not have.
        tx.decision.hits = 0;

        Ok(decision
            .response
            .iter()
            .zip(callee.columns())
            .map(|(value, (_, column_type))| Datum::from_column(value, *column_type))
            .collect())
    }

    fn return_rows(&mut self, index: usize, cells: &[Datum]) -> Result<()> {
        let added = self.reply.add_rows(&self.body.shapes[index], cells, self.results);
        added.map_err(|error| Exception::new(Cause::Fatal, error.sqlstate(), &error.message))
    }

    fn notice(&mut self, notice: Diagnostic) {
        self.reply.add_notice(notice);
    }

    fn savepoint(&mut self) -> Result<Self::Savepoint> {
        let mut decision = Decision::default();
        if let AnyTx::Multi(tx) = &mut self.tx
            && !self.body.callees.is_empty()
        {
            // A policy call delivers the pending changes to entity copies. Those of earlier writes would be
            // lost if that delivery were rolled back.
            deliver_copies(tx.held_stores()).map_err(|error| match error {
                DeliveryError::Missing(ids) => restart_with(ids.into_iter().collect()),
                DeliveryError::Write(error) => write_error(error, tx),
            })?;
            decision = tx.decision;
        }

        let marks = self.tx.held_stores().iter().map(|store| store.mark()).collect();
        let calls = self.tx.statistics().map_or(0, |statistics| statistics.mark());
        Ok((marks, calls, decision))
    }

    fn roll_back(&mut self, (marks, calls, decision): Self::Savepoint) {
        replicated::roll_back(self.tx.held_stores(), marks);

        if let Some(statistics) = self.tx.statistics() {
            statistics.roll_back(calls);
        }
        if let AnyTx::Multi(tx) = &mut self.tx {
            tx.decision = decision;
        }
    }
}
