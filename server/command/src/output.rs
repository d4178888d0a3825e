//! Output of results: text or JSON.

use std::borrow::Cow;
use std::io::{self, Write};

use indicatif::{ProgressBar, ProgressStyle};
pub use quorate_types::units::grouped;

/// Bytes as readable text. Bytes that are not text are escaped.
pub fn text(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => Cow::Owned(bytes.escape_ascii().to_string()),
    }
}

/// `1 node`, `3 nodes`.
pub fn counted(count: usize, one: &str, several: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { several })
}

/// Prints aligned columns. Those without any text are left out.
pub fn print_columns<const N: usize>(rows: &[[String; N]]) {
    let width =
        |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: [usize; N] = std::array::from_fn(width);
    for row in rows {
        let cells = row.iter().zip(widths).filter(|(_, width)| *width > 0);
        let cells: Vec<String> = cells.map(|(cell, width)| format!("{cell:<width$}")).collect();
        println!("{}", cells.join("  ").trim_end());
    }
}

/// A progress line on standard error, with a template of `indicatif`. It is shown only on a
/// terminal, and cleared when it is dropped.
pub fn progress_line(template: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("templates are constants");
    ProgressBar::no_length().with_style(style.progress_chars("#."))
}

/// Ends the process when its output cannot be written, where `println!` would panic. It is no error
/// if the reader has stopped early, like `head`.
pub fn end_with_reader() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.payload().downcast_ref::<String>().map_or("", String::as_str);
        if let Some(reason) = text.strip_prefix("failed printing to stdout: ") {
            if reason.starts_with("Broken pipe") {
                std::process::exit(0);
            }
            eprintln!("quorate: cannot print: {reason}");
            std::process::exit(1);
        }
        report(panic);
    }));
}

pub fn print_json(value: &impl std::fmt::Display) -> io::Result<()> {
    writeln!(io::stdout().lock(), "{value}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn bytes_that_are_not_text_are_escaped() {
        assert_eq!(super::text(b"gr\xc3\xbc\xc3\x9fe"), "grüße");
        assert_eq!(super::text(b"a\xff"), "a\\xff");
    }
}
