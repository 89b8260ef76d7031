use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

fn job(number: usize) -> JobId {
    format!("host1-job{number}").parse().unwrap()
}

fn pool() -> Pool {
    Pool::new(["100.100.28.0/24".parse().unwrap()])
}

fn ip(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(100, 100, 28, last)
}

#[test]
fn addresses_are_consecutive_from_the_second_and_253_fit() {
    let mut pool = pool();
    for number in 0..253 {
        let expected = ip(u8::try_from(number + 2).unwrap());
        assert_eq!(pool.allocate(&job(number), None), Ok(expected));
    }
    assert_eq!(pool.capacity(), 253);
    let full = pool.allocate(&job(999), None).unwrap_err();
    assert_eq!(full.to_string(), "no available ip addresses on network");
}

#[test]
fn a_released_address_is_not_reused_until_the_range_wraps() {
    let mut pool = pool();
    pool.allocate(&job(0), None).unwrap();
    pool.release(&job(0));
    for number in 1..253 {
        assert_ne!(pool.allocate(&job(number), None), Ok(ip(2)), "job {number}");
    }
    assert_eq!(pool.allocate(&job(253), None), Ok(ip(2)));
}

#[test]
fn a_job_keeps_its_address() {
    let mut pool = pool();
    let first = pool.allocate(&job(0), None).unwrap();
    assert_eq!(pool.allocate(&job(0), None), Ok(first));
    assert_eq!(pool.allocate(&job(0), Some(first)), Ok(first));
    assert_eq!(pool.used(), 1);
}

#[test]
fn a_requested_address_must_be_free_and_in_range() {
    let mut pool = pool();
    assert_eq!(pool.allocate(&job(0), Some(ip(9))), Ok(ip(9)));
    let refused = |pool: &mut Pool, requested| pool.allocate(&job(1), Some(requested)).unwrap_err().to_string();
    assert_eq!(refused(&mut pool, ip(9)), "ip already allocated");
    for requested in [ip(0), ip(1), ip(255), Ipv4Addr::new(10, 0, 0, 1)] {
        assert_eq!(refused(&mut pool, requested), "requested ip is out of range", "{requested}");
    }
}

#[test]
fn addresses_of_running_containers_are_not_handed_out() {
    let mut pool = pool();
    pool.reserve(&job(0), ip(2)).unwrap();
    pool.reserve(&job(0), ip(2)).unwrap();
    assert_eq!(pool.reserve(&job(1), ip(2)), Err(AllocateError::Taken(ip(2))));
    assert_eq!(pool.allocate(&job(2), None), Ok(ip(3)));
}

#[test]
fn the_smallest_subnet_holds_one_container() {
    let mut pool = Pool::new(["10.0.0.4/30".parse().unwrap()]);
    assert_eq!(pool.allocate(&job(0), None), Ok(Ipv4Addr::new(10, 0, 0, 6)));
    assert_eq!(pool.allocate(&job(1), None), Err(AllocateError::Exhausted));
    pool.release(&job(0));
    assert_eq!(pool.allocate(&job(1), None), Ok(Ipv4Addr::new(10, 0, 0, 6)));
}

#[test]
fn an_additional_subnet_is_requested_before_the_pool_is_full() {
    let subnets = ["100.100.28.0/24", "100.100.90.0/24", "100.100.3.0/24", "100.100.4.0/24", "100.100.5.0/24"];
    let subnets = subnets.map(|subnet| subnet.parse::<Ipv4Net>().unwrap());
    let mut pool = Pool::new([subnets[0]]);
    let mut leased = 1;
    for number in 0..MAX_CONTAINERS {
        if pool.is_nearly_full() {
            leased += 1;
            pool.set_subnets(subnets[..leased].iter().copied());
        }
        let ip = pool.allocate(&job(number), None).unwrap();
        assert!(subnets[..leased].iter().any(|subnet| subnet.contains(ip)), "{ip}");
    }
    assert_eq!((leased, pool.capacity(), pool.is_nearly_full()), (5, MAX_CONTAINERS, false));
    let full = pool.allocate(&job(9999), None).unwrap_err();
    assert_eq!(full.to_string(), "this host has 1023 containers, as many as its bridge has ports");
}

#[derive(Clone, Debug)]
enum Step {
    Allocate(usize, Option<u8>),
    Reserve(usize, u8),
    Release(usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..40_usize, proptest::option::of(any::<u8>())).prop_map(|(job, requested)| Step::Allocate(job, requested)),
        1 => (0..40_usize, any::<u8>()).prop_map(|(job, last)| Step::Reserve(job, last)),
        2 => (0..40_usize).prop_map(Step::Release),
    ]
}

proptest! {
    #[test]
    fn no_two_jobs_ever_share_an_address(steps in proptest::collection::vec(step(), 1..200)) {
        let mut pool = pool();
        for step in steps {
            match step {
                Step::Allocate(number, requested) => _ = pool.allocate(&job(number), requested.map(ip)),
                Step::Reserve(number, last) => _ = pool.reserve(&job(number), ip(last)),
                Step::Release(number) => pool.release(&job(number)),
            }
            let owners: BTreeMap<Ipv4Addr, &JobId> = pool.jobs().map(|(job, ip)| (ip, job)).collect();
            prop_assert_eq!(owners.len(), pool.used());
            prop_assert!(owners.keys().eq(&pool.allocated));
        }
    }
}
