//! EXPLAIN output: one line per plan node, with its inputs indented below it. There are no row or cost
//! estimates.

use crate::{
    Write,
    expression::Expr,
    plan::{JoinKind, Node, Path, Placement, Scan},
    write::Action,
};
use tollgate_schema::catalog::Catalog;

pub(crate) fn query(node: &Node, catalog: &Catalog) -> Vec<String> {
    let mut lines = Vec::new();
    add(node, catalog, 0, &mut lines);
    lines
}

pub(crate) fn write(write: &Write, catalog: &Catalog) -> Vec<String> {
    let mut lines = vec![format!("{} {}", write.verb, catalog.table(write.table).name)];
    match &write.action {
        Action::Insert(insert) => add(&insert.source, catalog, 1, &mut lines),
        Action::Change(change) => {
            lines.push(format!("  {}", scan(&change.scan, catalog)));
            add_subqueries(change.expressions(), catalog, 2, &mut lines);
        }
    }
    lines
}

fn add(node: &Node, catalog: &Catalog, mut depth: usize, lines: &mut Vec<String>) {
    if let Some(step) = step(node, catalog) {
        lines.push(format!("{}{step}", "  ".repeat(depth)));
        depth += 1;
    }
    node.inputs().into_iter().for_each(|input| add(input, catalog, depth, lines));
    add_subqueries(node.expressions().into_iter(), catalog, depth, lines);
}

fn add_subqueries<'e>(
    exprs: impl Iterator<Item = &'e Expr>,
    catalog: &Catalog,
    depth: usize,
    lines: &mut Vec<String>,
) {
    for expr in exprs {
        expr.visit(&mut |expr| {
            let Some(subquery) = expr.subquery() else { return };
            let when = if subquery.outer.is_empty() { "once" } else { "for each row" };
            lines.push(format!("{}Subquery, run {when}", "  ".repeat(depth)));
            add(&subquery.node, catalog, depth + 1, lines);
        });
    }
}

/// Describes a node, or returns `None` if it is omitted from the output.
fn step(node: &Node, catalog: &Catalog) -> Option<String> {
    let step = match node {
        Node::Project { .. } => return None,
        Node::Scan(table_scan) => return Some(scan(table_scan, catalog)),
        Node::Function { function, .. } => {
            return Some(format!("Function scan on {}", function.name.to_uppercase()));
        }
        Node::Values { .. } => "Values scan",
        Node::Rows { .. } => "System catalog scan",
        Node::Filter { .. } => "Filter",
        Node::Join { kind: JoinKind::Inner, .. } => "Inner join",
        Node::Join { kind: JoinKind::Left, .. } => "Left join",
        Node::Join { kind: JoinKind::Anti, .. } => "Anti join",
        Node::HashLookup { keys, .. } if keys.is_empty() => "Materialize",
        Node::HashLookup { .. } => "Hash lookup",
        Node::Partitionwise { .. } => "For each partition",
        Node::Group { keys, .. } if keys.is_empty() => "Aggregate",
        Node::Group { .. } => "Group",
        Node::Window { .. } => "Window",
        Node::Distinct { .. } => "Distinct",
        Node::Sort { keys, .. } if keys.is_empty() => "Limit",
        Node::Sort { limit, .. } if *limit == Expr::NULL => "Sort",
        Node::Sort { .. } => "Top-N sort",
        Node::Union { .. } => "Union all",
        Node::Intersection { is_except: true, .. } => "Except",
        Node::Intersection { .. } => "Intersect",
        Node::Recursion { .. } => "Recursive union",
        Node::WorkTableScan { .. } => "Work table scan",
    };
    Some(step.to_string())
}

fn scan(scan: &Scan, catalog: &Catalog) -> String {
    let table = catalog.table(scan.table);
    let mut indexes =
        table.indexes.iter().map(|index| &index.name).chain(table.uniques.iter().map(|key| &key.name));
    let range = if scan.access.from.is_some() || scan.access.to.is_some() { " (range)" } else { "" };
    let access = match scan.access.path {
        Path::FullScan => format!("Full scan on {}", table.name),
        Path::PrimaryKey => format!("Primary key lookup on {}", table.name),
        Path::Group => format!("Group key lookup on {}", table.name),
        Path::History => format!("History key lookup on {}{range}", table.name),
        Path::Index(index) => format!(
            "Index scan on {} using {}{range}",
            table.name,
            indexes.nth(index).map_or("", |name| name)
        ),
    };
    let access = scan.view.as_ref().map_or(access, |it| {
        let method = match it.key {
            Some(_) => "Key lookup",
            None if it.from.is_empty() && it.to.is_empty() => "Full scan",
            None => "Time range scan",
        };
        format!("{method} on TOLLGATE.{}", it.view.definition().name.to_uppercase())
    });
    let partitions = match scan.placement {
        Placement::Replicated => "any partition",
        Placement::Key(_) => "a single partition",
        Placement::All | Placement::PartialGroups => "every partition",
    };
    let filter = if scan.conditions.is_empty() && scan.ranges.is_empty() { "" } else { ", with filter" };
    let summary = if scan.summary.is_some() { ", with pre-aggregation" } else { "" };
    let order = if scan.hides_order { ", sorted by the visible values" } else { "" };
    format!("{access}, in {partitions}{filter}{summary}{order}")
}
