package produce

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/human"
	"chronik/internal/node/admin"
)

// fewRows is the number of expired rows below which a topic with unexpired records takes them.
// Retention deletes a log from its start, so they stay as long as the records before them.
const fewRows = 100

// typedRows is the number of expired rows in a pipe that any topic takes with a warning. So few are
// an attempt by hand or a test, not an import.
const typedRows = 10

// expiredFiles finds an input whose import would succeed, only for retention to delete most of it
// at its next check. Fewer expired rows get the warning of [expiry], and so do streams: a copy of a
// topic has the oldest records first.
type expiredFiles struct {
	delivery *delivery
	inputs   map[string]*ages // nil with --allow-expired
	asked    bool             // retentionMillis is set

	retentionMillis int64 // -1 if there is no limit, or if it is unknown
}

type ages struct{ rows, expired int }

func (l *pipeline) newExpiredFiles() *expiredFiles {
	e := &expiredFiles{delivery: l.delivery}
	if !l.flags.allowExpired {
		e.inputs = map[string]*ages{}
	}
	return e
}

func (e *expiredFiles) add(r *kgo.Record, from place) {
	if e.inputs == nil {
		return
	}
	file := e.inputs[from.input]
	if file == nil {
		file = &ages{}
		e.inputs[from.input] = file
	}
	file.rows++
	timestamp := r.Timestamp.UnixMilli()
	if timestamp < 0 { // retention then counts from the time of the import
		return
	}
	if !e.asked {
		e.retentionMillis, e.asked = e.delivery.retention(), true
	}
	if e.retentionMillis >= 0 && time.Now().UnixMilli()-timestamp > e.retentionMillis {
		file.expired++
	}
}

// check returns an error if most rows of a file have expired.
func (e *expiredFiles) check() error {
	for _, name := range slices.Sorted(maps.Keys(e.inputs)) {
		file := e.inputs[name]
		if 2*file.expired <= file.rows || file.expired <= typedRows && e.isPipe(name) {
			continue
		}
		if file.expired < fewRows && e.delivery.hasUnexpired(e.retentionMillis) {
			continue
		}
		verb := "alter"
		if e.delivery.missing {
			verb = "create"
		}
		return fmt.Errorf("%s: the retention of topic %s (retention.ms=%d) has already expired for %d of %s, "+
			"so they may be deleted within minutes\n"+
			"To keep them, run `chronik topic %s %[2]s --config retention.ms=-1`, or import them without their timestamps. "+
			"--allow-expired imports them anyway",
			name, e.delivery.topic, e.retentionMillis, file.expired, human.Count(file.rows, "row"), verb)
	}
	return nil
}

// isPipe reports whether an input is anything but a regular file.
func (e *expiredFiles) isPipe(name string) bool {
	stat := func() (os.FileInfo, error) { return os.Stat(name) }
	if name == stdinLabel {
		in, ok := e.delivery.cmd.InOrStdin().(*os.File)
		if !ok {
			return true
		}
		stat = in.Stat
	}
	info, err := stat()
	return err == nil && !info.Mode().IsRegular()
}

// hasUnexpired reports whether the topic is known to have a record that its retention keeps.
func (d *delivery) hasUnexpired(retentionMillis int64) bool {
	if d.missing {
		return false
	}
	ctx, cancel := context.WithTimeout(d.cmd.Context(), d.flags.Timeout)
	defer cancel()
	client := admin.Over(d.client)
	topics, _ := client.Topics(ctx, d.topic) // after an error there are no partitions
	first := client.List(ctx, topics[d.topic], time.Now().UnixMilli()-retentionMillis, false)
	return slices.ContainsFunc(first, func(l admin.Listed) bool { return l.Err == nil && l.Offset >= 0 })
}

// retention returns the retention that the topic has, or would get from the cluster's defaults, in
// milliseconds; -1 if there is no limit, or if it cannot be read.
func (d *delivery) retention() int64 {
	if d.missing {
		d.expiry.learn(d.defaults())
	}
	d.expiry.Lock()
	defer d.expiry.Unlock()
	if !d.expiry.known {
		return -1
	}
	return d.expiry.retentionMillis
}

// defaults returns the settings that the topic would be created with; none if they cannot be read.
func (d *delivery) defaults() []kadm.Config {
	ctx, cancel := context.WithTimeout(d.cmd.Context(), d.flags.Timeout)
	defer cancel()
	// A producer need not be allowed to ask, so an error only means that nothing is known.
	checked, _ := kadm.NewClient(d.client).ValidateCreateTopics(ctx, -1, -1, nil, d.topic)
	return slices.Collect(maps.Values(checked[d.topic].Configs))
}
