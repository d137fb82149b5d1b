//! Parses `CREATE TASK`, `ALTER TASK` and `CREATE ROLE`.

use super::{
    super::{
        DdlError, Result,
        statement::{AlterTask, CreateRole, CreateTask, Statement},
        tokens::Tokens,
    },
    columns,
};
use crate::task::{Cron, ErrorAction, Schedule, TaskScope};

/// Parses `name ON SCHEDULE schedule PROCEDURE p [WITH (…)] [clauses]` after `CREATE TASK`.
pub(super) fn create_task(tokens: &mut Tokens<'_>) -> Result<Statement> {
    let name = tokens.name("a task name")?;
    tokens.expect("ON")?;
    tokens.expect("SCHEDULE")?;

    let schedule = schedule(tokens)?;
    tokens.expect("PROCEDURE")?;
    let procedure = tokens.dotted_name("the name of a non-system procedure")?;
    let mut task = CreateTask {
        name,
        schedule,
        procedure,
        parameters: Vec::new(),
        on_error: ErrorAction::Log,
        scope: TaskScope::Database,
        user: None,
        is_enabled: true,
    };

    loop {
        if tokens.accept("WITH") {
            task.parameters = tokens.parenthesized_list(columns::literal)?;
        } else if let Some(action) = on_error(tokens)? {
            task.on_error = action;
        } else if tokens.accept("RUN") {
            tokens.expect("ON")?;
            let scope = TaskScope::ALL.into_iter().find(|scope| tokens.accept(scope.word()));
            task.scope = scope.ok_or_else(|| tokens.expected("DATABASE, HOSTS or PARTITIONS"))?;
        } else if tokens.accept("AS") {
            tokens.expect("USER")?;
            task.user = Some(tokens.name_as_written("a user name")?.text);
        } else if let Some(is_enabled) = enable_or_disable(tokens) {
            task.is_enabled = is_enabled;
        } else {
            return Ok(Statement::CreateTask(task));
        }
    }
}

/// Parses `name [ENABLE | DISABLE] [[ALTER] ON ERROR action]` after `ALTER TASK`.
pub(super) fn alter_task(tokens: &mut Tokens<'_>) -> Result<Statement> {
    let name = tokens.name("a task name")?;
    let is_enabled = enable_or_disable(tokens);
    tokens.accept("ALTER");

    let on_error = on_error(tokens)?;
    if is_enabled.is_none() && on_error.is_none() {
        return Err(tokens.expected("ENABLE, DISABLE or ALTER ON ERROR"));
    }

    Ok(Statement::AlterTask(AlterTask { name, is_enabled, on_error }))
}

fn enable_or_disable(tokens: &mut Tokens<'_>) -> Option<bool> {
    if tokens.accept("ENABLE") {
        Some(true)
    } else if tokens.accept("DISABLE") {
        Some(false)
    } else {
        None
    }
}

fn on_error(tokens: &mut Tokens<'_>) -> Result<Option<ErrorAction>> {
    if !tokens.accept("ON") {
        return Ok(None);
    }

    tokens.expect("ERROR")?;
    let action = ErrorAction::ALL.into_iter().find(|action| tokens.accept(action.word()));
    action.map(Some).ok_or_else(|| tokens.expected("LOG, IGNORE or STOP"))
}

fn schedule(tokens: &mut Tokens<'_>) -> Result<Schedule> {
    if tokens.accept("DELAY") {
        return interval_ms(tokens).map(|ms| Schedule::Delay { ms });
    }
    if tokens.accept("EVERY") {
        return interval_ms(tokens).map(|ms| Schedule::Every { ms });
    }
    if !tokens.accept("CRON") {
        return Err(tokens.expected("DELAY, EVERY or CRON"));
    }

    let at = tokens.at();
    let start = tokens.start_byte();
    while !tokens.is_next("PROCEDURE") && !matches!(tokens.peek().text, ";" | "") {
        tokens.take();
    }

    let cron = Cron::parse(tokens.text_from(start).trim_matches('\''));
    cron.map(Schedule::Cron).map_err(|reason| DdlError::at(at, reason))
}

fn interval_ms(tokens: &mut Tokens<'_>) -> Result<i64> {
    const MS_MAX: u64 = 100 * 366 * 86_400_000;

    let at = tokens.at();
    let count = tokens.number("a number")?;
    let is_next = |unit: &str| tokens.is_next(unit) || tokens.is_next(unit.trim_end_matches('S'));
    let Some((_, unit_ms)) = Schedule::UNITS.into_iter().find(|(unit, _)| is_next(unit)) else {
        return Err(tokens.expected("MILLISECONDS, SECONDS, MINUTES, HOURS or DAYS"));
    };

    tokens.take();
    let ms = count.checked_mul(unit_ms as u64).filter(|ms| (1..=MS_MAX).contains(ms));
    ms.map(|ms| ms as i64)
        .ok_or_else(|| DdlError::at(at, "interval must be between 1 millisecond and 100 years"))
}

/// Parses `name [WITH permission, …]` after `CREATE ROLE`.
pub(super) fn create_role(tokens: &mut Tokens<'_>) -> Result<Statement> {
    let name = tokens.name_as_written("a role name")?;
    let mut permissions = Vec::new();
    if tokens.accept("WITH") {
        permissions.push(tokens.name("a permission")?);
        while tokens.accept(",") {
            permissions.push(tokens.name("a permission")?);
        }
    }

    Ok(Statement::CreateRole(CreateRole { name, permissions }))
}
