//! The report that each restore and each import ends with.

pub(crate) use crate::preview::Changes;
use quorate_backup::ValueFile;
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, print_json};
use serde::Serialize;
use serde_json::{Value, json};

/// All numbers count keys.
#[derive(Default, Serialize)]
pub(crate) struct Report {
    pub loaded: u64,
    pub expired: u64,
    pub skipped: u64,
    /// The keys that were taken from the last dump, because the followed commands had led to other
    /// values.
    pub copied_again: u64,
    /// Whether data that the operator has asked for is known to be missing. `left_behind` says
    /// which.
    pub incomplete: bool,
    /// What the result was compared with, if anything. A difference ends a command with an error
    /// instead.
    pub compared_with: Option<String>,
    /// What the source has, and the destination does not get.
    pub left_behind: Vec<String>,
    /// What a serving keyspace has had.
    pub changes: Option<Changes>,
}

impl Report {
    /// The report after `file` was loaded, and compared with `source`.
    pub fn of(file: &ValueFile, source: &str) -> Report {
        Report {
            loaded: file.counts.total(),
            expired: file.expired,
            skipped: file.unwanted,
            compared_with: Some(source.to_owned()),
            ..Report::default()
        }
    }

    fn read(&self) -> u64 {
        self.loaded + self.expired + self.skipped
    }

    /// Indented lines, each after a line break.
    pub fn text(&self) -> String {
        let [read, loaded, expired, skipped] =
            [self.read(), self.loaded, self.expired, self.skipped].map(grouped);
        let comparison = self
            .compared_with
            .as_ref()
            .map_or("not compared".to_owned(), |source| format!("0 different from {source}"));
        let mut text = format!(
            "\n  keys:         {read} read, {loaded} loaded, {expired} expired, {skipped} skipped"
        );
        text += &format!("\n  comparison:   {comparison}");
        text.extend(
            (self.copied_again > 0).then(|| {
                format!(", after {} had to be copied from it", grouped(self.copied_again))
            }),
        );
        text.extend(self.changes.map(|changes| format!("\n  changes:      {}", changes.text())));
        text.extend(self.left_behind.iter().map(|what| format!("\n  left behind:  {what}")));
        text
    }

    /// An object with these fields, and those of `more`.
    pub fn json(&self, more: &Value) -> Value {
        let mut json = json!(self);
        json["read"] = json!(self.read());
        json["different"] = json!(self.compared_with.as_ref().map(|_| 0));
        for (name, value) in more.as_object().into_iter().flatten() {
            json[name] = value.clone();
        }
        json
    }

    /// Ends an import of `what`.
    ///
    /// # Errors
    /// Also if it has missed writes.
    pub fn print_import(&self, what: &str, is_json: bool) -> Result<(), Failure> {
        self.print(
            &format!("{}: imported {what}", if self.incomplete { "incomplete" } else { "done" }),
            is_json,
        )?;
        let advice = "the source was written after the end of the import, and the destination lacks these writes. \
            Stop the writers, empty the destination, and import again";
        if self.incomplete { Err(Failure::new(advice)) } else { Ok(()) }
    }

    pub fn print(&self, headline: &str, is_json: bool) -> Result<(), Failure> {
        if is_json {
            return Ok(print_json(&self.json(&Value::Null))?);
        }
        println!("{headline}{}", self.text());
        Ok(())
    }
}
