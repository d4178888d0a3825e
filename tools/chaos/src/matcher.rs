//! Finds a text in a stream, even if it arrives in several chunks.

/// Looks for one text.
#[derive(Clone, Debug)]
pub(crate) struct Matcher {
    text: Vec<u8>,
    /// The end of the earlier chunks: it may be the beginning of the text.
    tail: Vec<u8>,
}

impl Matcher {
    pub(crate) fn new(text: &str) -> Matcher {
        Matcher { text: text.as_bytes().to_vec(), tail: Vec::new() }
    }

    /// Whether the text ends in this chunk.
    pub(crate) fn find(&mut self, chunk: &[u8]) -> bool {
        let len = self.text.len();
        // What was found before must not be found again.
        let start = chunk.len().min(len - 1);
        self.tail.extend(&chunk[..start]);
        let is_found = [&self.tail[..], chunk]
            .iter()
            .any(|chunk| chunk.windows(len).any(|at| at == self.text));
        self.tail.extend(&chunk[start..]);
        self.tail.drain(..self.tail.len().saturating_sub(len - 1));
        is_found
    }
}

#[cfg(test)]
mod tests {
    use super::Matcher;

    #[test]
    fn a_text_is_found_once_however_it_is_cut() {
        let text = b"SET a 1; SELECT 1; SET b 2";
        for size in 1..=text.len() {
            let mut matcher = Matcher::new("SELECT");
            let found = text.chunks(size).filter(|chunk| matcher.find(chunk)).count();
            assert_eq!(found, 1, "in chunks of {size}");
        }
        let mut matcher = Matcher::new("x");
        assert_eq!([&b"x"[..], b"a", b"xx"].map(|chunk| matcher.find(chunk)), [true, false, true]);
    }
}
