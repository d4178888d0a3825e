//! Users, roles and permissions. `rights` checks requests against them.

mod model;

pub use model::{
    Access, Auth, AuthCommand, By, PASSWORDS_MAX, Permission, ROOT, Role, Scope, User,
};
