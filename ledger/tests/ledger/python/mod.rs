//! Runs the independent verifiers with a Python that has the packages in `.ci/requirements.txt`.

mod evidence;
mod exports;
mod witnesses;

/// The interpreter that `$CANDOR_PYTHON` names.
fn python() -> String {
    std::env::var("CANDOR_PYTHON").expect("CANDOR_PYTHON must name a Python")
}
