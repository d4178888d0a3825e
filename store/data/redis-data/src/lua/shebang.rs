//! The first line of a script, `#!lua flags=…`, which Redis 7 reads.

use quorate_resp::Reply;

/// What the first line declares.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Declared {
    /// Whether there is such a line.
    pub(crate) is_there: bool,
    /// `no-writes`.
    pub(crate) only_reads: bool,
    /// `allow-oom`.
    pub(crate) allows_growth: bool,
}

/// Flags that change nothing here.
const WITHOUT_EFFECT: [&str; 3] = ["allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// Reads the first line. Also returns the rest, which starts with the line break, so that lines
/// keep their numbers.
///
/// # Errors
/// The error reply.
pub(crate) fn parse(text: &[u8]) -> Result<(Declared, &[u8]), Reply> {
    let mut declared = Declared::default();
    if !text.starts_with(b"#!") {
        return Ok((declared, text));
    }
    let end = text.iter().position(|byte| *byte == b'\n');
    let end = end.ok_or_else(|| Reply::error("ERR Invalid script shebang"))?;
    let line = String::from_utf8_lossy(&text[..end]);
    let mut args = line.split_ascii_whitespace();
    let engine = args.next().unwrap_or_default();
    if engine != "#!lua" {
        return Err(Reply::error(format!("ERR Unexpected engine in script shebang: {engine}")));
    }
    declared.is_there = true;
    for arg in args {
        let Some(flags) = arg.strip_prefix("flags=") else {
            return Err(Reply::error(format!("ERR Unknown lua shebang option: {arg}")));
        };
        for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
            match flag {
                "no-writes" => declared.only_reads = true,
                "allow-oom" => declared.allows_growth = true,
                known if WITHOUT_EFFECT.contains(&known) => {}
                _ => {
                    return Err(Reply::error(format!(
                        "ERR Unexpected flag in script shebang: {flag}"
                    )));
                }
            }
        }
    }
    Ok((declared, &text[end..]))
}
