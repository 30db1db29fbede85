//! Random sequences of operations and faults on real processes, compared with a model.
