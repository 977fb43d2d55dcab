//! Histories as the documentation of other tools has them, each with the verdict of its tool, or
//! with the reason why ours differs.

use std::fs;

use crate::common::{text_of, tribunal};

/// A file, what `tribunal check` is asked besides, its exit code, and a part of what it says.
type Case = (
    &'static str,
    &'static str,
    &'static [&'static str],
    i32,
    &'static str,
);

fn judge(cases: &[Case]) {
    let folder = tempfile::tempdir().unwrap();
    for (name, text, options, code, said) in cases {
        let file = folder.path().join(name);
        fs::write(&file, text).unwrap();
        let file = file.display().to_string();
        let output = tribunal(&[&["check", &file], *options].concat());
        let told = text_of(&output);
        assert_eq!(
            output.status.code(),
            Some(*code),
            "{name} {options:?}: {told}"
        );
        assert!(told.contains(said), "{name} {options:?}: {told}");
    }
}

#[test]
fn elle() {
    let circle = "[{:type :ok, :value [[:append :a 7] [:r :b [3]]]}
                   {:type :ok, :value [[:append :a 8] [:append :b 3]]}
                   {:type :ok, :value [[:r :a [7 8]]]}]";
    judge(&[
        ("completions.edn", circle, &[], 1, "G1c"),
        (
            "completions.edn",
            circle,
            &["--isolation", "read-uncommitted"],
            0,
            "valid",
        ),
    ]);
}

