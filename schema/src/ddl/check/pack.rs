//! Validates `CREATE PACK`. The rule compiler validates the contents of the files.

use super::{
    super::{DdlError, DdlErrorKind, Result, statement::CreatePack},
    Builder,
};
use crate::catalog::PackDef;

impl Builder {
    pub(in super::super) fn pack(&self, create: &CreatePack) -> Result<PackDef> {
        let mut files: Vec<(String, String)> = Vec::with_capacity(create.files.len());
        for (name, text) in &create.files {
            if files.iter().any(|(existing, _)| *existing == name.text) {
                return Err(DdlError::at(name.at, format!("file {} is specified more than once", name.text)));
            }
            files.push((name.text.clone(), text.clone()));
        }

        files.sort_unstable();
        Ok(PackDef { name: create.name.text.clone(), files })
    }

    pub(super) fn create_pack(&mut self, create: &CreatePack) -> Result<()> {
        let name = &create.name;
        if self.catalog.packs.iter().any(|existing| existing.name.eq_ignore_ascii_case(&name.text)) {
            return Err(
                DdlErrorKind::DuplicateObject.at(name.at, format!("pack {} already exists", name.text))
            );
        }

        let pack = self.pack(create)?;
        self.catalog.packs.push(pack);
        Ok(())
    }
}
