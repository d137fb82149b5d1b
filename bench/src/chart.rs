//! SVG charts.

use crate::samples::format_number;

pub(crate) const PRIMARY_COLOR: &str = "#3b82f6";
const LINE_COLORS: [&str; 3] = [PRIMARY_COLOR, "#d97706", "#64748b"];

const PLOT_WIDTH: f64 = 600.0;
const PLOT_HEIGHT: f64 = 130.0;
/// The height of a plot with its legend and axis labels.
const PANEL_HEIGHT: usize = 200;

/// Up to three named lines that share a vertical axis, which starts at zero.
pub(crate) struct Panel {
    pub(crate) title: &'static str,
    pub(crate) lines: Vec<(&'static str, Vec<f64>)>,
}

/// Returns a document with a background and a title around the elements in `body`.
pub(crate) fn document(title: &str, height: usize, body: &str) -> String {
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='700' height='{height}' font-family='sans-serif' \
         font-size='14'>\n<rect width='100%' height='100%' rx='6' fill='white'/>\n\
         <text x='16' y='28' font-weight='bold'>{title}</text>\n{body}</svg>\n"
    )
}

/// Draws panels above each other. Each line has one value per element of `seconds`, and the grid divides the
/// time axis into `divisions` parts.
pub(crate) fn time_series(title: &str, seconds: &[f64], divisions: usize, panels: &[Panel]) -> String {
    let mut body = String::new();
    for (index, panel) in panels.iter().enumerate() {
        let top = 70 + index * PANEL_HEIGHT;
        body += &format!("<g transform='translate(64 {top})'>\n{}</g>\n", panel.draw(seconds, divisions));
    }

    document(title, 40 + panels.len() * PANEL_HEIGHT, &body)
}

impl Panel {
    fn draw(&self, seconds: &[f64], divisions: usize) -> String {
        let duration = seconds.last().copied().unwrap_or(1.0);
        let maximum = self.lines.iter().flat_map(|(_, values)| values).copied().fold(1.0, f64::max);
        let mut svg = String::new();

        for division in 0..=divisions {
            let share = division as f64 / divisions as f64;
            let x = share * PLOT_WIDTH;
            svg += &format!(
                "<path d='M{x:.0} 0V{PLOT_HEIGHT}' stroke='#ddd'/>\
                 <text x='{x:.0}' y='{PLOT_HEIGHT}' dy='20' text-anchor='middle'>{:.0} s</text>\n",
                share * duration
            );
        }

        for share in [0.0, 0.5, 1.0] {
            let y = (1.0 - share) * PLOT_HEIGHT;
            svg += &format!(
                "<path d='M0 {y:.0}H{PLOT_WIDTH}' stroke='#ddd'/>\
                 <text x='-6' y='{y:.0}' dy='5' text-anchor='end'>{}</text>\n",
                format_number(share * maximum)
            );
        }

        let point = |(time, value): (&f64, &f64)| {
            format!("{:.1},{:.1}", time / duration * PLOT_WIDTH, (1.0 - value / maximum) * PLOT_HEIGHT)
        };
        let mut legend = self.title.to_owned();
        for ((name, values), color) in self.lines.iter().zip(LINE_COLORS) {
            let points = Vec::from_iter(seconds.iter().zip(values).map(point)).join(" ");
            svg += &format!("<polyline points='{points}' fill='none' stroke='{color}' stroke-width='2'/>\n");
            legend += &format!("<tspan dx='16' fill='{color}'>{name}</tspan>");
        }

        format!("{svg}<text y='-12'>{legend}</text>\n")
    }
}
