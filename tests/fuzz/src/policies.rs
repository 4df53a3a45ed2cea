//! Stored retention policies, and the choice of a shard's policy.

use headwater_node::reserved::policies::Policies;

/// The input is tried as JSON, and as prefixes between spaces, which stay valid under most mutations.
pub(crate) fn run(input: &[u8]) {
    assert!(check(input) || input != include_bytes!("../corpus/policies/stored"), "the seed is rejected");
    let text = String::from_utf8_lossy(input);
    let prefixes = std::collections::BTreeSet::from_iter(text.split(' ').take(64));
    let policies = Vec::from_iter(prefixes.iter().map(|prefix| serde_json::json!({ "prefix": prefix })));
    let is_valid = check(serde_json::json!({ "undated_ms": 0, "policies": policies }).to_string().as_bytes());
    assert!(is_valid || input != include_bytes!("../corpus/policies/prefixes"), "the seed is rejected");
}

/// Returns whether the policies are accepted.
fn check(json: &[u8]) -> bool {
    let Ok(policies) = Policies::decode(json) else { return false };
    assert_eq!(Policies::decode(&policies.encode()).as_ref(), Ok(&policies));
    for policy in policies.all() {
        assert!(![policy.max_entries, policy.max_bytes, policy.max_age_ms].contains(&Some(0)));
        assert_eq!(policies.of(&policy.prefix), Some(policy));
        let mut parent = policy.prefix.clone();
        parent.pop();
        for shard in ["", "\0", "b", "ë", "@pg/t"].map(|suffix| format!("{parent}{suffix}")) {
            let matching = policies.all().iter().filter(|policy| shard.starts_with(&policy.prefix));
            let longest = matching.max_by_key(|policy| policy.prefix.len());
            assert_eq!(policies.of(&shard), longest.filter(|_| !shard.starts_with("@pg/")), "{shard:?}");
        }
    }
    true
}
