//! Commands check before they change anything, and exit 0 only when everything was done.
