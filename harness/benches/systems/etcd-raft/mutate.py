"""`mutate.py GOPATH/src` plants the bugs in a copy of etcd's raft and of the server. The variable BUG turns one on."""
import pathlib
import sys

RAFT, LOG = "go.etcd.io/etcd/raft/raft.go", "go.etcd.io/etcd/raft/log.go"
MAIN, MEMBERS = "kv/main.go", "kv/members.go"
READ = "func (s *server) read(r *request) {"
# name: [(file, a pattern that occurs once, its replacement)].
# In the replacement, @@ is Go's &&, & is the pattern, and ON is true if the bug is on.
MUTANTS = {
    # A restarted node forgets its vote.
    "vote-forgotten": [(RAFT, "r.Vote = state.Vote", "if !ON { & }")],
    # Followers, too, send their messages before they write.
    "ack-before-fsync": [(MAIN, "early := now.RaftState == raft.StateLeader", "& || ON")],
    # The leader commits entries of older terms by counting replicas (figure 8 of the paper).
    "commit-old-term": [(LOG, "l.zeroTermOnErrCompacted(l.term(maxIndex)) == term", "(& || ON)")],
    # The election restriction compares only the index.
    "vote-by-index": [(LOG, "return term > l.lastTerm() ||",
                       "if ON { return lasti >= l.lastIndex() }\n&")],
    # A follower keeps an entry that conflicts with the leader's.
    "no-truncate": [(LOG, "if !l.matchTerm(ne.Index, ne.Term)", "& @@ !(ON @@ ne.Index <= l.lastIndex())")],
    # A heartbeat moves a follower's commit index past its last matching entry.
    "commit-past-match": [(RAFT, "commit := min(r.prs.Progress[to].Match, r.raftLog.committed)",
                           "&\nif ON { commit = r.raftLog.committed }"),
                          (RAFT, "r.raftLog.commitTo(m.Commit)",
                           "if ON { m.Commit = min(m.Commit, r.raftLog.lastIndex()) }\n&")],
    # The leader serves ReadIndex without asking a quorum.
    "read-without-quorum": [(RAFT, "switch r.readOnly.option {",
                             "option := r.readOnly.option\nif ON { option = ReadOnlyLeaseBased }\nswitch option {")],
    # A new leader serves ReadIndex before it has committed an entry of its term.
    "read-before-commit": [(RAFT, "if !r.committedEntryInCurrentTerm() {\n\t\t\tr.pending",
                            "if !r.committedEntryInCurrentTerm() @@ !ON {\nr.pending")],
    # The response to an earlier append counts for all that was sent since (match = next - 1).
    "stale-ack": [(RAFT, "oldPaused := pr.IsPaused()",
                   "&\nif ON @@ pr.State == tracker.StateReplicate { m.Index = max(m.Index, pr.Next-1) }")],
    # A follower installs a snapshot although it has newer state.
    "stale-snapshot": [(RAFT, "if s.Metadata.Index <= r.raftLog.committed", "& @@ !ON"),
                       (RAFT, "if r.raftLog.matchTerm(s.Metadata.Index, s.Metadata.Term)", "& @@ !ON")],
    # The log is cut before the snapshot is saved.
    "compact-before-snapshot": [(MAIN, "s.saveSnapshot(snap)\n\ts.cutLog(snap.Metadata)",
                                 "if ON { s.cutLog(snap.Metadata); s.saveSnapshot(snap) } else { & }")],
    # A client gets the result of the entry that replaced its own.
    "answer-replaced": [(MAIN, "if w.term != e.Term", "& @@ !ON")],

    # The others need an operator, and belong to etcd-raft-members.
    # The leader applies and confirms a change of another node when it proposes it, even while an earlier one is pending.
    "change-when-proposed": [(MEMBERS, "s.await(r)", """if ON @@ change.NodeID != s.id {
                                  s.conf = *s.node.ApplyConfChange(change); r.reply(http.StatusOK, ""); return }\n&"""),
                             (RAFT, "alreadyPending := r.pendingConfIndex > r.raftLog.applied", "& @@ !ON")],
    # A member that installs a snapshot keeps its old list of members.
    "snapshot-without-members": [(MAIN, "s.node.Step(m)",
                                  "if ON @@ m.Type == pb.MsgSnap @@ s.isMember() { m.Snapshot.Metadata.ConfState = s.conf }; &")],
    # A restarted founder takes the members from its command line, and not from its snapshot.
    "members-from-flags": [(MAIN, "at := snap.Metadata\n",
                            "if ON @@ s.isFounder() { snap.Metadata.ConfState = firstMembers() }\n&")],
    # An empty node that reaches no other in its first two seconds founds a cluster of its own.
    "joiner-bootstraps": [(MAIN, "go s.run()", """&
        if ON @@ !s.isFounder() { go func() {
            found := make(chan bool, places)
            for place := range s.peers {
                go func(place uint64) { for s.askID(place) == raft.None { time.Sleep(*tick) }; found <- true }(place)
            }
            select { case <-found: case <-time.After(2 * time.Second):
                s.work <- func() {
                    if s.node.BasicStatus().Term == 0 { s.conf = *s.node.ApplyConfChange(pb.ConfChange{NodeID: s.id}) }
                }
            }
        }() }""")],
    # A shortcut for single nodes also applies to a new member that knows its leader, but has no snapshot yet.
    "joiner-reads-early": [(MAIN, READ, """&
        if ON @@ s.node.BasicStatus().Lead != raft.None @@ len(s.conf.Voters) <= 1 { s.lookUp(r); return }""")],
    # The leader never gives up a transfer, and refuses writes meanwhile.
    "transfer-never-aborted": [(RAFT, "if r.state == StateLeader && r.leadTransferee != None", "& @@ !ON")],
    # A leader that has removed itself serves reads from its own state, until it hears of another leader.
    "removed-leader-reads": [(MAIN, "s.startRaft() // This", "bug.LedIn = now.Term; &"),
                             (MAIN, READ, "&\nif ON @@ bug.LedIn > 0 @@ bug.LedIn == s.hard.Term { s.lookUp(r); return }")],
}

BUG = """package bug
import "os"
var Name = os.Getenv("BUG")
var LedIn uint64
"""

src = pathlib.Path(sys.argv[1])
texts = {file: (src / file).read_text() for file in (RAFT, LOG, MAIN, MEMBERS)}
for name, edits in MUTANTS.items():
    for file, old, new in edits:
        assert texts[file].count(old) == 1, f"{name}: {old!r} occurs {texts[file].count(old)} times in {file}"
        new = new.replace("ON", f'(bug.Name == "{name}")').replace("&", old).replace("@@", "&&")
        texts[file] = texts[file].replace(old, new)
for file, text in texts.items():
    (src / file).write_text(text.replace("import (", 'import (\n\t"bug"', 1))
(src / "bug").mkdir()
(src / "bug/bug.go").write_text(BUG)
