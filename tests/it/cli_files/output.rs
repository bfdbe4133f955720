//! Writing output, and text that stays text.

use super::Desk;
use nodewright::service::stego::{Cover, Output};

#[test]
#[ignore = "slow"]
fn a_result_is_written_through_and_replaces_only_the_named_file() {
    let desk = Desk::new();
    let cover = Cover::rgb8(64, 64, vec![9; 64 * 64 * 3]).write(Output::Fast).expect("is written");
    std::fs::write(desk.site.0.path("cover.png"), cover).expect("room");
    desk.check(
        "nodewright stego embed cover.png --text kept --out hidden.png && mkfifo pipe && ln -s private alias",
        0,
        "",
    );
    let long = "n".repeat(255);
    for (command, content, replaces) in [
        ("ring pull note -o", "kept", true),
        ("docs export notes", "kept", true),
        ("docs backup", "kept", true),
        ("nodewright stego extract hidden.png --out", "kept", true),
        ("nodewright cluster backup --at $RING", "kept", false),
        ("nodewright keygen --secret", "^nws1-", false),
    ] {
        let has = format!("grep -aq {content}");
        for script in [
            format!("cat pipe > got & {command} pipe && wait && test -p pipe && {has} got"),
            // The reports have these words, and must not get into the result.
            format!(
                "{command} - > got && {has} got && test ! -e ./- && ! grep -aE 'fetched|state at|checked|secret' got"
            ),
            format!("echo first > got; {command} got >> got && {has} got && grep -aq ^first got"),
            format!("rm -f private; {command} alias && test -L alias && {has} private"),
            format!("rm -f {long}; {command} {long} && {has} {long}"),
            format!(
                "rm -f new; echo mine | tee new.part > new.changes; {command} new && test $(cat new.* | grep -c mine) = 2"
            ),
            format!("! {command} - > /dev/full 2> got && grep -q 'No space' got"),
        ] {
            desk.check(&script, 0, "");
        }
        let replace =
            format!("echo old > private; chmod 640 private; {command} alias && {has} private && stat -c %a private");
        let (status, text) = if replaces { (0, "640") } else { (2, "exists") };
        desk.check(&replace, status, text);
    }
    for (script, status, text) in [
        ("docs backup - | nodewright docs restore - --dir copy && nodewright docs find notes --dir copy", 0, "kept"),
        ("nodewright cluster backup - --at $RING | nodewright cluster restore - --dry-run", 0, "1 file"),
        ("mkdir into && ring pull note -o into && cat into/note", 0, "kept"),
        ("echo mine > into/note; ! ring pull note -o into && cat into/*", 0, "mine"),
        ("docs export notes into", 2, "names a folder"),
        ("docs find notes --all > /dev/full", 1, "No space"),
        ("ring list > /dev/full", 1, "No space"),
        ("ring rebalance --status > /dev/full", 1, "No space"),
        ("docs members > /dev/full", 1, "No space"),
        ("docs delete notes --where {} --dry-run > /dev/full", 1, "No space"),
        ("docs import notes <(echo {}) --dry-run > /dev/full", 1, "has run as usual"),
        ("nodewright limits --at $RING > /dev/full", 1, "No space"),
        // The status 1 would say that nothing was changed.
        (r#"docs add jobs '{"task":"pay"}' --create > /dev/full"#, 6, "changes were made"),
        ("docs find-and-delete jobs {} > /dev/full", 6, r#""task":"pay""#),
        ("ring push note --name second > /dev/full", 6, "changes were made"),
        ("nodewright cluster keys add shop --right read --at $RING > /dev/full", 6, "changes were made"),
        ("nodewright cluster keys list --at $RING > /dev/full", 1, "No space"),
        ("nodewright cluster keys remove shop --at $RING > /dev/full", 6, "changes were made"),
        ("nodewright cluster compact --at $RING > /dev/full", 6, "changes were made"),
        ("! docs import notes <(echo '{}'; echo '{') --json > /dev/full", 0, "--from"),
        (
            "mkdir covers && for at in 1 2 3 4; do cp cover.png covers/$at.png; done
             nodewright stego embed covers --text kept --out filled | true
             nodewright stego extract filled --out found | true; echo $(ls filled | wc -l) and $(ls found | wc -l)",
            0,
            "4 and 4",
        ),
        ("nodewright --help > /dev/full", 1, "No space"),
        ("docs watch notes --state | head -1", 0, "kept"),
        ("head -c 1000000 /dev/zero | ring push - --name big && ring pull big -o - | true", 141, ""),
        // Text stays text.
        ("ring push note --name =1+1 && ring list --csv", 0, "\n'=1+1,"),
        (
            r#"docs add f '{"_id":"a","b":{"c":"=1+1"},"n":-1,"t":["x"]}' --create; docs export f --format csv"#,
            0,
            "_id,b.c,n,t\na,'=1+1,-1,\"[\"\"x\"\"]\"\n",
        ),
        (
            "docs export f f.csv && docs import g f.csv --types t=json --create && cmp <(docs export f) <(docs export g)",
            0,
            "",
        ),
        (r#"docs add f '{"_id":"b","t":"\u009b2J"}' && docs export f | grep -c $'\xc2\x9b'"#, 0, "1"),
    ] {
        desk.check(script, status, text);
    }
    for (command, shown) in [
        ("docs find f --at $DOCS", r"\u009b2J"),
        ("docs get f b --at $DOCS", r"\u009b2J"),
        ("docs export f --at $DOCS", r"\u009b2J"),
        ("docs export f --format csv --at $DOCS", r"\u009b2J"),
        ("ring pull codes -o - --at $RING", r"\u001b[2J"),
        ("plan --config $CODES", r"\u001b[2J"),
        ("stego capacity $CODES", r"\u001b[2J"),
        ("node --name $CODES", "[2J"),
        ("ring list --limit $CODES", "invalid value"),
    ] {
        let script = format!(
            r#"export CODES=$'\e[2J'; printf $CODES > codes; ring push codes > got; script -qc "nodewright {}" got > seen
               cat seen; ! grep -aE $'\e\[2J|\xc2\x9b' seen"#,
            command.replace("$CODES", r"\$CODES")
        );
        desk.check(&format!("set -f; {script}"), 0, shown);
    }
}
