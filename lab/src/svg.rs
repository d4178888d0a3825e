//! Charts as SVG.

use std::fmt::{Display, Write};

/// x and y, from the top left corner.
type Point = (f64, f64);

/// A chart that is being drawn. `style` has further attributes of an element.
pub(crate) struct Svg(String);

impl Svg {
    pub(crate) fn new(width: f64, height: f64) -> Svg {
        Svg(format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
             <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
        ))
    }

    fn put(&mut self, element: std::fmt::Arguments<'_>) {
        writeln!(self.0, "{element}").expect("a string takes everything");
    }

    pub(crate) fn text(&mut self, (x, y): Point, style: &str, text: impl Display) {
        self.put(format_args!("<text x=\"{x:.1}\" y=\"{y:.1}\" {style}>{text}</text>"));
    }

    pub(crate) fn rect(&mut self, (x, y): Point, width: f64, height: f64, color: &str) {
        self.put(format_args!(
            "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" fill=\"{color}\"/>"
        ));
    }

    pub(crate) fn dot(&mut self, (x, y): Point, color: &str) {
        self.put(format_args!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"2\" fill=\"{color}\"/>"));
    }

    /// What `draw` adds leads to `target` when it is clicked.
    pub(crate) fn link(&mut self, target: &str, draw: impl FnOnce(&mut Svg)) {
        self.put(format_args!("<a href=\"{target}\">"));
        draw(self);
        self.put(format_args!("</a>"));
    }

    /// A horizontal line with its label to the left.
    pub(crate) fn grid_line(&mut self, from: f64, to: f64, y: f64, label: impl Display) {
        self.put(format_args!("<path d=\"M{from} {y:.1}H{to:.1}\" stroke=\"#ddd\"/>"));
        self.text((from - 8.0, y + 4.0), "text-anchor=\"end\" fill=\"#555\"", label);
    }

    /// A dashed vertical line.
    pub(crate) fn moment(&mut self, x: f64, top: f64, bottom: f64) {
        self.put(format_args!(
            "<path d=\"M{x:.1} {top}V{bottom}\" stroke=\"#555\" stroke-dasharray=\"4\"/>"
        ));
    }

    pub(crate) fn curve(&mut self, points: impl Iterator<Item = Point>, color: &str) {
        let points: Vec<String> = points.map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
        let points = points.join(" ");
        self.put(format_args!(
            "<polyline points=\"{points}\" fill=\"none\" stroke=\"{color}\" stroke-width=\"2\"/>"
        ));
    }

    pub(crate) fn finish(self) -> String {
        self.0 + "</svg>\n"
    }
}
