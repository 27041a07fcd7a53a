//! Backups that a released program makes of its own server are restored by the present one.

use crate::process::{Cluster, ClusterOptions, output_of, shell};
use crate::released::Release;

const SAVE: &str = r#"
    mkdir -p files/notes && cd files
    seq 500000 > large && touch empty && echo 'set sail' > notes/ação.txt
    for name in large empty notes/ação.txt; do "$OLD" put "$name" "files/$name"; done
    echo more | tee -a large | "$OLD" append - files/large
    "$OLD" backup ../backup
"#;

#[test]
#[ignore = "needs the released program: scripts/check upgrade"]
fn a_backup_of_each_release_is_restored() {
    for release in [Release::First, Release::Second, Release::Third] {
        let program = release.program();
        let mut old = Cluster::with_options(ClusterOptions::default());
        old.install(1, Some(&program));
        old.make("init", 1, &["--voters", "1"]);
        old.serve(1, &[]);
        let new = Cluster::alone(&[]);
        let restore = "jangada restore backup; jangada get -r files fetched; diff -r files fetched";
        for (script, cluster) in [(SAVE, &old), (restore, &new)] {
            let mut command = shell(script, &new.path(""));
            command.env("OLD", &program).env("JANGADA_ENDPOINTS", cluster.http(1));
            output_of(command);
        }
    }
}
