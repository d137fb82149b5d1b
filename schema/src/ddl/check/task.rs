//! Validates task and role statements. The server checks procedure names and permissions later.

use super::{
    super::{
        DdlErrorKind, Result,
        statement::{AlterTask, CreateRole, CreateTask},
    },
    Builder, columns,
};
use crate::{catalog::RoleDef, task::TaskDef};

impl Builder {
    pub(in super::super) fn task(&self, create: &CreateTask) -> Result<TaskDef> {
        Ok(TaskDef {
            name: create.name.text.clone(),
            schedule: create.schedule.clone(),
            procedure: create.procedure.text.clone(),
            parameters: create.parameters.iter().map(columns::literal_value).collect::<Result<_, _>>()?,
            on_error: create.on_error,
            scope: create.scope,
            user: create.user.clone(),
            is_enabled: create.is_enabled,
        })
    }

    pub(super) fn create_task(&mut self, create: &CreateTask) -> Result<()> {
        if self.catalog.tasks.iter().any(|existing| existing.name == create.name.text) {
            return Err(DdlErrorKind::DuplicateObject
                .at(create.name.at, format!("task {} already exists", create.name.text)));
        }

        let task = self.task(create)?;
        self.catalog.tasks.push(task);
        Ok(())
    }

    pub(super) fn alter_task(&mut self, alter: &AlterTask) -> Result<()> {
        let mut modifiable = self.catalog.tasks.iter_mut().skip(self.base.tasks);
        let Some(task) = modifiable.find(|existing| existing.name == alter.name.text) else {
            return Err(DdlErrorKind::UnknownObject
                .at(alter.name.at, format!("task {} does not exist", alter.name.text)));
        };

        task.is_enabled = alter.is_enabled.unwrap_or(task.is_enabled);
        task.on_error = alter.on_error.unwrap_or(task.on_error);
        Ok(())
    }

    pub(in super::super) fn role(&self, create: &CreateRole) -> RoleDef {
        let permissions = create.permissions.iter().map(|name| match name.text.as_str() {
            // Map VoltDB's legacy names, and drop COMPOUNDPROC, which has no equivalent.
            "SYSPROC" => "ADMIN",
            "ADHOC" => "SQL",
            "COMPOUNDPROC" => "",
            other => other,
        });

        let mut permissions: Vec<String> =
            permissions.filter(|name| !name.is_empty()).map(String::from).collect();
        permissions.sort_unstable();
        permissions.dedup();
        RoleDef { name: create.name.text.to_ascii_lowercase(), permissions }
    }

    pub(super) fn create_role(&mut self, create: &CreateRole) -> Result<()> {
        let role = self.role(create);
        if self.catalog.roles.iter().any(|existing| existing.name == role.name) {
            return Err(DdlErrorKind::DuplicateObject
                .at(create.name.at, format!("role {} already exists", role.name)));
        }

        self.catalog.roles.push(role);
        Ok(())
    }
}
