package sim

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/testing/sim/fate"
)

// deletionRequests are what the operator of TestDeletions draws from.
var deletionRequests = []func(*deletions){
	func(d *deletions) { d.write(d.anyLog(), 5+d.rng.IntN(40), oneOf(d.rng, 0, 0, 2*time.Hour), 0) },
	func(d *deletions) { d.alterLog(d.anyLog(), d.drawRetention) },
	func(d *deletions) { d.alterLog(d.anyLog(), d.drawRetentionBytes) },
	func(d *deletions) { d.alterLog(d.anyCompactable(), d.drawPolicy) },
	func(d *deletions) { d.alterBriefly(d.anyLog(), oneOf(d.rng, d.drawRetention, d.drawRetentionBytes)) },
	func(d *deletions) { d.alterBriefly(d.anyCompactable(), d.drawPolicy) },
	func(d *deletions) { d.setEarlyAge(oneOf(d.rng, fate.Unlimited, time.Hour, time.Hour, 4*time.Hour)) },
	func(d *deletions) { d.setLeastFree(oneOf[int64](d.rng, markBytes*3/4, markBytes, markBytes*3/2)) },
	func(d *deletions) { d.deleteSome(d.deleteBelow) },
	func(d *deletions) { d.deleteSome(d.empty) },
	(*deletions).changeLocalRetention,
	(*deletions).finishSome,
}

func (d *deletions) anyCompactable() *fatedLog { return d.log(d.anyOf("plain", "keyed")) }

func (d *deletions) drawRetention(s *fate.Settings) {
	s.Retention = oneOf(d.rng, fate.Unlimited, 7*day, 5*time.Hour, 3*time.Hour, time.Hour, time.Second)
}

func (d *deletions) drawRetentionBytes(s *fate.Settings) {
	s.RetentionBytes = oneOf[int64](d.rng, fate.Unlimited, 8<<20, 2<<20, 1<<20, 100<<10)
}

func (d *deletions) drawPolicy(s *fate.Settings) {
	policy := d.anyOf("delete", "compact", "compact,delete")
	s.Delete = strings.Contains(policy, "delete")
	s.Compact = strings.Contains(policy, "compact")
}

func millis(limit time.Duration) string {
	if limit == fate.Unlimited {
		return unlimited
	}
	return fmt.Sprint(limit.Milliseconds())
}

// changedKey returns the one key in which settings differ, and its new value. The other keys stay
// as they are, which may be inherited.
func changedKey(before, after fate.Settings) (key, value string) {
	switch {
	case before.Retention != after.Retention:
		return retentionKey, millis(after.Retention)
	case before.RetentionBytes != after.RetentionBytes:
		return "retention.bytes", fmt.Sprint(after.RetentionBytes)
	case !after.Compact:
		return policyKey, "delete"
	case !after.Delete:
		return policyKey, "compact"
	}
	return policyKey, "compact,delete"
}

// applyTime is the time in which the running nodes apply a change that was acknowledged.
const applyTime = 500 * time.Millisecond

// cli runs a command of chronik, and returns what it has printed.
func (d *deletions) cli(format string, args ...any) (output string, ok bool) {
	line := fmt.Sprintf(format, args...)
	var seeds []string
	for _, n := range d.nodes {
		seeds = append(seeds, fmt.Sprintf("%s:%d", n.ip, kafkaPort))
	}
	output, err := runCommand(d.desk, line+" -b "+strings.Join(seeds, ","))
	d.trace.note("operator: chronik %s: %q, %v", line, output, err)
	return output, err == nil
}

// previewed makes a change after its dry run. tell notes the change in the ledger. If the dry run
// has not warned, the ledger learns of the change only later, and so excuses no deletion by it.
func (d *deletions) previewed(line string, tell func(preview string), apply func() bool) bool {
	preview, ok := d.cli("%s --dry-run", line)
	if !ok || strings.Contains(preview, "delet") {
		tell(preview)
		return apply()
	}
	d.troubles.Add(1) // the old settings demand nothing any more
	done := apply()
	time.Sleep(between(d.rng, time.Second, 4*time.Second))
	d.troubles.Add(-1)
	tell(preview)
	return done
}

