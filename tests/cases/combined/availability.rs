//! The cluster loses nothing and stays available while enough of it is alive.
