//! Switchover, promotion and the data that they can lose.

pub(crate) mod centres;
pub(crate) mod fence;
pub(crate) mod hung_nodes;
pub(crate) mod killed;
pub(crate) mod loss;
pub(crate) mod promotion;
pub(crate) mod protection;
pub(crate) mod true_status;
pub(crate) mod witness;
pub(crate) mod witness_process;
