/// The result of searching one object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    /// An order of all operations that certainly happened.
    Order(Vec<u32>),
    /// There is no order.
    NoOrder(NoOrder),
}

/// The proof that there is no order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NoOrder {
    /// An order of all operations that returned before `front`, and possibly others.
    pub order: Vec<u32>,
    /// The return that no order can pass.
    pub front: u32,
}
