//! Tasks and roles. Whether a task's procedure is there and what a permission allows, the server knows.

use super::{
    super::{
        DdlError,
        statement::{AlterTask, CreateRole, CreateTask},
    },
    Builder, columns,
};
use crate::{catalog::RoleDef, task::TaskDef};

impl Builder {
    pub(in super::super) fn task(&self, create: &CreateTask) -> Result<TaskDef, DdlError> {
        Ok(TaskDef {
            name: create.name.text.clone(),
            schedule: create.schedule.clone(),
            procedure: create.procedure.text.clone(),
            parameters: create.parameters.iter().map(columns::plain_value).collect::<Result<_, _>>()?,
            on_error: create.on_error,
            scope: create.scope,
            user: create.user.clone(),
            is_enabled: create.is_enabled,
        })
    }

    pub(super) fn create_task(&mut self, create: &CreateTask) -> Result<(), DdlError> {
        if self.catalog.tasks.iter().any(|known| known.name == create.name.text) {
            return Err(DdlError::at(
                create.name.at,
                format!("there is a task {} already", create.name.text),
            ));
        }
        let task = self.task(create)?;
        self.catalog.tasks.push(task);
        Ok(())
    }

    pub(super) fn alter_task(&mut self, alter: &AlterTask) -> Result<(), DdlError> {
        let mut own = self.catalog.tasks.iter_mut().skip(self.base.tasks);
        let Some(task) = own.find(|known| known.name == alter.name.text) else {
            return Err(DdlError::at(alter.name.at, format!("there is no task {}", alter.name.text)));
        };
        task.is_enabled = alter.is_enabled.unwrap_or(task.is_enabled);
        task.on_error = alter.on_error.unwrap_or(task.on_error);
        Ok(())
    }

    pub(in super::super) fn role(&self, create: &CreateRole) -> RoleDef {
        let permissions = create.permissions.iter().map(|name| match name.text.as_str() {
            // VoltDB's older names, and one for a kind of procedures that is none here.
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

    pub(super) fn create_role(&mut self, create: &CreateRole) -> Result<(), DdlError> {
        let role = self.role(create);
        if self.catalog.roles.iter().any(|known| known.name == role.name) {
            return Err(DdlError::at(create.name.at, format!("there is a role {} already", role.name)));
        }
        self.catalog.roles.push(role);
        Ok(())
    }
}
