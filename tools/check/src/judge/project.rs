//! Extracts a few transactions from a history, as if the others had never existed.
//!
//! **Problem.** Three transactions contradict one another, but the lists that they read contain the
//! appends of a hundred others. If these elements stay, they are values that nobody wrote. If their
//! transactions stay as well, the result has a hundred transactions instead of three.
//!
//! **Idea.** Remove a transaction together with all its effects: the elements that it appended to
//! lists that others read, and the reads of its register values.
//!
//! **Invariant:** an order that explains the whole history also explains the extracted part,
//! without the removed transactions. So if the part violates a level, the whole history does.

use crate::history::{History, Op, OpId, Value};
use rustc_hash::FxHashSet;

/// The history of only these transactions. `ids` must be in ascending order. Operation `n` of the
/// result is `ids[n]` of the whole history.
pub(super) fn project(history: &History, ids: &[OpId]) -> History {
    let mut part = history.restrict(ids);
    let written = |op: &Op| -> Vec<(Value, Value)> {
        let writes = mops(&op.input).chain(mops(&op.output)).filter(|(f, ..)| !is_read(f));
        writes.map(|(_, key, value)| (key.clone(), value.clone())).collect()
    };
    let kept: FxHashSet<(Value, Value)> = part.ops.iter().flat_map(written).collect();
    let keys: FxHashSet<&Value> = part
        .ops
        .iter()
        .flat_map(|op| mops(&op.output).filter(|(f, ..)| is_read(f)).map(|(_, key, _)| key))
        .collect();
    let touches =
        |op: &&Op| mops(&op.input).chain(mops(&op.output)).any(|(_, key, _)| keys.contains(key));
    let gone: FxHashSet<(Value, Value)> = history
        .ops
        .iter()
        .filter(touches)
        .flat_map(written)
        .filter(|write| !kept.contains(write))
        .collect();
    for op in &mut part.ops {
        op.output = without(&op.output, &gone);
    }
    part
}

/// The result of a transaction without the values of removed writes.
fn without(result: &Value, gone: &FxHashSet<(Value, Value)>) -> Value {
    let Some(list) = result.as_list() else { return result.clone() };
    Value::list(list.iter().filter_map(|mop| match mop.as_list() {
        Some([f, key, seen]) if is_read(f) => {
            let is_gone = |value: &Value| gone.contains(&(key.clone(), value.clone()));
            let left = match seen.as_list() {
                Some(elements) => {
                    Value::list(elements.iter().filter(|value| !is_gone(value)).cloned())
                }
                None if is_gone(seen) => return None,
                None => seen.clone(),
            };
            Some(Value::list([f.clone(), key.clone(), left]))
        }
        _ => Some(mop.clone()),
    }))
}

fn is_read(f: &Value) -> bool {
    matches!(f.as_word(), Some("r" | "read"))
}

fn mops(txn: &Value) -> impl Iterator<Item = (&Value, &Value, &Value)> {
    txn.as_list().unwrap_or_default().iter().filter_map(|mop| match mop.as_list()? {
        [f, key, value] => Some((f, key, value)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::project;
    use crate::format;
    use crate::history::OpId;

    #[test]
    fn removed_transactions_leave_no_effects() {
        let text = "{:type :invoke, :process 0, :f :txn, :value [[:append :x 1]]}
            {:type :ok, :process 0, :f :txn, :value [[:append :x 1]]}
            {:type :invoke, :process 1, :f :txn, :value [[:append :x 2] [:w :y 3]]}
            {:type :ok, :process 1, :f :txn, :value [[:append :x 2] [:w :y 3]]}
            {:type :invoke, :process 2, :f :txn, :value [[:r :x nil] [:r :y nil]]}
            {:type :ok, :process 2, :f :txn, :value [[:r :x [1 2 9]] [:r :y 3]]}";
        let history = format::read("test", text.as_bytes()).unwrap().history;
        let outputs = |ids: &[u32]| {
            let ids: Vec<OpId> = ids.iter().copied().map(OpId).collect();
            project(&history, &ids).ops.iter().map(|op| op.output.to_string()).collect::<Vec<_>>()
        };
        // Values that nobody wrote stay.
        assert_eq!(outputs(&[0, 2]), ["[[:append :x 1]]", "[[:r :x [1 9]]]"]);
        assert_eq!(outputs(&[1, 2])[1], "[[:r :x [2 9]] [:r :y 3]]");
    }
}
