//! Searches a directory that has no manifest for Delta tables and plain logs.

use std::path::{Path, PathBuf};

use headwater_protocol::text::Name;

use super::delta::{self, LOG_DIR};
use super::listing::{Listing, base_name};
use super::root::{Root, is_unfinished, resembles_export, resolve, shard_name};
use super::{Log, Logs, exported};
use crate::failure::Failure;

/// Finds Delta tables at any depth, and plain logs directly below `root`.
pub(super) fn all(root: &Listing) -> Result<Logs, Failure> {
    let mut search =
        Search { finds_tables: true, ancestors: vec![resolve(&root.path)?], ..Search::default() };
    let name = shard_name(&root.path)?;
    let kind = Root::of(root)?;
    match kind {
        Root::DeltaLog => search.add_log(&name, root),
        Root::Table | Root::TableOrExport => search.add_table(&name, root),
        Root::Collection => {
            search.collection(root);
            if root.padded_versions() > 0 {
                search.own_versions(&name, root);
            }
        }
    }
    if search.found.logs.iter().any(|log| log.name == LOG_DIR) {
        search.found.warnings.push(format!(
            "importing {LOG_DIR} as a shard of that name; to name it after its table, import {}",
            root.path.join(LOG_DIR).display()
        ));
    }
    if kind == Root::TableOrExport {
        search.found.warnings.push(format!(
            "reading {} as a Delta table; if it is an export of a shard named {LOG_DIR}, pass --plain",
            root.path.display()
        ));
    } else if resembles_export(root) {
        let dir = root.path.display();
        search
            .found
            .warnings
            .push(format!("{dir} has no manifest; if it is an export, it cannot be verified"));
    }
    search.finish(root)
}

/// Finds only the plain logs directly below `root`.
pub(super) fn plain(root: &Listing) -> Result<Logs, Failure> {
    let mut search = Search::default();
    search.collection(root);
    search.finish(root)
}

#[derive(Default)]
struct Search {
    found: Logs,
    finds_tables: bool,
    /// The resolved paths of the directories being searched, to detect link cycles.
    ancestors: Vec<PathBuf>,
    /// Whether the search saw a file, or skipped a directory that may hold one.
    has_content: bool,
}

impl Search {
    fn collection(&mut self, root: &Listing) {
        self.found.ignored += root.files.len() as u64;
        self.check_files(root);
        for dir in &root.dirs {
            let name = Path::new(dir.file_name().unwrap_or_default());
            match Listing::read(dir) {
                Ok(listing) => self.top_level(name, &listing),
                Err(failure) => self.found.logs.push(Log::failed(name, failure)),
            }
        }
    }

    /// A directory with versions of its own is one log, unless its visible subdirectories are logs.
    fn own_versions(&mut self, name: &Path, root: &Listing) {
        if self.found.logs.iter().all(|log| is_hidden(Path::new(&log.name))) {
            for hidden in std::mem::take(&mut self.found.logs) {
                self.skip(
                    &root.path.join(hidden.name),
                    "it is hidden; to import it as a shard, pass --plain",
                );
            }
            self.found.ignored = 0;
            self.add_log(name, root);
        } else {
            self.skip(&root.path.join("*.json"), "the directory has logs in subdirectories too");
        }
    }

    fn top_level(&mut self, name: &Path, dir: &Listing) {
        let is_table = self.finds_tables && dir.contains(LOG_DIR);
        let is_log = dir.has_versions() && !is_table;
        if is_log {
            self.add_log(name, dir);
        } else if is_unfinished(name) {
            self.skip(&dir.path, "an interrupted export left it, so shards are missing");
        }
        if !self.search_tables(name, dir) && !is_log {
            self.found.ignored += 1 + dir.others();
        }
    }

