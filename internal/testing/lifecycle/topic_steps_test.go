package lifecycle

import (
	"fmt"
	"regexp"
	"slices"
)

// topicSteps are the events of the table that concern one topic.
var topicSteps = []step{
	{"delete", 6, exists, (*world).delete},
	undoStep,
	{"create", 6, func(_ *world, tp *topic) bool { return !tp.exists && tp.name != forkName }, (*world).create},
	{"purge", 2, func(_ *world, tp *topic) bool { return tp.exists || tp.deleted != "" }, (*world).purge},
	{"trim", 4, exists, (*world).trim},
	growStep,
	{"upload", 3, exists, func(w *world, tp *topic) { w.primary.run("tier flush %s", tp.name) }},
	{"fork", 8, (*world).mayFork, (*world).fork},
	{"delete and undo the dead letters", 1, always, (*world).undoLetters},
}

var (
	undoStep = step{"undo", 20, func(_ *world, tp *topic) bool { return tp.deleted != "" }, (*world).undo}
	growStep = step{"add a partition", 3, exists, (*world).grow}
)

const forkName = "copy"

// create creates a topic, perhaps with the name of a deleted one, and writes to it.
func (w *world) create(tp *topic) {
	formerTable := w.tableKeys(tp)
	tp.undergo(recreation, 0)
	tp.exists, tp.deleted, tp.tabled, tp.tiered = true, "", true, w.rng.IntN(2) == 0
	tp.starts, tp.ends = make([]int64, 2), make([]int64, 2)
	retention := "7d"
	if tp.expires {
		retention = "1s"
	}
	w.primary.run("topic create %s --partitions %d -c remote.storage.enable=%v -c retention.ms=%s "+
		"-c chronik.search=true -c chronik.table=iceberg -c chronik.table.interval.ms=1000",
		tp.name, tp.partitions(), tp.tiered, retention)
	w.awaitSettled(w.primary)
	if !tp.expires && w.rng.IntN(3) == 0 {
		w.writeBulk(tp)
	}
	w.write(tp)
	if tables.fates[recreation] == detached {
		for _, key := range formerTable {
			_, err := w.bucket.Stat(w.t.Context(), key)
			w.check(err)
		}
	}
}

// tableKeys lists the files of the tables of all topics that have had a name.
func (w *world) tableKeys(tp *topic) []string {
	return w.keys(w.primary.image().BucketDirectory() + "/tables/" + tp.name + "-")
}

func (w *world) delete(tp *topic) {
	tp.exists, tp.deleted = false, w.primary.image().Topic(tp.name).ID.String()
	w.primary.run("topic delete %s --yes", tp.name)
	tp.state[backups][named(tp.deleted)] = true
}

func (w *world) undo(tp *topic) {
	w.primary.run("topic restore %s", tp.name)
	tp.exists, tp.deleted = true, ""
	tp.undergo(undo, 0)
	if got := w.primary.image().Topic(tp.name).Partitions.At(0).Replicas; len(got) != len(w.primary.running()) {
		w.t.Errorf("%s comes back with the replicas %v", tp.name, got)
	}
}

// undoLetters must keep the position of retries, which belongs to the dead-letter topic.
func (w *world) undoLetters(*topic) {
	w.primary.run("topic delete %s --yes", letterTopic)
	w.awaitSettled(w.primary)
	w.primary.run("topic restore %s", letterTopic)
}

// listedID finds the IDs in the refusal to purge a name that several topics have had.
var listedID = regexp.MustCompile(`([\w-]{22}) \((?:exists|deleted)`)

// purge erases all topics that have had a name.
func (w *world) purge(tp *topic) {
	if output, ok := w.primary.try("topic delete %s --purge --yes", tp.name); !ok {
		ids := listedID.FindAllStringSubmatch(output, -1)
		if len(ids) < 2 {
			w.t.Fatalf("the purge has failed: %s", output)
		}
		for _, id := range slices.Backward(ids) { // the purge of a later one may include it
			w.primary.run("topic delete %s --purge --yes", id[1])
		}
	}
	tp.exists, tp.deleted = false, ""
	tp.undergo(purge, 0)
	w.await("the bucket", func() []string {
		if left := w.tableKeys(tp); (len(left) == 0) != (tables.fates[purge] == gone) {
			return []string{fmt.Sprintf("the tables of %s have the files %v", tp.name, left)}
		}
		return nil
	})
}

func (w *world) trim(tp *topic) {
	partition := w.rng.Int32N(tp.partitions())
	tp.starts[partition] += w.rng.Int64N(tp.ends[partition] - tp.starts[partition] + 1)
	w.primary.run("topic empty %s/%d --until %d --yes", tp.name, partition, tp.starts[partition])
	tp.undergo(trim, partition)
}

// grow adds a partition, and writes to it before any group has seen it.
func (w *world) grow(tp *topic) {
	tp.starts, tp.ends = append(tp.starts, 0), append(tp.ends, 0)
	w.primary.run("topic alter %s --partitions %d --yes", tp.name, tp.partitions())
	tp.undergo(growth, tp.partitions()-1)
	w.awaitSettled(w.primary)
	w.write(tp)
}

func (w *world) forkPage() *topic { return w.topics[len(w.topics)-1] }

// mayFork requires that the ledger knows all records of the source, and that the fork's name is
// unused.
func (w *world) mayFork(tp *topic) bool {
	return tp.exists && tp.tiered && !tp.expires && w.forkPage().ends == nil
}

func (w *world) fork(tp *topic) {
	w.primary.run("topic fork %s %s", tp.name, forkName)
	page, forked := w.forkPage(), tp.after(fork)
	page.exists, page.tiered, page.tabled = true, true, tables.fates[fork] == copied
	page.starts, page.ends = forked.starts, forked.ends
	for k, s := range forked.state {
		for i := range s {
			page.state[k][i] = true
		}
	}
}
