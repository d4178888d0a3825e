//! What operators and controllers do: changes of members and keyspaces, jobs, backups and
//! recoveries.

pub(crate) mod archiving;
pub(crate) mod catalog;
pub(crate) mod control;
pub(crate) mod followers;
pub(crate) mod lost_cluster;
pub(crate) mod membership;
pub(crate) mod operator;
pub(crate) mod recovery;
pub(crate) mod restores;
pub(crate) mod undos;