#[test]
fn elle_cli() {
    let transactions =
        "{\"index\":1,\"type\":\"invoke\",\"value\":[[\"append\",9,1],[\"r\",8,null]]}
{\"index\":2,\"type\":\"ok\",\"value\":[[\"append\",9,1],[\"r\",8,[]]]}";
    // Elle lets a register hold what nobody wrote; that is no isolation level's, and is told here.
    let garbage = "{:type :invoke, :f :txn :value [[:w :x 2]], :process 0, :index 1}
{:type :ok, :f :txn :value [[:w :x 2]], :process 0, :index 2}
{:type :invoke, :f :txn :value [[:r :x nil]], :process 0, :index 3}
{:type :ok, :f :txn :value [[:r :x 3]], :process 0, :index 4}";
    let bank = "{:type :invoke, :f :read, :process 0, :time 11, :index 0}
{:type :ok, :f :read, :process 0, :time 12, :index 1, :value {0 97, 1 3}}
{:type :invoke, :f :transfer, :process 0, :time 13, :index 2, :value {:from 0, :to 1, :amount 5}}
{:type :ok, :f :transfer, :process 0, :time 14, :index 3, :value {:from 0, :to 1, :amount 5}}
{:type :invoke, :f :read, :process 0, :time 15, :index 4}
{:type :ok, :f :read, :process 0, :time 16, :index 5, :value {0 92, 1 8}}";
    // Its checker of sets takes `[key element]` for the element, and misses all of them.
    let set = "{:type :invoke, :f :add, :value [0 0], :process 0, :time 10, :index 0}
{:type :ok, :f :add, :value [0 0], :process 0, :time 11, :index 1}
{:type :invoke, :f :add, :value [0 1], :process 0, :time 12, :index 2}
{:type :ok, :f :add, :value [0 1], :process 0, :time 13, :index 3}
{:type :invoke, :f :read, :value [0 nil], :process 0, :time 14, :index 4}
{:type :ok, :f :read, :value [0 1], :process 0, :time 15, :index 5}";
    let comments = "{:index 1, :type :invoke :f :read :value nil}
{:index 2, :type :invoke :f :write :value 25} {:index 3, :type :ok :f :write :value 25}
{:index 4, :type :invoke :f :write :value 30} {:index 5, :type :ok :f :write :value 30}
{:index 6, :type :ok :f :read :value #{30}}";
    judge(&[
        ("append.json", transactions, &[], 0, "valid"),
        ("register.edn", garbage, &[], 1, "phantom"),
        ("bank.edn", bank, &[], 0, "valid"),
        ("set.edn", set, &["--object", "set"], 0, "valid"),
        (
            "comments.edn",
            comments,
            &["--model", "causal-reverse"],
            1,
            "invalid",
        ),
    ]);
}

#[test]
fn knossos() {
    let register = "{:process 7, :type :invoke, :f :cas,   :value [2 3]}
{:process 7, :type :fail,   :f :cas,   :value [2 3]}
{:process 8, :type :invoke, :f :write, :value 2}
{:process 8, :type :ok,     :f :write, :value 2}
{:process 1, :type :invoke, :f :read,  :value nil}
{:process 1, :type :ok,     :f :read,  :value 2}";
    let mutex = "{:type :invoke, :f :release, :process 1, :time 34, :index 0}
{:type :fail, :f :release, :process 1, :time 35, :error :not-held, :index 1}
{:type :invoke, :f :acquire, :process 3, :time 37, :index 2}
{:type :ok, :f :acquire, :process 3, :time 38, :index 3}
{:type :invoke, :f :acquire, :process 4, :time 39, :index 4}
{:type :ok, :f :acquire, :process 4, :time 40, :index 5}";
    let registers = "{:type :invoke, :f :txn, :value [[:write :y 2] [:write :x 1]], :process 4}
{:type :ok, :f :txn, :value [[:write :y 2] [:write :x 1]], :process 4}
{:type :invoke, :f :txn, :value [[:read :y nil] [:read :x nil]], :process 5}
{:type :ok, :f :txn, :value [[:read :y 2] [:read :x nil]], :process 5}";
    judge(&[
        ("register.edn", register, &[], 0, "valid"),
        ("mutex.edn", mutex, &[], 1, "invalid"),
        // Knossos takes a read of nil for one whose answer is unknown; here x was absent.
        ("registers.edn", registers, &[], 1, "invalid"),
    ]);
}

#[test]
fn porcupine() {
    let log = |seen: &str| {
        format!(
            "{{:process 5, :type :invoke, :f :get, :key \"4\", :value nil}}
{{:process 2, :type :invoke, :f :append, :key \"4\", :value \"x 2 0 y\"}}
{{:process 5, :type :ok, :f :get, :key \"4\", :value \"\"}}
{{:process 2, :type :ok, :f :append, :key \"4\", :value \"x 2 0 y\"}}
{{:process 5, :type :invoke, :f :append, :key \"4\", :value \"x 5 0 y\"}}
{{:process 5, :type :ok, :f :append, :key \"4\", :value \"x 5 0 y\"}}
{{:process 2, :type :invoke, :f :get, :key \"4\", :value nil}}
{{:process 2, :type :ok, :f :get, :key \"4\", :value \"{seen}\"}}
{{:process 2, :type :invoke, :f :put, :key \"4\", :value \"new\"}}
{{:process 2, :type :ok, :f :put, :key \"4\", :value \"new\"}}
{{:process 5, :type :invoke, :f :get, :key \"4\", :value nil}}
{{:process 5, :type :ok, :f :get, :key \"4\", :value \"new\"}}"
        )
    };
    let (good, bad) = (log("x 2 0 yx 5 0 y"), log("x 5 0 y"));
    judge(&[
        ("ok.txt", good.leak(), &[], 0, "valid"),
        ("bad.txt", bad.leak(), &[], 1, "not-linearizable"),
    ]);
}

#[test]
fn plume_and_polysi() {
    let fork = "w(0,1,0,0)\nw(1,2,1,1)\nr(0,1,2,2)\nr(1,0,2,2)\nr(0,0,3,3)\nr(1,2,3,3)\n";
    judge(&[
        (
            "fork.txt",
            fork,
            &["--isolation", "transactional-causal"],
            0,
            "valid",
        ),
        (
            "fork.txt",
            fork,
            &["--isolation", "snapshot-isolation"],
            1,
            "line ",
        ),
    ]);
    let skew = "r(1,0,1,1)\nw(2,1,1,1)\nr(2,0,2,2)\nw(1,1,2,2)\n";
    let after_zeros = "w(1,0,0,0)\nw(2,0,0,0)\nr(1,0,1,1)\nw(2,1,1,1)\nr(2,0,2,2)\nw(1,1,2,2)\n";
    for text in [skew, after_zeros] {
        judge(&[
            (
                "skew.txt",
                text,
                &["--isolation", "snapshot-isolation"],
                0,
                "valid",
            ),
            (
                "skew.txt",
                text,
                &["--isolation", "serializable"],
                1,
                "G2-item",
            ),
            // The format says so itself.
            ("skew.txt", text, &["--assume", "initial=0"], 1, "G2-item"),
            (
                "skew.txt",
                text,
                &["--assume", "initial=5"],
                64,
                "initial value at 0",
            ),
        ]);
    }
}

#[test]
fn events_without_times_are_named_by_their_lines() {
    let stale = "{:process 0, :type :invoke, :f :write, :value 1}
{:process 0, :type :ok, :f :write, :value 1}
{:process 0, :type :invoke, :f :write, :value 2}
{:process 0, :type :ok, :f :write, :value 2}
{:process 0, :type :invoke, :f :read, :value nil}
{:process 0, :type :ok, :f :read, :value 1}";
    judge(&[("stale.edn", stale, &[], 1, "at line 4")]);
}

#[test]
fn a_directory_of_jepsens_store_is_judged_by_its_history() {
    let store = tempfile::tempdir().unwrap();
    let run = store.path().join("etcd/20261219T100000.000Z");
    fs::create_dir_all(&run).unwrap();
    let text = "{:process 0 :type :invoke :f :write :value 1}{:process 0 :type :ok :f :write}
{:process 0 :type :invoke :f :read}{:process 0 :type :ok :f :read :value 1}";
    fs::write(run.join("history.edn"), text).unwrap();
    let check = |path: &std::path::Path| tribunal(&["check", &path.display().to_string()]);
    assert_eq!(check(&run).status.code(), Some(0));
    let several = check(&store.path().join("etcd"));
    let told = text_of(&several);
    assert_eq!(several.status.code(), Some(64), "{told}");
    assert!(told.contains("specify one, such as"), "{told}");
}

#[test]
fn an_empty_file_is_no_valid_history() {
    let names = ["a.edn", "a.json", "a.jsonl", "a.log", "a.txt"];
    judge(&names.map(|name| (name, "", &[][..], 64, "empty")));
}
