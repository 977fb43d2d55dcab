//! Private modules that stand alone. Unit tests would compile the whole crate once more for them.
#![allow(dead_code, reason = "the workloads use the rest of these modules")]

#[path = "../src/custom/overtaking.rs"]
mod overtaking;
#[path = "../src/shape/skew.rs"]
mod skew;

use tribunal_workloads::generator::Seed;

use self::overtaking::{OUTSTANDING_MAX, Overtaking};
use self::skew::KeySkew;

fn skew(exponent: f64) -> KeySkew {
    exponent.try_into().unwrap()
}

#[test]
fn an_object_has_no_room_until_one_of_its_waiting_calls_returns() {
    let mut overtaking = Overtaking::new(vec![0], vec![1]);
    for thread in 0..OUTSTANDING_MAX {
        overtaking.note_invocation(thread, 7);
    }
    assert_eq!(overtaking.room_at(7), 0);
    assert_eq!(overtaking.room_at(8), OUTSTANDING_MAX);
    overtaking.note_completion(2, true);
    assert_eq!(overtaking.room_at(7), 1);
}

#[test]
fn with_a_skew_of_one_a_key_is_used_in_inverse_proportion_to_its_rank() {
    let (mut counts, mut rng) = ([0_u32; 3], Seed::new(1).draws());
    (0..11_000).for_each(|_| counts[skew(1.0).draw_index(3, &mut rng)] += 1);
    let mut pairs = counts.iter().zip([6_000, 3_000, 2_000]);
    assert!(
        pairs.all(|(count, expected)| count.abs_diff(expected) < 200),
        "{counts:?}"
    );
}

#[test]
fn threads_are_divided_by_weight_and_no_key_is_left_out() {
    assert_eq!(skew(1.0).divide_if_skewed(11, 3), Some(vec![6, 3, 2]));
    assert_eq!(skew(10.0).divide_if_skewed(9, 3), Some(vec![7, 1, 1]));
    assert_eq!(skew(0.0).divide_if_skewed(9, 3), None);
}
