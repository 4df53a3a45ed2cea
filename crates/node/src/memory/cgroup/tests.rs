use super::*;

const V2: &str = "30 24 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
const V1: &str = "37 36 0:33 / /cg/cpu rw - cgroup cgroup rw,cpu\n\
                  40 36 0:36 / /cg/memory rw - cgroup cgroup rw,memory\n\
                  46 36 0:42 / /cg/unified rw - cgroup2 cgroup2 rw\n";
const UNLIMITED: &str = "9223372036854771712\n";

fn limit_of(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
    let files = [&[("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)], files].concat();
    limit(&|path| files.iter().find(|file| Path::new(file.0) == path).map(|file| file.1.to_owned()))
}

#[test]
fn version_2_takes_the_lowest_limit_of_all_ancestors() {
    let of = |files| limit_of("0::/a/b:c\n", V2, files);
    assert_eq!(of(&[("/cg/a/b:c/memory.max", "max\n"), ("/cg/other/memory.max", "1\n")]), None);
    assert_eq!(of(&[("/cg/a/b:c/memory.max", "700\n"), ("/cg/a/memory.max", "800\n")]), Some(700));
    assert_eq!(of(&[("/cg/a/b:c/memory.max", "700\n"), ("/cg/a/memory.max", "600\n")]), Some(600));
    assert_eq!(of(&[("/cg/a/b:c/memory.max", "700\n"), ("/cg/memory.high", "500\n")]), Some(500));
}

#[test]
fn version_1_reads_only_the_memory_controller() {
    let of = |files| limit_of("4:memory:/a/b\n1:cpu:/c\n0::/\n", V1, files);
    let own = ("/cg/memory/a/b/memory.limit_in_bytes", UNLIMITED);
    let others = [own, ("/cg/memory/c/memory.limit_in_bytes", "1"), ("/cg/cpu/memory.limit_in_bytes", "1")];
    assert_eq!(of(&others), None);
    let parent = [own, ("/cg/memory/a/memory.limit_in_bytes", "900\n")];
    assert_eq!(of(&parent), Some(900));
    let hidden = [own, ("/cg/memory/a/b/memory.stat", "rss 1\nhierarchical_memory_limit 800\n")];
    assert_eq!(of(&hidden), Some(800));
}

#[test]
fn a_container_finds_its_cgroup_at_the_mount_point() {
    let mount = r"9 8 0:36 /docker/x\040y /cg ro - cgroup cgroup rw,memory";
    let files = [("/cg/memory.limit_in_bytes", "300"), ("/cg/inner/memory.limit_in_bytes", "200")];
    assert_eq!(limit_of("4:memory:/docker/x y", mount, &files), Some(300));
    assert_eq!(limit_of("4:memory:/docker/x y/inner", mount, &files), Some(200));
    assert_eq!(limit_of("4:memory:/elsewhere", mount, &files), Some(300));
    for group in ["0::/", "0::/../outside"] {
        assert_eq!(limit_of(group, V2, &[("/cg/memory.max", "400")]), Some(400));
    }
}

#[test]
fn unreadable_and_malformed_files_are_no_limit() {
    assert_eq!(limit(&|_| None), None);
    assert_eq!(limit(&|_| Some("::\n - \n - cgroup2".into())), None);
    assert_eq!(limit_of("0::/", V2, &[("/cg/memory.max", "-1")]), None);
}
