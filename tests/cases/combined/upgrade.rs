//! Data, settings and scripts of earlier releases keep working.
