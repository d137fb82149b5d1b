//! The names that PostgreSQL gives to result columns without an alias.

use super::call::keyword_function;
use crate::postgres::parse_type;
use sqlparser::ast::{self, AccessExpr, Expr as E, SelectItem, SetExpr};

/// Returns the name of the column or function that `expr` ends in, or else a name for its outermost
/// construct.
pub(in crate::planner) fn column_name(expr: &E) -> String {
    intrinsic_name(expr).unwrap_or_else(|| match expr {
        E::Nested(inner) => column_name(inner),
        E::Cast { data_type, .. } | E::TypedString(ast::TypedString { data_type, .. }) => {
            let written = data_type.to_string().to_ascii_lowercase();
            let name = parse_type(&written).map_or(&*written, |(sql_type, _)| sql_type.catalog_name());
            name.trim_start_matches("pg_catalog.").to_string()
        }
        E::CompoundFieldAccess { root, .. } => column_name(root),
        E::Interval(_) => "interval".to_string(),
        E::Case { .. } => "case".to_string(),
        _ => "?column?".to_string(),
    })
}

/// Returns the name that an expression keeps inside a cast.
fn intrinsic_name(expr: &E) -> Option<String> {
    match expr {
        E::Nested(inner) | E::Cast { expr: inner, .. } | E::Case { else_result: Some(inner), .. } => {
            intrinsic_name(inner)
        }
        E::Identifier(name) => Some(folded(name)),
        E::CompoundIdentifier(names) => names.last().map(folded),
        E::Function(function) => function.name.0.last()?.as_ident().map(folded),
        E::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| match access {
                AccessExpr::Dot(field) => Some(field),
                AccessExpr::Subscript(_) => None,
            });
            intrinsic_name(field.unwrap_or(root))
        }
        E::Subquery(query) => first_column(&query.body),
        E::Exists { .. } => Some("exists".to_string()),
        E::Array(_) => Some("array".to_string()),
        _ => keyword_function(expr).map(str::to_string),
    }
}

fn first_column(body: &SetExpr) -> Option<String> {
    match body {
        SetExpr::Select(select) => match select.projection.first()? {
            SelectItem::UnnamedExpr(expr) => Some(column_name(expr)),
            SelectItem::ExprWithAlias { alias, .. } => Some(folded(alias)),
            _ => None,
        },
        SetExpr::Query(query) => first_column(&query.body),
        SetExpr::SetOperation { left, .. } => first_column(left),
        _ => Some("column1".to_string()),
    }
}

fn folded(name: &ast::Ident) -> String {
    if name.quote_style.is_some() { name.value.clone() } else { name.value.to_ascii_lowercase() }
}