// deletesNow matches the count in a preview.
var deletesNow = regexp.MustCompile(`deletes about (\d+) of \d+ records now`)

// alterLog changes a setting of a topic, after a preview.
func (d *deletions) alterLog(l *fatedLog, change func(*fate.Settings)) {
	next := l.settings
	if change(&next); next == l.settings || !d.passing() {
		return
	}
	key, value := changedKey(l.settings, next)
	start := l.start.Load()
	tell := func(preview string) {
		l.Request(next)
		if m := deletesNow.FindStringSubmatch(preview); m != nil && !l.settings.Compact {
			count, _ := strconv.ParseInt(m[1], 10, 64) // the pattern allows only digits
			d.occurred(recordsCounted)
			l.Announce(start + count - count/8 - batchRecords)
		}
	}
	line := fmt.Sprintf("topic alter %s --config %s=%s", l.Name, key, value)
	d.confirm(l, next, d.previewed(line, tell, func() bool { return d.setTopicKey(l, key, value) }))
}

// alterBlindly changes a setting as Kafka's tools do, without a preview.
func (d *deletions) alterBlindly(l *fatedLog, next fate.Settings) {
	if next == l.settings || !d.passing() {
		return
	}
	key, value := changedKey(l.settings, next)
	l.Request(next)
	d.confirm(l, next, d.setTopicKey(l, key, value))
}

func (d *deletions) setTopicKey(l *fatedLog, key, value string) bool {
	what := fmt.Sprintf("alter %s: %s=%s", l.Name, key, value)
	return d.command(what, func(ctx context.Context, admin *kadm.Client) error {
		return altered(admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: key, Value: &value}}, l.Name))
	})
}

func (d *deletions) confirm(l *fatedLog, next fate.Settings, accepted bool) {
	if accepted {
		l.settings = next
	} else {
		l.Request(l.settings)
		l.Disturb()
	}
	time.Sleep(applyTime)
	l.Confirm()
}

// alterBriefly changes a setting, and takes that back within seconds.
func (d *deletions) alterBriefly(l *fatedLog, change func(*fate.Settings)) {
	before, next := l.settings, l.settings
	change(&next)
	d.alterBlindly(l, next)
	time.Sleep(between(d.rng, 0, 3*time.Second))
	d.alterBlindly(l, before)
}

// trimCompacted deletes the first records of a compacted topic, as Kafka's runbooks say.
func (d *deletions) trimCompacted(l *fatedLog) {
	before, both := l.settings, l.settings
	both.Delete = true
	d.alterBlindly(l, both)
	time.Sleep(between(d.rng, time.Second, 3*time.Second))
	d.deleteBelow(l, 5)
	d.alterBlindly(l, before)
}

// dropOverride guards a compacted topic with retention.ms=-1 while its policy has delete, and takes
// both back in the wrong order.
func (d *deletions) dropOverride(l *fatedLog) {
	alter := func(change func(*fate.Settings)) {
		next := l.settings
		change(&next)
		d.alterBlindly(l, next)
	}
	alter(func(s *fate.Settings) { s.Retention = fate.Unlimited })
	alter(func(s *fate.Settings) { s.Delete = true })
	inherited := l.settings
	inherited.Retention = defaultRetention
	l.RequestDefaults(inherited)
	dropped := d.command("drop the retention of "+l.Name, func(ctx context.Context, admin *kadm.Client) error {
		drop := []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: retentionKey}}
		return altered(admin.AlterTopicConfigs(ctx, drop, l.Name))
	})
	d.confirm(l, inherited, dropped)
	time.Sleep(2 * time.Second)
	alter(func(s *fate.Settings) { s.Delete = false })
}

// purge lowers retention.ms until the records are gone, and sets it back.
func (d *deletions) purge(l *fatedLog) {
	before, brief := l.settings, l.settings
	brief.Retention = time.Second
	time.Sleep(brief.Retention)
	d.alterBlindly(l, brief)
	within(fate.Patience, watchInterval, func() bool { return l.start.Load() >= l.End() })
	d.alterBlindly(l, before)
	time.Sleep(reliableAfter + time.Second)
}

