use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use xxhash_rust::xxh3::xxh3_64;

use super::*;

/// An index, and each name's last change.
#[derive(Default)]
struct Indexed {
    index: ChangeIndex,
    names: BTreeMap<String, u64>,
}

fn names_in<'a>(names: &'a BTreeMap<String, u64>, span: Span<'_>) -> Vec<&'a str> {
    let rest = names.range::<str, _>((Included(span.start), Unbounded)).map(|(name, _)| name.as_str());
    rest.take_while(|name| span.ends_after(name)).collect()
}

impl Indexed {
    fn change(&mut self, name: &str, lsn: u64) {
        if self.names.insert(name.into(), lsn).is_none() {
            self.index.add(name, |span| names_in(&self.names, span));
        }
        self.index.note(name, Lsn::new(lsn));
    }

    fn found(&self, prefix: &str, wanted: Wanted) -> Vec<&str> {
        self.index.find(prefix, "", wanted).flat_map(|span| names_in(&self.names, span)).collect()
    }

    fn blocks(&self) -> usize {
        self.index.groups.iter().map(|group| group.blocks.len()).sum()
    }
}

#[test]
fn c5_it_finds_every_change_and_few_other_names_while_it_grows_and_shrinks() {
    let mut test = Indexed::default();
    let prefixes = ["", "a", "a\0", "é", "a long common prefix/"];
    let name = |random: u64| format!("{}{}", prefixes[random as usize % 5], random / 5 % 5000);
    for lsn in 1..=260_000u64 {
        let random = xxh3_64(&lsn.to_le_bytes());
        let name = name(random);
        if lsn <= 50_000 || lsn % 500 == 0 {
            test.change(&name, lsn);
        } else if test.names.remove(&name).is_some() {
            test.index.remove(&name);
        }
        if lsn % 10_000 != 0 {
            continue;
        }
        for (prefix, age) in prefixes.into_iter().flat_map(|prefix| [(prefix, 10), (prefix, 3000)]) {
            let found = test.found(prefix, Wanted::changed_from(Lsn::new(lsn - age)));
            let changed =
                test.names.iter().filter(|(name, at)| name.starts_with(prefix) && **at >= lsn - age);
            for (name, _) in changed {
                assert!(found.binary_search(&name.as_str()).is_ok(), "{name:?} at {lsn}");
            }
            assert!(found.len() <= (age as usize + 1) * (NAMES_MAX + 1), "{} at {lsn}", found.len());
        }
        let mut all = test.index.find("", "", Wanted::changed_from(Lsn::ZERO));
        assert!(all.all(|span| names_in(&test.names, span).len() == span.names && span.names <= NAMES_MAX));
        assert!(test.blocks() <= test.names.len() / NAMES_MIN + 2, "{} blocks at {lsn}", test.blocks());
        assert!(lsn != 50_000 || test.index.groups.len() > 2);
    }
    assert!(test.names.len() < 200);
}

#[test]
fn c5_a_load_in_name_order_does_not_spread_a_recent_change() {
    let mut test = Indexed::default();
    (0..20_000).for_each(|n| test.change(&format!("{n:05}"), if n == 100 { 9 } else { 1 }));
    assert_eq!(test.found("", Wanted::changed_from(Lsn::new(2))).len(), NAMES_MAX);
}

#[test]
fn c5_a_schedule_survives_splits_and_joins_until_it_is_cleared() {
    let mut test = Indexed::default();
    let due = |due_before| Wanted { changed_from: Lsn::new(2), due_before };
    let others = || (1..20_000).rev().map(|n| format!("{n:05}"));
    test.change("10000.", 1);
    test.index.schedule("10000.", 7);
    others().for_each(|name| test.change(&name, 1));
    assert!(test.found("", due(8)).contains(&"10000.") && test.found("", due(7)).is_empty());
    for name in others() {
        test.names.remove(&name);
        test.index.remove(&name);
    }
    assert_eq!((test.found("", due(8)), test.blocks()), (vec!["10000."], 1));
    test.index.unschedule("10000.");
    assert!(test.found("", due(u64::MAX)).is_empty());
}
