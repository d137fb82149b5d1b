//! A plan in words, for EXPLAIN: a line for each step, with those that feed it indented below. It never knows
//! how many rows there are.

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
            lines.push(format!("{}Run a subquery {when}", "  ".repeat(depth)));
            add(&subquery.node, catalog, depth + 1, lines);
        });
    }
}

/// `None`: the step is not worth a line.
fn step(node: &Node, catalog: &Catalog) -> Option<String> {
    let step = match node {
        Node::Project { .. } => return None,
        Node::Scan(of) => return Some(scan(of, catalog)),
        Node::Function { function, .. } => {
            return Some(format!("Take the rows of {}", function.name.to_uppercase()));
        }
        Node::Values { .. } => "Take the values that are written out",
        Node::Rows { .. } => "Read a table of the catalogue",
        Node::Filter { .. } => "Test conditions",
        Node::Join { kind: JoinKind::Inner, .. } => "Join each row of the first with those of the second",
        Node::Join { kind: JoinKind::Left, .. } => {
            "Join each row of the first with those of the second, or with NULLs"
        }
        Node::Join { kind: JoinKind::Anti, .. } => "Take the rows of the first that have none in the second",
        Node::HashLookup { keys, .. } if keys.is_empty() => "Keep in memory",
        Node::HashLookup { .. } => "Look up in a hash table",
        Node::Partitionwise { .. } => "Take one partition after the other",
        Node::Group { keys, .. } if keys.is_empty() => "Aggregate",
        Node::Group { .. } => "Group",
        Node::Window { .. } => "Compute a window function",
        Node::Distinct { .. } => "Drop duplicates",
        Node::Sort { keys, .. } if keys.is_empty() => "Limit",
        Node::Sort { limit, .. } if *limit == Expr::NULL => "Sort",
        Node::Sort { .. } => "Sort and keep the first",
        Node::Union { .. } => "Take the rows of all",
        Node::Intersection { is_except: true, .. } => "Take the rows of the first that the second lacks",
        Node::Intersection { .. } => "Take the rows that both have",
        Node::Recursion { .. } => "Take the first, then repeat the second",
        Node::LastRound { .. } => "Read the rows of the last round",
    };
    Some(step.to_string())
}

fn scan(scan: &Scan, catalog: &Catalog) -> String {
    let table = catalog.table(scan.table);
    let mut indexes =
        table.indexes.iter().map(|index| &index.name).chain(table.uniques.iter().map(|key| &key.name));
    let range = if scan.access.from.is_some() || scan.access.to.is_some() { ", in a range" } else { "" };
    let way = match scan.access.path {
        Path::Walk => format!("Walk over {}", table.name),
        Path::PrimaryKey => format!("Look up in {} by its primary key", table.name),
        Path::Group => format!("Look up in {} by its group", table.name),
        Path::History => format!("Look up in {} by the key of its history{range}", table.name),
        Path::Index(index) => format!(
            "Look up in {} by index {}{range}",
            table.name,
            indexes.nth(index).map_or("", |name| name)
        ),
    };
    let place = match scan.placement {
        Placement::Replicated => "any partition",
        Placement::Key(_) => "the partition of the key",
        Placement::All | Placement::Parts => "every partition",
    };
    let tests =
        if scan.conditions.is_empty() && scan.ranges.is_empty() { "" } else { ", and test conditions" };
    let summary = if scan.summary.is_some() { ", with subtotals" } else { "" };
    let order = if scan.hides_order { ", sorted by the visible values" } else { "" };
    format!("{way}, in {place}{tests}{summary}{order}")
}
