//! Compares how the orders ended with the books of the services.

use super::services::Books;
use quorate_saga::{Saga, Status};
use std::collections::BTreeMap;

/// The books of all services.
pub(super) struct AllBooks {
    pub(super) inventory: Books,
    pub(super) courier: Books,
    pub(super) payment: Books,
    pub(super) orders: Books,
    pub(super) mailer: Books,
}

/// Checks every order, and everything else that the services did.
///
/// # Errors
/// What is wrong.
pub(super) fn check(sagas: &BTreeMap<String, Saga>, books: &AllBooks) -> Result<(), String> {
    let AllBooks { inventory, courier, payment, orders, mailer } = books;
    for (order, saga) in sagas {
        let count = |effects: &BTreeMap<String, u32>| effects.get(order).copied().unwrap_or(0);
        let reserved = (count(&inventory.done), count(&inventory.undone));
        let booked = (count(&courier.done), count(&courier.undone));
        let after = [&payment.done, &orders.done, &mailer.done].map(count);
        if [reserved.0, reserved.1, booked.0, booked.1].iter().chain(&after).any(|count| *count > 1)
        {
            return Err(format!("{order}: a service did its work twice"));
        }
        let is_reserved = reserved == (1, 0);
        let is_booked = booked == (1, 0);
        if after[0] == 1 && !is_reserved {
            return Err(format!("{order} was charged without a reservation"));
        }
        let is_whole = match saga.status {
            Status::Completed => is_reserved && is_booked && after == [1; 3],
            Status::Compensated => !is_reserved && !is_booked && after == [0; 3],
            Status::Running | Status::Compensating => return Err(format!("{order} has not ended")),
        };
        if !is_whole {
            return Err(format!(
                "{order} is half done, although its record says {:?}",
                saga.status
            ));
        }
    }
    let mut known = [inventory, courier, payment, orders, mailer]
        .into_iter()
        .flat_map(|books| books.done.keys());
    match known.find(|order| !sagas.contains_key(*order)) {
        Some(order) => Err(format!("a service worked for {order}, which nobody ordered")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{AllBooks, check};
    use crate::demo::orders::services::Books;
    use quorate_saga::Saga;
    use serde_json::json;
    use std::collections::BTreeMap;

    fn books(done: u32, undone: u32) -> Books {
        let count = |count: u32| (count > 0).then(|| ("a".to_owned(), count)).into_iter().collect();
        Books { done: count(done), undone: count(undone), ..Books::default() }
    }

    #[test]
    fn half_done_orders_are_found() {
        let verdict = |status: &str, inventory: (u32, u32), charged: u32, confirmed: u32| {
            let record = json!({
                "id": "a", "definition": "order", "version": 1, "status": status, "created_at_ms": 0,
                "drivers": [], "steps": [], "input": null
            });
            let saga: Saga = serde_json::from_value(record).expect("a record");
            let books = AllBooks {
                inventory: books(inventory.0, inventory.1),
                courier: books(inventory.0, inventory.1),
                payment: books(charged, 0),
                orders: books(confirmed, 0),
                mailer: books(confirmed, 0),
            };
            check(&BTreeMap::from([("a".to_owned(), saga)]), &books).err().unwrap_or_default()
        };
        assert_eq!(verdict("completed", (1, 0), 1, 1), "");
        assert_eq!(verdict("compensated", (1, 1), 0, 0), "");
        assert_eq!(verdict("compensated", (0, 0), 0, 0), "");
        assert!(verdict("completed", (1, 0), 2, 1).contains("twice"));
        assert!(verdict("compensated", (1, 1), 1, 0).contains("without a reservation"));
        assert!(verdict("completed", (1, 0), 1, 0).contains("half done"));
        assert!(verdict("compensated", (1, 0), 0, 0).contains("half done"));
        assert!(verdict("running", (1, 0), 0, 0).contains("not ended"));
    }

    #[test]
    fn work_without_an_order_is_found() {
        let [inventory, courier, payment, orders, mailer] =
            [1, 0, 0, 0, 0].map(|done| books(done, 0));
        let books = AllBooks { inventory, courier, payment, orders, mailer };
        assert!(check(&BTreeMap::new(), &books).is_err());
    }
}
