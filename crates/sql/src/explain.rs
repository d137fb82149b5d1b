//! EXPLAIN output: one line per plan node, with its inputs indented below it. There are no row or cost
//! estimates.

use crate::{
    Write,
    expression::{Expr, Subquery},
    plan::{JoinKind, Node, Path, Placement, Scan},
    write::Action,
};
use tollgate_schema::catalog::Catalog;

/// The options of EXPLAIN ANALYZE.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Analysis {
    pub(crate) has_timing: bool,
    pub(crate) has_summary: bool,
}

/// The subject of one line.
pub(crate) enum Line<'n> {
    Node(&'n Node),
    Subquery(&'n Subquery),
}

/// Visits the lines of a plan in order, with their depths.
pub(crate) fn visit_lines(node: &Node, mut depth: usize, visit: &mut dyn FnMut(Line<'_>, usize)) {
    if !matches!(node, Node::Project { .. }) {
        visit(Line::Node(node), depth);
        depth += 1;
    }

    for input in node.inputs() {
        visit_lines(input, depth, visit);
    }

    for expr in node.expressions() {
        visit_subqueries(expr, depth, visit);
    }
}

fn visit_subqueries(expr: &Expr, depth: usize, visit: &mut dyn FnMut(Line<'_>, usize)) {
    expr.visit(&mut |expr| {
        let Some(subquery) = expr.subquery() else { return };
        visit(Line::Subquery(subquery), depth);
        visit_lines(&subquery.node, depth + 1, visit);
    });
}

pub(crate) fn query(node: &Node, catalog: &Catalog) -> Vec<String> {
    let mut lines = Vec::new();
    add(node, catalog, 0, &mut lines);
    lines
}

pub(crate) fn write(write: &Write, catalog: &Catalog) -> Vec<String> {
    let mut lines = vec![format!("{} {}", write.verb, catalog.table(write.table).name)];
    match &write.action {
        Action::Insert(insert) => add(&insert.source, catalog, 1, &mut lines),
        Action::Bulk(_) => {}
        Action::Change(change) => {
            lines.push(format!("  {}", scan(&change.scan, catalog)));
            if let Some(joined) = &change.joined {
                add(&joined.node, catalog, 1, &mut lines);
            }
            add_subqueries(change.expressions(), catalog, 2, &mut lines);
        }
    }

    lines
}

fn add(node: &Node, catalog: &Catalog, depth: usize, lines: &mut Vec<String>) {
    visit_lines(node, depth, &mut |line, depth| lines.push(describe(line, depth, catalog)));
}

fn add_subqueries<'e>(
    exprs: impl Iterator<Item = &'e Expr>,
    catalog: &Catalog,
    depth: usize,
    lines: &mut Vec<String>,
) {
    for expr in exprs {
        visit_subqueries(expr, depth, &mut |line, depth| lines.push(describe(line, depth, catalog)));
    }
}

fn describe(line: Line<'_>, depth: usize, catalog: &Catalog) -> String {
    let text = match line {
        Line::Node(node) => &step(node, catalog),
        Line::Subquery(subquery) if subquery.outer.is_empty() => "Subquery, run once",
        Line::Subquery(_) => "Subquery, run for each row",
    };
    format!("{}{text}", "  ".repeat(depth))
}

fn step(node: &Node, catalog: &Catalog) -> String {
    let step = match node {
        Node::Scan(table_scan) => return scan(table_scan, catalog),
        Node::Function { function, .. } => {
            return format!("Function scan on {}", function.name.to_uppercase());
        }
        Node::Project { .. } => "Project",
        Node::Materialize { .. } => "Materialize",
        Node::Values { .. } => "Values scan",
        Node::Rows { .. } => "System catalog scan",
        Node::Filter { .. } => "Filter",
        Node::Join { kind: JoinKind::Inner | JoinKind::Dependent, .. } => "Inner join",
        Node::Join { kind: JoinKind::Left, .. } => "Left join",
        Node::Join { kind: JoinKind::Anti, .. } => "Anti join",
        Node::HashLookup { keys, .. } if keys.is_empty() => "Materialize",
        Node::HashLookup { .. } => "Hash lookup",
        Node::Partitionwise { .. } => "For each partition",
        Node::Group { keys, .. } if keys.is_empty() => "Aggregate",
        Node::Group { sets, .. } if sets.len() > 1 => "Grouping sets",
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

    step.to_string()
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

    let access = scan.view.as_ref().map_or(access, |lookup| {
        let method = match lookup.key {
            Some(_) => "Key lookup",
            None if lookup.from.is_empty() && lookup.to.is_empty() => "Full scan",
            None => "Time range scan",
        };
        format!("{method} on TOLLGATE.{}", lookup.view.definition().name.to_uppercase())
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
