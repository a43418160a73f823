package produce

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/cli/output"
	"chronik/internal/coord/schemas/serde"
)

// pipeline takes records from the input to the delivery.
type pipeline struct {
	flags     *produceFlags
	cmd       *cobra.Command
	headers   []kgo.RecordHeader // those of --header
	delivery  *delivery
	checked   atomic.Int64 // records that were checked before any was sent
	placement placement
}

// run sends the records of all inputs. Lines, and JSON records from a pipe, may be a stream without
// an end, so they are sent as they arrive. Other input is checked first.
func (l *pipeline) run(files []string) error {
	p := l.flags
	exports := p.format == "json" && !p.whole && len(files) > 0 && !slices.ContainsFunc(files, isStream)
	var kept spool
	if exports {
		kept.blocksMax = exportBlocksMax
	}
	defer kept.close()
	expired := l.newExpiredFiles()
	whole, begun := p.imports() || exports, false
	err := p.readAll(l.cmd, files, l.completing(func(r *kgo.Record, from place) error {
		if !begun && p.origin.newestFirst { // the lines of a search were read to their end anyway
			whole = true
		}
		begun = true
		l.placement.observe(r, whole)
		if !whole {
			return l.send(r, from)
		}
		if err := l.check(r, from); err != nil {
			return err
		}
		expired.add(r, from)
		return kept.add(r, from)
	}))
	if !whole || errors.Is(err, errStopped) {
		return err
	}
	if err == nil {
		err = expired.check()
	}
	if err != nil {
		return fmt.Errorf("%w\nNo records were produced", err)
	}
	l.placement.infer()
	return l.sendChecked(files, &kept)
}

func (l *pipeline) sendChecked(files []string, kept *spool) error {
	if l.checked.Load() == 0 && l.flags.imports() {
		output.Note(l.cmd, "the input has no records")
	}
	if kept.dropped { // the export of a large topic must not need room for a second copy
		quiet := &cobra.Command{}
		quiet.SetErr(io.Discard)
		return l.flags.readAll(quiet, files, l.completing(l.send))
	}
	return kept.replay(l.send)
}

func (l *pipeline) send(r *kgo.Record, from place) error {
	l.placement.prepare(r)
	return l.delivery.send(r, from)
}

func isStream(name string) bool {
	info, err := os.Lstat(name) // /dev/stdin is a link, and cannot be read twice everywhere
	return name == stdinName || err != nil || !info.Mode().IsRegular()
}

// check returns an error unless the topic would accept a record.
func (l *pipeline) check(r *kgo.Record, from place) error {
	l.placement.release(r)
	if err := l.delivery.check(r, from); err != nil {
		return err
	}
	if r.Key == nil && l.checked.Load() == 0 {
		if err := l.delivery.tryWithoutKeys(); err != nil {
			return err
		}
	}
	if err := l.delivery.checkSettings(r, l.flags.compression != "none"); err != nil {
		return fmt.Errorf("%v: %w", from, err)
	}
	l.checked.Add(1)
	return nil
}

// completing returns a sender that applies the flags and the schemas to each record before next.
func (l *pipeline) completing(next sender) sender {
	p := l.flags
	return func(r *kgo.Record, from place) error {
		if p.key != "" {
			r.Key = []byte(p.key)
			p.printed[serde.Key].json = false
		}
		r.Headers = append(r.Headers, l.headers...)
		if p.partition >= 0 || p.anyPartition {
			r.Partition = p.partition
		}
		if skip, err := p.encode(r, from); skip || err != nil {
			return err
		}
		return next(r, from)
	}
}

// showProgress prints the progress every second if standard error is a terminal. Elsewhere, an
// import prints a line every ten seconds.
func (l *pipeline) showProgress() (stop func()) {
	terminal := output.IsTerminal(l.cmd.ErrOrStderr())
	ctx, cancel := context.WithCancel(context.Background())
	var printer sync.WaitGroup
	printer.Go(func() {
		for !terminal && l.flags.imports() && clock.Sleep(ctx, clock.System{}, 10*time.Second) {
			output.Note(l.cmd, "%s", l.progress())
		}
		for terminal && clock.Sleep(ctx, clock.System{}, time.Second) {
			_, _ = fmt.Fprintf(output.Raw(l.cmd.ErrOrStderr()), "\r%s\x1b[K\r", l.progress())
		}
		if terminal {
			_, _ = fmt.Fprint(output.Raw(l.cmd.ErrOrStderr()), "\x1b[K")
		}
	})
	return func() {
		cancel()
		printer.Wait()
	}
}

func (l *pipeline) progress() string {
	acked := l.delivery.acked()
	switch checked := l.checked.Load(); {
	case checked == 0:
		return fmt.Sprintf("%d records", acked)
	case acked == 0:
		return fmt.Sprintf("checked %d records", checked)
	default:
		return fmt.Sprintf("produced %d of %d records (%d%%)", acked, checked, 100*acked/checked)
	}
}
