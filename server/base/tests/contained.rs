//! A process has one panic hook, so this test has a process of its own.

use std::panic::{catch_unwind, set_hook, take_hook};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

#[test]
fn only_a_panic_that_is_not_contained_reaches_the_hook() {
    static REPORTS: AtomicUsize = AtomicUsize::new(0);
    set_hook(Box::new(|_| _ = REPORTS.fetch_add(1, Relaxed)));
    quoin_base::contained::hide_from_hook();
    let contained = quoin_base::contained::run::<()>(|| panic!("a damaged page"));
    let after_contained = REPORTS.load(Relaxed);
    let other = catch_unwind(|| panic!("a bug"));
    drop(take_hook());
    assert_eq!(contained, Err("a damaged page".to_owned()));
    assert!(other.is_err());
    assert_eq!((after_contained, REPORTS.load(Relaxed)), (0, 1));
}
