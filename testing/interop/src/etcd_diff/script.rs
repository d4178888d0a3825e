//! Parses scripts into steps.

use std::iter::Peekable;
use std::str::{Chars, Lines};

/// One request, and its expected differences.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// The section heading.
    pub section: String,
    /// Why the response differs.
    pub known: Option<String>,
    /// The response differs only sometimes.
    pub is_chance: bool,
    /// The name for the first long number in the response.
    pub name: Option<String>,
    pub call: Invocation,
    /// The request does not end by itself: these run meanwhile, and it is stopped once it is
    /// silent.
    pub meanwhile: Option<Vec<Invocation>>,
}

/// One run of the client.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Invocation {
    /// The line in the script.
    pub text: String,
    /// The arguments after the name of the program.
    pub arguments: Vec<String>,
    pub input: String,
}

/// Parses a script. The scripts are part of this repository, so an invalid one is a bug.
///
/// # Panics
/// If an indented line does not belong to a request, a quote is open, or a count is not a number.
pub fn parse(text: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut section = String::new();
    let mut known = None::<(String, bool)>;
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        } else if let Some(title) = line.strip_prefix("== ") {
            title.clone_into(&mut section);
        } else if let Some(reason) = line.strip_prefix("! ") {
            known = Some((reason.to_owned(), false));
        } else if let Some(reason) = line.strip_prefix("? ") {
            known = Some((reason.to_owned(), true));
        } else {
            let step = step(line, &mut lines);
            let (known, is_chance) =
                known.take().map_or((None, false), |(why, chance)| (Some(why), chance));
            steps.push(Step { section: section.clone(), known, is_chance, ..step });
        }
    }
    steps
}

fn step(line: &str, following: &mut Peekable<Lines<'_>>) -> Step {
    assert!(!line.starts_with(' '), "no call runs while this one does: {line}");
    if let Some(line) = line.strip_prefix("& ") {
        let mut meanwhile = Vec::new();
        while let Some(line) = following.next_if(|line| line.starts_with("  ")) {
            meanwhile.push(call(line.trim_start()));
        }
        return Step { call: call(line), meanwhile: Some(meanwhile), ..Step::default() };
    }
    match line.split_once(" := ") {
        Some((name, line)) => {
            Step { name: Some(name.to_owned()), call: call(line), ..Step::default() }
        }
        None => Step { call: call(line), ..Step::default() },
    }
}

fn call(line: &str) -> Invocation {
    let (arguments, input) = if let Some((arguments, count)) = line.split_once(" <<* ") {
        (arguments, "x".repeat(count.parse().expect("the script says how many letters")))
    } else {
        let (arguments, input) = line.split_once(" << ").unwrap_or((line, ""));
        (arguments, input.replace("\\n", "\n"))
    };
    Invocation { text: line.to_owned(), arguments: words(arguments), input }
}

/// Splits at spaces outside of single quotes.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = text.chars().peekable();
    while rest.peek().is_some() {
        if rest.next_if_eq(&' ').is_none() {
            words.push(word(&mut rest));
        }
    }
    words
}

fn word(rest: &mut Peekable<Chars<'_>>) -> String {
    let mut word = String::new();
    let mut is_quoted = false;
    while let Some(char) = rest.next_if(|char| is_quoted || *char != ' ') {
        if char == '\'' {
            is_quoted = !is_quoted;
        } else {
            word.push(char);
        }
    }
    assert!(!is_quoted, "the quote before {word:?} is open");
    word
}

#[cfg(test)]
mod tests {
    use super::super::SCRIPTS;
    use super::{Invocation, parse, words};

    #[test]
    fn quotes_keep_words_together() {
        let check = |text: &str, expect: &[&str]| assert_eq!(words(text), expect);
        check("put a 1", &["put", "a", "1"]);
        check("put  'two words' ''", &["put", "two words", ""]);
        check("--key='a b'", &["--key=a b"]);
        check("", &[]);
    }

    #[test]
    fn lines_say_what_they_are() {
        let steps = parse(
            "# why\n== Put\n! slow\nL := lease grant 5\n& watch a\n  put a 1\ntxn << \\n\\n\n",
        );
        assert_eq!(steps.len(), 3);
        assert_eq!(steps[0].section, "Put");
        assert_eq!(steps[0].known.as_deref(), Some("slow"));
        assert_eq!(steps[0].name.as_deref(), Some("L"));
        assert_eq!(steps[1].known, None);
        let put = Invocation {
            text: "put a 1".to_owned(),
            arguments: words("put a 1"),
            input: String::new(),
        };
        assert_eq!(steps[1].meanwhile, Some(vec![put]));
        assert_eq!(steps[2].call.input, "\n\n");
        assert_eq!(steps[2].meanwhile, None);
    }

    #[test]
    fn the_scripts_are_well_formed() {
        for script in SCRIPTS {
            let steps =
                super::super::steps(&xtask::repository(), script).expect("a script of ours");
            assert!(steps.len() > 20, "{script}");
            let known = steps.iter().filter(|step| step.known.is_some() && !step.is_chance);
            assert!(known.count() < steps.len() / 4, "differences are exceptions");
        }
    }
}
