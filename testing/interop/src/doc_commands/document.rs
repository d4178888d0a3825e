//! Finds `sh` blocks in Markdown, and the comments that say how to run them.

/// Where the reader of the README has the program.
pub(super) const BUILD_DIR: &str = "target/debug/";
const COMMENT: &str = "<!-- sh: ";
/// Commands that start a server, and what they print when it is ready.
const READY_WORDS: [(&str, &str); 7] = [
    ("python3 examples/shop/shop.py", "The shop is ready"),
    ("quorate up", "Ctrl-C stops the cluster"),
    ("quorate serve", "ready"),
    ("quorate service gateway", "serves clients"),
    ("quorate chaos", "API listens"),
    ("vault server", "server started"),
    ("kube-apiserver", "Serving securely"),
];

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Block {
    /// Line number, starting with 1.
    pub(super) line: usize,
    pub(super) commands: String,
    pub(super) run: Run,
}

/// How to run a block.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Run {
    Not(String),
    /// The commands are the name of another document, whose blocks run here.
    Document,
    /// At the start of each later block.
    InEachTerminal,
    UntilStopped,
    ToItsEnd {
        exit_code: i32,
    },
}

impl Block {
    fn new(line: usize, commands: String, run: Option<Run>) -> Self {
        let mut block = Block { line, commands, run: Run::UntilStopped };
        let usual = if block.ready_word().is_some() {
            Run::UntilStopped
        } else {
            Run::ToItsEnd { exit_code: 0 }
        };
        block.run = run.unwrap_or(usual);
        block
    }

    pub(super) fn uses(&self, tool: &str) -> bool {
        self.commands
            .split(|c: char| c.is_whitespace() || "(|".contains(c))
            .any(|word| word == tool)
    }

    /// The commands, without the directory of the first program.
    fn without_directory(&self) -> &str {
        self.commands.trim_start_matches(BUILD_DIR)
    }

    /// Whether it starts a cluster on the usual ports.
    pub(super) fn starts_cluster(&self) -> bool {
        self.without_directory().starts_with("quorate up")
    }

    /// What the block prints once its server is ready; `None` if it does not start one.
    pub(super) fn ready_word(&self) -> Option<&'static str> {
        // `quorate chaos effects` is no server, although `quorate chaos` is one.
        let is_server = |(command, _): &&(&str, &str)| {
            let rest = self
                .without_directory()
                .strip_prefix(command)
                .map(|rest| rest.lines().next().unwrap_or_default());
            let next = rest.map(|rest| rest.split_whitespace().next().unwrap_or_default());
            next.is_some_and(|word| {
                word.is_empty() || !word.bytes().all(|byte| byte.is_ascii_lowercase())
            })
        };
        let server = READY_WORDS.iter().find(is_server);
        let is_database = self.commands.contains("processes/postgres.sh");
        server.map(|(_, word)| *word).or(is_database.then_some("ready"))
    }
}

/// All blocks of `text`, in order.
///
/// # Errors
/// The line number, and what is wrong with the comment.
pub(super) fn blocks(text: &str) -> Result<Vec<Block>, String> {
    let mut found = Vec::new();
    let mut run = None;
    let mut lines = text.lines().zip(1..);
    while let Some((text, line)) = lines.next() {
        if let Some(comment) = text.strip_prefix(COMMENT) {
            let comment = comment.trim_end_matches("-->").trim();
            match (comment.strip_prefix("first: "), said(comment)) {
                (Some(first), _) => {
                    let run = first.starts_with("docs/").then_some(Run::Document);
                    found.push(Block::new(line, first.to_owned(), run));
                }
                (None, Some(said)) => run = Some(said),
                (None, None) => {
                    return Err(format!(
                        "{line}: `{comment}` is not a valid instruction for a block"
                    ));
                }
            }
        } else if let Some(language) = text.strip_prefix("```") {
            let inside: Vec<&str> = lines
                .by_ref()
                .map(|(text, _)| text)
                .take_while(|text| !text.starts_with("```"))
                .collect();
            if language == "sh" {
                found.push(Block::new(line, inside.join("\n"), run.take()));
            }
        }
    }
    match run {
        None => Ok(found),
        Some(_) => Err("there is no block after the last comment".to_owned()),
    }
}

fn said(comment: &str) -> Option<Run> {
    if let Some(reason) = comment.strip_prefix("not run: ") {
        return Some(Run::Not(reason.to_owned()));
    }
    if let Some(code) = comment.strip_prefix("exits with ") {
        return Some(Run::ToItsEnd { exit_code: code.parse().ok()? });
    }
    match comment {
        "on machines" => Some(Run::Not("`cargo xtask trial healing manual` runs it".to_owned())),
        "until stopped" => Some(Run::UntilStopped),
        "in each terminal" => Some(Run::InEachTerminal),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Run, blocks};

    #[test]
    fn blocks_run_as_their_comments_say() {
        let text = "<!-- sh: first: quorate up -->\n```sh\na\nb\n```\n```toml\nc\n```\n\
            <!-- sh: exits with 1 -->\n```sh\nd\n```\n<!-- sh: not run: no e -->\n```sh\ne\n```\n\
            ```sh\nquorate serve\n```\n<!-- sh: until stopped -->\n```sh\nx | f\n```\n\
            ```sh\nquorate chaos effects\n```\n<!-- sh: first: docs/g.md -->\n\
            <!-- sh: in each terminal -->\n```sh\nh\n```\n";
        let found = blocks(text).expect("all is well");
        let found: Vec<_> = found
            .iter()
            .map(|block| (block.line, block.commands.as_str(), block.run.clone()))
            .collect();
        let expect = [
            (1, "quorate up", Run::UntilStopped),
            (2, "a\nb", Run::ToItsEnd { exit_code: 0 }),
            (10, "d", Run::ToItsEnd { exit_code: 1 }),
            (14, "e", Run::Not("no e".to_owned())),
            (17, "quorate serve", Run::UntilStopped),
            (21, "x | f", Run::UntilStopped),
            (24, "quorate chaos effects", Run::ToItsEnd { exit_code: 0 }),
            (27, "docs/g.md", Run::Document),
            (29, "h", Run::InEachTerminal),
        ];
        assert_eq!(found, expect);
    }

    #[test]
    fn a_wrong_comment_is_refused() {
        assert!(blocks("<!-- sh: perhaps -->\n```sh\na\n```\n").is_err());
        assert!(blocks("<!-- sh: exits with 1 -->\n").is_err());
    }
}
