use serde_json::json;

use super::*;

const GIB: u64 = 1 << 30;
const NEEDS: Needs = Needs { ring: 64 * MIB, entry: 16 * MIB, has_archive: false, workers: 1 };

fn host() -> Limits {
    Limits { ram: Some(16 * GIB), program: 40 * MIB, ..Limits::default() }
}

fn auto(limits: Limits) -> Plan {
    Plan::new(Quota::Auto, &limits, &NEEDS)
}

#[test]
fn the_default_comes_from_the_limit_that_leaves_the_least_room() {
    for (limits, quota_mib, source) in [
        (host(), 9961, "RAM of 16.0 GiB"),
        (Limits { cgroup: Some(64 * GIB), ..host() }, 9961, "RAM of 16.0 GiB"),
        (Limits { cgroup: Some(8 * GIB), ..host() }, 5641, "cgroup limit of 8.0 GiB"),
        (Limits { cgroup: Some(512 * MIB), ..host() }, 207, "cgroup limit of 512.0 MiB"),
        (Limits { data: Some(200 * MIB), ..host() }, 57, "RLIMIT_DATA of 200.0 MiB"),
        (Limits { address_space: Some(GIB), ..host() }, 489, "RLIMIT_AS of 1.0 GiB"),
        // The ring buffers count toward the cgroup only.
        (
            Limits { cgroup: Some(512 * MIB), data: Some(500 * MIB), ..host() },
            207,
            "cgroup limit of 512.0 MiB",
        ),
    ] {
        let plan = auto(limits);
        assert_eq!((plan.quota / MIB, plan.source), (quota_mib, Some(format!("from the {source}"))));
        assert_eq!(plan.warning, None);
    }
}

#[test]
fn larger_fixed_needs_lower_the_default() {
    let quota = |limits, needs| Plan::new(Quota::Auto, &limits, &needs).quota;
    let (cgroup, data) = (Limits { cgroup: Some(GIB), ..host() }, Limits { data: Some(GIB), ..host() });
    for (limits, needs) in [
        (cgroup, Needs { ring: 128 * MIB, ..NEEDS }),
        (cgroup, Needs { entry: 32 * MIB, ..NEEDS }),
        (cgroup, Needs { has_archive: true, ..NEEDS }),
        (data, Needs { workers: 31, ..NEEDS }),
    ] {
        assert!(quota(limits, needs) < quota(limits, NEEDS), "{needs:?}");
    }
}

#[test]
fn the_bounds_are_ordered_and_grow_with_the_limit() {
    let mut previous = 0;
    for limit in (32..4096).map(|mib| mib * MIB).chain((32..62).map(|bits| 1 << bits)) {
        let plan = auto(Limits { cgroup: Some(limit), ..Limits::default() });
        let ordered = [previous, plan.quota, plan.quota + plan.reserve, plan.replica_max, plan.recovery_max];
        assert!(ordered.is_sorted() && plan.recovery_max + plan.buffers / 2 < limit, "{limit}: {plan:?}");
        previous = plan.quota;
    }
}

#[test]
fn a_tight_limit_leaves_a_small_quota_and_a_warning() {
    let plan = auto(Limits { cgroup: Some(128 * MIB), ..host() });
    assert_eq!(plan.quota / MIB, 7);
    assert!(plan.warning.unwrap().contains("lower ring_bytes"));
}

#[test]
fn the_setting_replaces_the_quota_but_not_what_recovery_may_load() {
    let set = |quota| Plan::new(Quota::Bytes(quota), &host(), &NEEDS);
    let low = set(8 * MIB);
    assert_eq!((low.quota, low.replica_max, low.warning), (8 * MIB, 9 * MIB, None));
    assert_eq!(low.recovery_max, auto(host()).recovery_max);
    assert!(set(u64::MAX).warning.unwrap().contains("memory_quota exceeds"));
    for plan in [Plan::new(Quota::Off, &host(), &NEEDS), auto(Limits::default())] {
        assert_eq!((plan.quota, plan.recovery_max, plan.source), (u64::MAX, u64::MAX, None));
    }
}

#[test]
fn the_setting_is_auto_off_or_a_size() {
    let parse = |value| serde_json::from_value::<Quota>(value).map_err(|error| error.to_string());
    for (value, quota) in [
        (json!("AUTO"), Quota::Auto),
        (json!(false), Quota::Off),
        (json!("2GiB"), Quota::Bytes(2 * GIB)),
        (json!(65536), Quota::Bytes(65536)),
    ] {
        assert_eq!((parse(value), parse(json!(quota))), (Ok(quota), Ok(quota)));
    }
    assert!(parse(json!(512)).unwrap_err().contains("at least 64KiB"));
    assert!(parse(json!("80%")).unwrap_err().contains("a size"));
}

#[test]
fn data_that_fitted_without_a_quota_still_opens_and_replicates() {
    let small = auto(Limits { cgroup: Some(256 * MIB), ..host() });
    assert_eq!((small.quota / MIB, small.startup_max / MIB), (39, 192));
    let both = auto(Limits { cgroup: Some(256 * MIB), data: Some(200 * MIB), ..host() });
    assert_eq!(both.startup_max / MIB, 128);
    assert_eq!(auto(Limits { cgroup: Some(512 * MIB), ..host() }).replica_max / MIB, 293);
}
