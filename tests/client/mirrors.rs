//! These tests check what `sync`, `put -r`, `get -r` and `cp -r` make of links, locks, private
//! folders, odd names and file systems that are not like those of Unix.

use std::path::Path;

use crate::process::{Cluster, skip};
use crate::sync::Place;

fn place() -> Place {
    Place::new(Cluster::alone(&[]))
}

#[test]
fn links_are_skipped_or_survive_copies_and_backups() {
    let place = place();
    place.sh(r"mkdir -p tree/sub; echo 1 > tree/a; ln -s a tree/b; ln -s /nowhere tree/sub/c
        ln -s sub tree/d; ln -s $'caf\xe9' tree/e; mkfifo tree/pipe");
    for command in ["sync tree s", "put -r tree p"] {
        let skipped = ["b link", "d link", "e link", "pipe special", "sub/c link"];
        assert_eq!(place.skipped(0, command), skipped);
    }
    place.sh("rm tree/pipe; jangada sync --links tree s; jangada put -rp --links tree p
        jangada cp -rp s c; jangada backup saved; jangada rm -r s p c; jangada restore saved
        links() { diff -r --no-dereference tree $1; diff <(facts tree) <(facts $1); }
        for name in s p c; do
            jangada sync --down --links $name synced-$name; links synced-$name
            jangada get -rp --links $name got-$name; links got-$name
        done
        jangada stat s/b | grep mode=41471; test $(jangada cat s/b) = a
        # Another target, a link that becomes a file, and the reverse.
        ln -sf e tree/b; rm tree/{a,e}; ln -s b tree/a; echo 2 > tree/e; rm tree/d
        jangada sync --links --delete tree s; jangada sync --down --links --delete s got-s; links got-s");
    assert_eq!(place.sync("--down --links --delete s got-s"), [0, 0, 0]);
    for command in ["sync --down s plain", "get -r s plain"] {
        assert_eq!(place.skipped(0, command), ["a link", "b link", "sub/c link"]);
    }
}

#[test]
fn no_link_is_followed_out_of_the_destination() {
    place().sh("mkdir tree outside; echo mine > outside/a; ln -s ../outside tree/dir
        ln -s ../outside/a tree/file; jangada sync --links tree t; jangada sync --down --links t old
        look() { stat -c '%a %y' outside; facts outside; cat outside/a; }; look > before
        echo x | jangada put - t/dir/a; echo x | jangada put - t/file
        fails 1 jangada sync --down --links t new; fails 1 jangada get -rp --links t got
        jangada rm t/dir; fails 1 jangada get -rp --links t old; test -L old/dir
        jangada sync --down --links --delete t old; test ! -L old/dir -a ! -L old/file
        diff before <(look); test $(cat old/dir/a old/file | xargs | tr -d ' ') = xx");
}

#[test]
fn locks_are_neither_copied_nor_replaced_nor_deleted() {
    let place = place();
    place.sh("mkdir app; echo 1 > app/a; jangada sync app app; jangada cp -r app other
        for name in app/held other/held other/own; do
            curl -fsS -X PUT -d ada \"$JANGADA_ENDPOINTS/v1/locks/$name?ttl=1h\"
        done
        for name in app/held other/held other/own; do jangada stat $name; done > before");
    let held = ["held time_to_live"];
    for command in ["get -r app got", "sync --down app got", "cp -r app copy"] {
        assert_eq!(place.skipped(0, command), held, "{command}");
    }
    place.sh("test ! -e got/held; fails 3 jangada stat copy/held
        echo 2 > app/held; jangada put app/held copy/");
    for command in ["sync app app --delete", "put -r app", "cp -r copy other"] {
        assert_eq!(place.skipped(0, command), held, "{command}");
    }
    assert_eq!(place.skipped(0, "sync got other --delete"), [held[0], "own time_to_live"]);
    assert_eq!(place.skipped(0, "rm -r app"), ["app/held time_to_live"]);
    place.sh("fails 5 jangada mv other/ moved/
        for name in app/held other/held other/own; do jangada stat $name; done | diff before -");
}

#[test]
fn a_folder_becomes_a_file_and_back_only_with_delete() {
    place().sh("mkdir -p old/x new/y; echo 1 | tee old/{x/a,y} new/{x,y/b}
        jangada sync old s; jangada sync new n; jangada put -r old p; cp -a old mirror
        jangada ls --names > before
        fails 5 jangada sync new s; fails 5 jangada put -r new p; fails 5 jangada cp -r n s
        jangada ls --names | diff before -
        fails 1 jangada sync --down n mirror; fails 1 jangada get -r n mirror; diff -r old mirror
        # What is excluded keeps its folder.
        fails 5 jangada sync new s --delete --exclude a; jangada stat s/x/a
        fails 1 jangada sync --down n mirror --delete --exclude a; test -e mirror/x/a
        for name in s p; do
            jangada sync new $name --delete; jangada sync --down $name $name; same new $name
        done
        jangada sync --down n mirror --delete; same new mirror");
}

#[test]
fn what_s3fs_has_made_private_stays_so() {
    let modes = place().sh("echo 1 | jangada put - d/in/key --meta mode=$((0100600))
        echo 2 | jangada put - d/other --meta mode=384; umask 022
        curl -fsS -X PUT -d '' \"$JANGADA_ENDPOINTS/v1/files/d/in/?verbatim=true&meta.mode=$((040700))\" >&2
        jangada sync -q --down d got; stat -c %a got/{in,in/key,other} | xargs");
    assert_eq!(modes, "700 600 644\n");
}

#[test]
fn a_line_break_in_a_name_breaks_no_message() {
    let said = place().sh("mkdir d; touch d/$'a\\nb'; jangada sync d d 2>&1 || true");
    assert!(said.contains("a\\nb") && !said.contains("a\nb"), "{said}");
}

#[test]
fn a_copy_opens_an_existing_folder_only_if_asked_to() {
    let modes =
        place().sh("mkdir -m 700 private private/in; mkdir -m 755 open open/in; touch open/a
        jangada sync -q private d; jangada sync -q open o; jangada cp -r o d; jangada get -rp d kept
        jangada cp -rp o d; jangada get -rp d opened; stat -c %a {kept,opened}/{,in} | xargs");
    assert_eq!(modes, "700 700 755 755\n");
}

#[test]
fn private_and_read_only_folders_stay_so() {
    let modes = place().sh("mkdir -m 700 tree; mkdir -m 1777 tree/shared; mkdir tree/fixed
        echo 1 | tee tree/key tree/fixed/a > /dev/null; chmod 600 tree/key; chmod 555 tree/fixed
        jangada sync -q tree s; jangada put -rp tree p; jangada cp -r s c; mkdir open
        jangada sync -q --down s synced; jangada get -rp p got; jangada get -r c plain
        $limited jangada get -rp p got; jangada sync -q --down c open
        # Two markers do not keep folders from being joined.
        mkdir -m 750 more; touch more/m; jangada sync -q more m; jangada mv m/ s/; jangada stat s/m >&2
        # A read-only folder that must stay for what is excluded in it.
        jangada rm -r c/fixed; touch open/fixed/b 2>/dev/null || { chmod u+w open/fixed
            touch open/fixed/b; chmod u-w open/fixed; }
        $limited jangada sync -q --down c open --delete --exclude b; test ! -e open/fixed/a
        stat -c %a {synced,got,open,plain}/{,key,fixed,shared} | xargs -n 4; chmod -R u+w .");
    assert_eq!(modes, "700 600 555 1777\n".repeat(3) + "700 600 755 1755\n");
}

#[test]
fn hard_links_in_the_destination_do_not_change_each_other() {
    place().sh(
        "mkdir tree mirror; echo 1 | tee tree/{a,b,c} mirror/a; echo 2 > tree/c; chmod 600 tree/a
        ln mirror/a mirror/b; ln mirror/a mirror/c; cp -al mirror snapshot; facts snapshot > before
        jangada sync tree t; jangada sync --down t mirror; same tree mirror
        facts snapshot | diff before -",
    );
}

#[test]
fn names_that_cannot_be_stored_are_reported_and_spared() {
    let place = place();
    place.sh(r"mkdir -p tree mirror/old; touch tree/{a,$'caf\xe9'} mirror/{gone,old/$'caf\xe9'}");
    assert_eq!(place.skipped(2, "sync tree t"), [r"caf\xE9 bad_name"]);
    assert_eq!(place.skipped(0, "sync tree t --exclude 'caf?'"), [r"caf\xE9 excluded"]);
    assert_eq!(place.skipped(0, "sync --down t mirror --delete"), [r"old/caf\xE9 bad_name"]);
    place.sh(r"test ! -e mirror/gone -a -e mirror/old/$'caf\xe9'");
}

#[test]
fn too_many_deletions_are_refused_and_an_empty_source_warns() {
    let place = place();
    place
        .sh("mkdir -p tree/d empty; touch tree/{a,d/b}; jangada sync tree t; jangada sync empty e");
    for sides in ["empty t", "--down e tree"] {
        let skipped = place.skipped(5, &format!("sync {sides} --delete --max-delete 2"));
        assert_eq!(skipped, ["a max_delete", "d/ max_delete", "d/b max_delete"]);
        place.sh(&format!(
            "jangada sync -qn {sides} --delete 2>&1 | grep 'warning: the source has no'"
        ));
        assert_eq!(place.sync(&format!("{sides} --delete --max-delete 3")), [0, 0, 3]);
    }
}

#[test]
fn a_file_system_that_ignores_case_and_modes_loses_nothing() {
    let place = place();
    if place.sh("id -u") != "0\n"
        || !["/dev/fuse", "/dev/loop-control"].iter().all(|it| Path::new(it).exists())
    {
        return skip::because("to mount exFAT takes root, FUSE and a loop device");
    }
    if skip::without("mkfs.exfat") || skip::without("mount.exfat-fuse") {
        return;
    }
    place.sh(r#"truncate -s 16M image; mkfs.exfat image; loop=$(losetup -f --show image); mkdir stick
        trap 'umount stick || true; losetup -d $loop' EXIT; mount.exfat-fuse $loop stick
        names() { (cd $1; find . | LC_ALL=C sort); }
        down() { jangada sync --down t stick/t -o json "$@"; }
        mkdir -p tree/Trip; echo 1 > tree/IMG.JPG; echo 2 > tree/Trip/Été; chmod 700 tree/Trip
        jangada sync tree t; down | grep '"path":"Trip/","reason":"attributes_not_kept"'
        # Rounded times and missing modes are no changes, and hide none.
        down | grep '"changes":\[\]'
        echo 3 > tree/IMG.JPG; touch -r tree/Trip/Été tree/IMG.JPG; jangada sync tree t -c; down
        diff -r tree stick/t

        mv tree/{IMG.JPG,img.jpg}; mv tree/Trip/{Été,été}; mv tree/{Trip,trip}; echo 4 > tree/img.jpg
        jangada sync tree t --delete; fails 5 jangada sync --down t stick/t; grep 3 stick/t/IMG.JPG
        down --delete | grep '"copied":1,"deleted":0'; diff <(names tree) <(names stick/t)
        diff -r tree stick/t

        for name in IMG.jpg TRIP/new .ENV; do echo other | jangada put - t/$name; done
        echo mine | tee stick/t/{.env,surplus}
        fails 5 jangada sync --down t stick/t --delete --exclude .env -o json > result
        grep '"failed":4' result; diff -r -x .env -x surplus tree stick/t; grep mine stick/t/.env
        fails 5 jangada get -r t stick/new -o json > result; grep '"files":3,"of":6' result

        echo x | jangada put - odd/a:b; echo x | jangada put - odd/c
        fails 1 jangada get -r odd stick/odd 2> said; grep 'may not allow this name' said; ls stick/odd/c"#);
}