// changeLocalRetention changes what deletes no record, so the ledger need not know.
func (d *deletions) changeLocalRetention() {
	if l := d.log("tiered"); l.Tiered {
		d.setTopicKey(l, d.anyOf("local.retention.ms", "local.retention.bytes"), d.anyOf("1000", "1000", "-2"))
	}
}

func (d *deletions) setEarlyAge(age time.Duration) {
	d.setSpace(fate.Space{LeastFree: d.space.LeastFree, EarlyAge: age}, "disk.full.retention.ms", millis(age))
}

func (d *deletions) setLeastFree(bytes int64) {
	d.setSpace(fate.Space{LeastFree: bytes, EarlyAge: d.space.EarlyAge}, "disk.free.min.bytes", fmt.Sprint(bytes))
}

func (d *deletions) setSpace(next fate.Space, key, value string) {
	if next == d.space || !d.passing() {
		return
	}
	before := d.space
	d.space = next
	d.noteUse()
	apply := func() bool {
		return d.command(key+"="+value, func(ctx context.Context, admin *kadm.Client) error {
			return altered(admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: key, Value: &value}}))
		})
	}
	if !d.previewed("cluster config --config "+key+"="+value, func(string) { d.fates.RequestSpace(next) }, apply) {
		d.space = before
	}
	time.Sleep(applyTime)
	d.fates.ConfirmSpace(d.space)
}

func (d *deletions) deleteSome(way func(l *fatedLog, below int64)) {
	l := d.anyLog()
	end := l.End()
	way(l, between64(d.rng, min(l.start.Load(), end), end+1))
}

// deleteBelow sends DeleteRecords, which a topic that is only compacted must refuse.
func (d *deletions) deleteBelow(l *fatedLog, offset int64) {
	l.RequestDeletion(offset)
	what := fmt.Sprintf("delete the records of %s below %d", l.Name, offset)
	if d.attempt(what, func(ctx context.Context, admin *kadm.Client) error {
		results, err := admin.DeleteRecords(ctx, kadm.Offsets{l.Name: {0: {Topic: l.Name, At: offset}}})
		return cmp.Or(err, results.Error())
	}) {
		l.ConfirmDeletion(offset)
	}
}

// empty runs `chronik topic empty`, and holds it to what it says about the table and the disks.
func (d *deletions) empty(l *fatedLog, offset int64) {
	entries, sizes := l.Entries(), d.sizesOf(l)
	l.RequestDeletion(offset)
	output, ok := d.cli("topic empty %s --until %d --yes", l.Name, offset)
	if !ok {
		return
	}
	l.ConfirmDeletion(offset)
	for _, e := range entries {
		if e.Stays && e.Offset < offset && !strings.Contains(output, "table") {
			l.tableHas[e.Number] = true
		}
	}
	d.checkFreed(l, sizes, output)
}

// finishSome moves the share group on.
func (d *deletions) finishSome() {
	if l := d.plain(); d.queue && d.passing() {
		end := l.End()
		l.finished = between64(d.rng, min(max(l.finished, l.start.Load()), end), end+1)
		d.troubles.Add(1) // until the group is there, retention need not follow
		l.Hold(l.finished)
		d.resetQueue(l.finished)
		d.troubles.Add(-1)
	}
}

func (d *deletions) resetQueue(offset int64) bool {
	d.noteCause(queueProblems...)
	return d.command(fmt.Sprint("move the queue to ", offset), func(ctx context.Context, _ *kadm.Client) error {
		client := d.clientOn(d.desk, "queue") // franz-go keeps a former coordinator for this request
		defer client.Close()
		offsets := kadm.Offsets{"plain": {0: {Topic: "plain", At: offset}}}
		moved, err := kadm.NewClient(client).AlterShareGroupOffsets(ctx, idleQueue, offsets)
		return cmp.Or(err, moved.Error())
	})
}

// queueProblems are what health reports of a share group without members.
var queueProblems = []string{"queue_hold", "queue_loss"}
