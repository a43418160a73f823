package sim

import (
	"time"

	"chronik/internal/testing/sim/fate"
)

// An opening is the first round of a seed of TestDeletions. It sets up a situation that random
// rounds would seldom reach, and leaves the other features to the seed.
type opening struct {
	name  string
	needs func(*features)
	play  func(*deletions)
}

var openings = []opening{
	{
		name:  "one disk is short",
		needs: func(f *features) { f.single, f.tiered = false, false },
		play: func(d *deletions) {
			d.setEarlyAge(time.Hour)
			d.leaveFree(between64(d.rng, markBytes/2, 4*markBytes), d.anyReplica(d.plain()))
			time.Sleep(shortFor)
		},
	},
	{
		name:  "all disks lack a little",
		needs: oneSegment,
		play: func(d *deletions) {
			d.setEarlyAge(time.Hour)
			d.leaveFree(4*markBytes-between64(d.rng, 50<<10, 200<<10), d.nodes...)
			time.Sleep(shortFor)
		},
	},
	{
		name:  "all disks are full",
		needs: oneSegment,
		play: func(d *deletions) {
			d.leaveFree(between64(d.rng, markBytes/4, markBytes/2), d.nodes...)
			d.setEarlyAge(oneOf(d.rng, time.Hour, 4*time.Hour, 5*time.Hour))
			time.Sleep(shortFor)
		},
	},
	{
		name:  "tiered records fill a disk",
		needs: func(f *features) { f.tiered, f.segmentBytes = true, largeSegments },
		play: func(d *deletions) {
			if d.oneIn(2) {
				d.setEarlyAge(time.Hour)
			}
			d.leaveFree(4*markBytes-between64(d.rng, 100<<10, 1<<20), d.someNodes()...)
		},
	},
	{
		name:  "a policy changes briefly",
		needs: func(f *features) { f.keyed, f.checkInterval = true, 5*time.Minute },
		play: func(d *deletions) {
			d.trimCompacted(d.log("keyed"))
			d.dropOverride(d.log("keyed"))
			d.alterLog(d.plain(), func(s *fate.Settings) { s.RetentionBytes = 2 << 20 })
		},
	},
	{
		name:  "the free minimum rises",
		needs: func(*features) {},
		play: func(d *deletions) {
			d.setEarlyAge(time.Hour)
			d.leaveFree(5*markBytes, d.nodes...)
			d.setLeastFree(markBytes * 3 / 2)
		},
	},
	{
		name:  "a rewrite needs the last room",
		needs: func(f *features) { oneSegment(f); f.slowRewrites = true },
		play: func(d *deletions) {
			d.leaveFree(2*markBytes+walMargin+(100<<10), d.anyReplica(d.plain()))
			time.Sleep(2 * time.Second)
			d.deleteBelow(d.plain(), 25+d.rng.Int64N(20))
			time.Sleep(6 * time.Second)
		},
	},
	{
		name:  "a table's topic is emptied",
		needs: func(f *features) { f.table = true },
		play: func(d *deletions) {
			d.empty(d.plain(), d.plain().End())
		},
	},
	{
		name:  "a replica misses a purge",
		needs: func(f *features) { f.single, f.twoReplicas, f.queue = false, true, false },
		play: func(d *deletions) {
			d.keepDown(d.anyReplica(d.plain()), true)
			d.purge(d.plain())
		},
	},
	{
		name:  "a queue holds, and the clocks step",
		needs: func(f *features) { f.queue = true },
		play: func(d *deletions) {
			d.finishSome()
			d.stepClocks()
			d.alterLog(d.plain(), func(s *fate.Settings) { s.Retention = 3 * time.Hour })
		},
	},
	{
		name:  "a full disk is promised space",
		needs: func(f *features) { oneSegment(f); f.single = false },
		play: func(d *deletions) {
			d.leaveFree(between64(d.rng, markBytes/4, markBytes/2), d.anyReplica(d.plain()))
			time.Sleep(5 * time.Second)
			d.empty(d.plain(), oneOf[int64](d.rng, 40, 50, 60, 160)) // only the last leaves a rest that fits
		},
	},
	{
		name:  "a standby's topic leaves the backup",
		needs: func(f *features) { f.backup = true },
		play:  (*deletions).leaveBackup,
	},
	{
		name:  "a replica misses its log's end",
		needs: func(f *features) { f.single, f.twoReplicas = false, false },
		play: func(d *deletions) {
			l := d.anyLog()
			d.keepDown(d.anyReplica(l), false)
			d.write(l, 30, 0, 0)
			d.deleteBelow(l, l.End()-1-d.rng.Int64N(10))
		},
	},
	{
		name:  "a full follower becomes needed",
		needs: func(f *features) { f.single, f.twoReplicas, f.tiered = false, false, false },
		play: func(d *deletions) {
			order := d.rng.Perm(len(d.nodes))
			d.setEarlyAge(time.Hour)
			d.leaveFree(markBytes*3/2, d.nodes[order[0]])
			time.Sleep(shortFor)
			if second := d.nodes[order[1]]; d.oneIn(2) {
				d.leaveFree(markBytes*3/2, second)
			} else {
				d.keepDown(second, false)
			}
			d.awaitEarlyDeletion(d.plain())
		},
	},
}

// oneSegment leaves the disks to a single segment, of which only a rewrite frees a part.
func oneSegment(f *features) {
	f.segmentBytes = largeSegments
	f.tiered = false
}