    /// Adds the tables at or below `dir`, and returns whether there are any.
    fn search_tables(&mut self, name: &Path, dir: &Listing) -> bool {
        let is_cycle = |real: &PathBuf| self.ancestors.iter().any(|ancestor| ancestor.starts_with(real));
        let real =
            resolve(&dir.path).ok().filter(|real| self.finds_tables && !is_hidden(name) && !is_cycle(real));
        let Some(real) = real else {
            self.has_content = true;
            return false;
        };
        let before = self.found.logs.len();
        self.ancestors.push(real);
        if exported::staging_dir(dir).is_some() {
            self.skip(&dir.path, "it is an export; import it separately");
        } else if dir.contains(LOG_DIR) {
            self.add_table(name, dir);
        } else {
            self.check_files(dir);
            let skipped = dir.dirs.iter().filter(|child| !self.descend(name, child)).count();
            if self.found.logs.len() > before {
                self.found.ignored += (skipped + dir.files.len()) as u64;
            }
        }
        self.ancestors.pop();
        self.found.logs.len() > before
    }

    /// Searches a directory below the top level, where only Delta tables count. Returns whether it has any.
    fn descend(&mut self, parent: &Path, dir: &Path) -> bool {
        let name = parent.join(dir.file_name().unwrap_or_default());
        match Listing::read(dir) {
            Ok(listing) => {
                if listing.padded_versions() > 0 && !listing.contains(LOG_DIR) && !delta::is_partition(dir) {
                    self.skip(dir, "not a Delta table; if it is a plain log, import its parent directory");
                }
                self.search_tables(&name, &listing)
            }
            Err(_) if is_hidden(dir) => false,
            Err(failure) => {
                self.found.logs.push(Log::failed(&name, failure));
                true
            }
        }
    }

    fn add_table(&mut self, name: &Path, table: &Listing) {
        match Listing::read(&table.path.join(LOG_DIR)) {
            Ok(log) if log.has_versions() => self.add_log(name, &log),
            Ok(log) => {
                let error = format!(
                    "{} has no commit files, and a checkpoint cannot be imported",
                    log.path.display()
                );
                self.found.logs.push(Log::failed(name, error));
            }
            Err(failure) => self.found.logs.push(Log::failed(name, failure)),
        }
        let others = table.dirs.iter().filter(|dir| !dir.ends_with(LOG_DIR));
        let skipped = others.filter(|dir| delta::is_partition(dir) || !self.descend(name, dir)).count();
        self.found.ignored += (skipped + table.files.len()) as u64;
    }

    fn add_log(&mut self, name: &Path, dir: &Listing) {
        // Its writer may not have finished, and an imported entry cannot be replaced.
        let log = match delta::empty_last_commit(dir).filter(|_| self.finds_tables && name != LOG_DIR) {
            Some(file) => {
                Log::failed(name, format!("{} is empty; import again once it is complete", file.display()))
            }
            None => Log::new(name, dir),
        };
        for warning in log.versions.iter().flat_map(|versions| delta::warnings(dir, versions)) {
            self.found.warnings.push(format!("{}: {warning}", Name(&log.name)));
        }
        self.found.ignored += dir.others();
        self.found.logs.push(log);
    }

    /// Warns of broken links, which may stand for tables on an unmounted volume.
    fn check_files(&mut self, dir: &Listing) {
        self.has_content |= !dir.files.is_empty();
        if !dir.has_versions() {
            for link in dir.files.iter().filter(|file| !file.exists()) {
                self.skip(link, "broken symbolic link");
            }
        }
    }

    fn skip(&mut self, path: &Path, why: &str) {
        self.has_content = true;
        self.found.warnings.push(format!("skipped {}: {why}", path.display()));
    }

    fn finish(mut self, root: &Listing) -> Result<Logs, Failure> {
        let dir = root.path.display();
        if self.found.logs.is_empty() {
            if self.has_content {
                let hint = self.found.warnings.first().map(|first| format!(" ({first})")).unwrap_or_default();
                return Err(Failure::Failed(format!(
                    "no log found in {dir}: expected an export, TABLE/{LOG_DIR}/NUMBER.json or SHARD/NUMBER.json{hint}"
                )));
            }
            // Not an error: this is also the format 1 export of an empty cluster.
            self.found.warnings.push(format!("{dir} has no files; nothing to import"));
        }
        Ok(self.found)
    }
}

/// Hidden directories hold trash and file system snapshots rather than live tables.
fn is_hidden(dir: &Path) -> bool {
    base_name(dir).starts_with('.')
}
