//! Sorts members: they are listed in the order of their IDs, which differs in every cluster.

const MEMBERS: &str = "members: [{\n";
const BETWEEN: &str = "}, {\n";
const END: &str = "}]\n";
/// The text after the ID in each line of a member list.
const STATES: [&str; 2] = [", started, ", ", unstarted, "];
const CLUSTER: &str = "ETCD_INITIAL_CLUSTER=\"";

/// Sorts the members in a message.
pub fn messages(text: &str) -> String {
    let Some((before, rest)) = text.split_once(MEMBERS) else { return text.to_owned() };
    let Some((members, after)) = rest.split_once(END) else { return text.to_owned() };
    let mut members: Vec<&str> = members.split(BETWEEN).collect();
    members.sort_unstable();
    [before, MEMBERS, &members.join(BETWEEN), END, after].concat()
}

/// Sorts the members in the output of a client.
pub fn lines(text: &str) -> String {
    let is_member = |line: &&str| STATES.iter().any(|state| line.contains(state));
    let mut members: Vec<&str> = text.lines().filter(is_member).collect();
    members.sort_unstable();
    let mut members = members.into_iter();
    let line = |line: &str| match line.strip_prefix(CLUSTER) {
        _ if is_member(&line) => members.next().unwrap_or(line).to_owned() + "\n",
        Some(rest) => {
            let mut named: Vec<&str> = rest.trim_end_matches('"').split(',').collect();
            named.sort_unstable();
            format!("{CLUSTER}{}\"\n", named.join(","))
        }
        None => format!("{line}\n"),
    };
    text.lines().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::{lines, messages};

    #[test]
    fn members_are_put_in_order() {
        let check = |text: &str, expect: &str| assert_eq!(messages(text), expect);
        check(
            "a\nmembers: [{\n  ID: B\n}, {\n  ID: A\n}]\nz\n",
            "a\nmembers: [{\n  ID: A\n}, {\n  ID: B\n}]\nz\n",
        );
        check("kvs: [{\n  b\n}, {\n  a\n}]\n", "kvs: [{\n  b\n}, {\n  a\n}]\n");
        let check = |text: &str, expect: &str| assert_eq!(lines(text), expect);
        check(
            "2, started, b\n1, unstarted, a\nexit 0\n",
            "1, unstarted, a\n2, started, b\nexit 0\n",
        );
        check("ETCD_INITIAL_CLUSTER=\"b=2,a=1\"\n", "ETCD_INITIAL_CLUSTER=\"a=1,b=2\"\n");
        check("b\na\n", "b\na\n");
    }
}
