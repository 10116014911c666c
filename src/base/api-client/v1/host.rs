//! The routes that only imports, upgrades and `doctor` use.

use crate::routes;

routes! {
    clock_faults() = GET "alerts/clocks" -> Vec<String>;
}
